// Package e2e holds the end-to-end tests. They run the agentmbx program as real processes,
// from Go tests and from the scripts in testdata/script.
package e2e
