//go:build !linux

package worker

import "syscall"

// processAttributes gives a command its own session, so that one signal reaches all its processes
// and none can wait for a terminal.
func processAttributes() *syscall.SysProcAttr { return &syscall.SysProcAttr{Setsid: true} }
