// Package imagetest builds railway/Dockerfile, and follows docs/deploy/railway.md with that
// image on an imitation of Railway. It has only tests: run make integration SUITES=railway.
package imagetest
