//go:build !linux

package demo

import "os/exec"

// killWithParent would make a child end when this process does; here it has to be told.
func killWithParent(*exec.Cmd) {}
