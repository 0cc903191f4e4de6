//go:build !linux

package config

// scrubEnvironment has nothing to do where the environment of a process cannot
// be read in the file system.
func scrubEnvironment(string) {}
