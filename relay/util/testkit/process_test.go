package testkit

import (
	"os/exec"
	"regexp"
	"testing"
)

func TestProcessStopsOnSIGTERM(t *testing.T) {
	p := Start(t, exec.Command("sh", "-c", `trap 'echo stopped >&2; exit 0' TERM; echo port 7; while :; do sleep 0.01; done`))
	Equal(t, "the port", p.WaitForMatch(regexp.MustCompile(`port (\d)`))[1], "7")
	Equal(t, "exited", p.Exited(), false)
	p.Stop()
	Equal(t, "the output", p.Output.String(), "port 7\nstopped\n")
}

func TestProcessKeepsItsLastOutput(t *testing.T) {
	p := Start(t, exec.Command("sh", "-c", "echo one; echo one; exit 3"))
	Equal(t, "the exit code", p.Wait(), 3)
	p.WaitForText("one", 2)
}

func TestProcessIsKilled(t *testing.T) {
	p := Start(t, exec.Command("sleep", "600"))
	p.Kill()
	Equal(t, "the exit code", p.Wait(), -1)
}

func TestProgramsSourceIsListed(t *testing.T) {
	NoError(t, dependOnSource())
}
