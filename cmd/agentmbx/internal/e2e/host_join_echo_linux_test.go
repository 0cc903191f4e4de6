package e2e

import (
	"io"
	"strings"
	"syscall"
	"testing"

	"github.com/charmbracelet/x/term"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestPastedSecretsAreNotEchoed(t *testing.T) {
	t.Parallel()
	relay, studio := serve(t, t.TempDir()), newHome(t, "studio")
	studio.run("relay", "set", relay.url)
	link := studio.run("pair", "--relay")
	for _, tt := range []struct {
		name, args, prompt string
		lines              []string // none for an interrupt
		code               int
	}{
		{"a wrapped link", "join", "link: ", []string{link[:60], link[60:]}, 0},
		{"a token", "join " + quietPort(t), "token: ", []string{"7QK2-M9XD-04HT"}, 1},
		{"an invite", "pair --invite -", "Invite token: ", []string{"mbxi_damaged"}, 2},
		{"an interrupt", "join", "link: ", nil, 1},
	} {
		keyboard, terminal := openTerminal(t, 80, 24)
		cmd := newHome(t, "laptop").command(strings.Fields(tt.args)...)
		cmd.Stdin = terminal
		p := launch(t, cmd)
		prompt := tt.prompt
		for _, line := range tt.lines {
			p.WaitForText(prompt, 1)
			testkit.Must(keyboard.WriteString(line + "\n"))
			prompt = "rest of the link"
		}
		if tt.lines == nil {
			p.WaitForText(prompt, 1)
			p.Signal(syscall.SIGINT)
		}
		testkit.Equal(t, tt.name+": exit code", p.Wait(), tt.code)
		testkit.Equal(t, tt.name+": echo is on again", testkit.Must(term.GetState(terminal.Fd())).Lflag&syscall.ECHO != 0, true)
		testkit.Must(terminal.WriteString("$"))
		screen := make([]byte, 1)
		testkit.Must(io.ReadFull(keyboard, screen))
		testkit.Equal(t, tt.name+": the first character on the screen", string(screen), "$")
		testkit.NoError(t, keyboard.Close())
	}
}
