//go:build !linux

package demo

import "os/exec"

// tie would make a child end when this process does; here it has to be told.
func tie(*exec.Cmd) {}
