//go:build !linux

package config

// scrubEnvironment does nothing on systems without /proc/PID/environ.
func scrubEnvironment(string) {}
