package demo

import (
	"os/exec"
	"syscall"
)

// killWithParent makes the child die with this process, even after SIGKILL. The child gets
// its own process group, so that Ctrl-C reaches only the demo, which then stops its
// children in order.
func killWithParent(cmd *exec.Cmd) {
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL, Setpgid: true}
}
