package worker

import "syscall"

// processAttributes gives a command its own session, so that one signal reaches all its processes
// and none can wait for a terminal. The kernel kills the command if the worker dies.
func processAttributes() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setsid: true, Pdeathsig: syscall.SIGKILL}
}
