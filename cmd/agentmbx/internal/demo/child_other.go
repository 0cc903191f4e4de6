//go:build !linux

package demo

import "os/exec"

// killWithParent does nothing outside Linux, so the demo must stop its children itself.
func killWithParent(*exec.Cmd) {}
