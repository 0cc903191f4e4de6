package docs_test

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay/util/sshtest"
)

// onTerminals makes the commands that follow run in tmux, where an operator leaves the TUI once it
// shows a healthy relay, and confirms a restore.
const onTerminals = `
__tmux() { tmux -S tmux.sock -f /dev/null "$@"; }
__shows() { __tmux capture-pane -p >screen.txt && grep -q "$1" screen.txt; }
__await() {
	until __shows "$1"; do
		if __shows "ended with" && ! __shows "$1"; then cat screen.txt; exit 1; fi
		sleep 0.1
	done
}
__tmux new-session -d "sleep 3600"
agentmbx() {
	__tmux new-window "$(printf '%q ' "$DOCS_BINARY" "$@"); echo ended with \$?; cat"
	case $2 in
	admin) __await "Overview" && __await " healthy" && __tmux send-keys q ;;
	restore) __await "replace its store" && __tmux send-keys yes Enter ;;
	esac
	__await "ended with 0"
}
trap '__code=$?; __tmux kill-server; [ $__code -eq 0 ] || echo "at $__where: exit code $__code" >&2' EXIT`

//test:slow
func TestSSHContextCommands(t *testing.T) {
	t.Parallel()
	requireProgram(t, "bash", "curl", "tmux")
	s, server := newSession(t), sshtest.Start(t)
	// The session's agentmbx imitates a root shell on the server, and the laptop runs the binary itself.
	server.Script(server.Bin+"/agentmbx", fmt.Sprintf(`. '%s/state/server.env'; exec agentmbx "$@"`, s.dir))
	s.env = append(s.env, "DOCS_SSH="+server.ClientBin, "SHELL=/bin/bash")

	p := read(t, "docs/operate/admin.md")
	p.blocks = slices.DeleteFunc(p.blocks, func(b block) bool { return b.section != "From another machine" })
	for i := range p.blocks {
		p.blocks[i].text = strings.ReplaceAll(p.blocks[i].text, "root@", server.User+"@")
	}
	s.add(p, scene{"From another machine", "the service runs on a server that the operator can log in to", initRelay + `
systemctl start agentmbx-relay
for name in PATH DOCS_BINARY DOCS_ROOT DOCS_STATE; do echo "export $name='${!name}'"; done >"$DOCS_STATE/server.env"
PATH=$DOCS_SSH:$PATH` + onTerminals})
	s.afterwards = fmt.Sprintf(`"$DOCS_BINARY" relay log --op restore --store-dir '%s' | grep 'ssh:%s '`, filepath.Join(s.dir, "var/lib/agentmbx-relay"), server.User)
	s.run()
}
