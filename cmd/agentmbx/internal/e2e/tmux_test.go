package e2e

import (
	"cmp"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// tmux is a terminal that a test types into and reads.
type tmux struct {
	t      *testing.T
	socket string
}

// newTmux runs a command in a new terminal. If tmux is missing, the test is skipped, or
// fails if MBX_TEST_TMUX=required.
func newTmux(t *testing.T, w, h int, env []string, args ...string) *tmux {
	t.Helper()
	if _, err := exec.LookPath("tmux"); err != nil {
		if os.Getenv("MBX_TEST_TMUX") == "required" {
			t.Fatalf("MBX_TEST_TMUX=required, and there is no tmux: %v", err)
		}
		t.Skipf("needs tmux to type into a terminal and to read it: %v", err)
	}
	dir, err := os.MkdirTemp("", "tmux") // t.TempDir may be too long for a socket's path
	testkit.NoError(t, err)
	t.Cleanup(func() { testkit.NoError(t, os.RemoveAll(dir)) })
	m := &tmux{t, filepath.Join(dir, "tmux.sock")}
	var words []string
	for _, a := range append(append([]string{"env"}, env...), args...) {
		words = append(words, "'"+strings.ReplaceAll(a, "'", `'\''`)+"'")
	}
	// Keep the terminal open to show the exit code.
	line := strings.Join(words, " ") + `; echo "ended with $?"; exec cat`
	m.run("-f", "/dev/null", "new-session", "-d", "-x", strconv.Itoa(w), "-y", strconv.Itoa(h), line)
	t.Cleanup(func() { _ = exec.Command("tmux", "-S", m.socket, "kill-server").Run() })
	return m
}

func (m *tmux) run(args ...string) string {
	m.t.Helper()
	out, err := exec.Command("tmux", append([]string{"-S", m.socket}, args...)...).CombinedOutput()
	if err != nil {
		m.t.Fatalf("tmux %q: %v\n%s", args, err, out)
	}
	return string(out)
}

// keys presses keys, named as for tmux send-keys.
func (m *tmux) keys(names ...string) { m.t.Helper(); m.run(append([]string{"send-keys"}, names...)...) }

func (m *tmux) resize(w, h int) {
	m.t.Helper()
	m.run("resize-window", "-x", strconv.Itoa(w), "-y", strconv.Itoa(h))
}

// screen returns the terminal's contents, with colour escape sequences if codes is set.
func (m *tmux) screen(codes bool) string {
	m.t.Helper()
	args := []string{"capture-pane", "-p"}
	if codes {
		args = append(args, "-e")
	}
	return m.run(args...)
}

// awaitText waits until the terminal shows all of the texts.
func (m *tmux) awaitText(texts ...string) {
	m.t.Helper()
	m.await(fmt.Sprintf("%q", texts), func(s string) bool {
		for _, text := range texts {
			if !strings.Contains(s, text) {
				return false
			}
		}
		return true
	})
}

func (m *tmux) await(what string, ok func(screen string) bool) {
	m.t.Helper()
	last := ""
	defer func() {
		if m.t.Failed() {
			m.t.Logf("the terminal shows\n%s", last)
		}
	}()
	testkit.WaitUntil(m.t, what, func() bool { last = m.screen(false); return ok(last) })
}

// TestScreensInATerminal drives the TUI against a real relay. It visits every screen,
// resizes the window, kills and restarts the relay, and quits.
//
//test:gate
func TestScreensInATerminal(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	p := serve(t, dir)
	a, b := newClient("studio"), newClient("reviewer")
	a.enrol(t, p.url)
	b.enrol(t, p.url)
	if _, err := a.push(p.url, relayKey(t, p.url), a.item(b), a.item(b)); err != nil {
		t.Fatal(err)
	}
	m := newTmux(t, 100, 30, []string{"LANG=C.UTF-8", "LC_ALL=C.UTF-8", "NO_COLOR="}, testkit.Program(t), "relay", "admin", "--store-dir", dir, "--refresh", "300ms")
	m.awaitText("[1 Overview]", "no alarms", "2 hosts", "2 queued", "reviewer")
	m.keys("o") // the details
	m.awaitText(p.epoch)
	if s := m.screen(true); !strings.Contains(s, "\x1b[") {
		t.Errorf("got no colour in\n%s", s)
	}
	for i, want := range [][]string{2: {"[2 Queues]", "reviewer"}, 3: {"[3 Hosts]", "reviewer", "studio"}, 4: {"[4 Quarantine]"}, 5: {"[5 Backups]"}, 6: {"[6 Jobs]", backupSchedule}, 7: {"[7 Log]"}} {
		if want != nil {
			m.keys(strconv.Itoa(i))
			m.awaitText(want...)
		}
	}
	m.keys("2")
	m.awaitText("[2 Queues]")
	m.keys("Enter")
	m.awaitText("Queues › ", "envelope")
	m.keys("?")
	m.awaitText("Everywhere", "ctrl+c")
	m.keys("q")
	m.awaitText("Queues › ", "envelope")
	for _, size := range [][2]int{{80, 23}, {30, 5}, {1, 1}, {200, 60}, {59, 24}, {60, 16}, {100, 30}} {
		m.resize(size[0], size[1])
		switch {
		case size[0] >= 60:
			m.awaitText("[2 Queues]", "studio", "q back")
		case size[0] > 20:
			m.awaitText("60×16")
		}
	}
	m.keys("q", "1")
	m.awaitText("[1 Overview]")

	p.Kill()
	m.awaitText("disconnected since", "retrying", "DISCONNECTED", p.epoch)
	again := serve(t, dir)
	m.await("the relay that is back", func(s string) bool {
		return !strings.Contains(s, "disconnected since") && strings.Contains(s, again.epoch) && strings.Contains(s, "healthy")
	})
	m.keys("q")
	m.awaitText("ended with 0")
}

// In tmux on an 80×24 terminal the status line leaves a pane of 80×23.
func TestKeyboardIn80x23(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	p := serve(t, dir)
	for _, name := range []string{"build-runner-production-eu-west-01", "build-runner-production-eu-west-02", "studio"} {
		newClient(name).enrol(t, p.url)
	}
	m := newTmux(t, 80, 23, []string{"LANG=C.UTF-8", "LC_ALL=C.UTF-8"}, testkit.Program(t), "relay", "admin", "--store-dir", dir, "--refresh", "300ms")
	m.awaitText("[1 Overview]", "no alarms", "3 hosts")
	if size := m.run("display-message", "-p", "#{pane_width}x#{pane_height}"); strings.TrimSpace(size) != "80x23" {
		t.Fatalf("got a pane of %s; want 80x23", size)
	}
	m.keys(":", "stdio", "Home", "Right", "Right", "u", "Enter")
	m.awaitText("[studio]", "studio (", "allowed senders")
	m.keys(":", "enr", "Tab", " build", "Enter")
	m.awaitText("[3 Hosts]", "filter: build", "west-01", "west-02")
	m.resize(60, 16)
	m.keys("Space", "Space", "b")
	m.awaitText("Block 2 hosts?", "duration: 24h", "reason:", "then confirm")
	m.keys("Enter", "noisy", "Enter", "y")
	m.awaitText("blocked 2 of 2 hosts")
	m.keys(":", "q", "Enter")
	m.awaitText("ended with 0")
}

func TestScreensWithoutColourOrUTF8(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	m := newTmux(t, 80, 24, []string{"LANG=C", "LC_ALL=C", "NO_COLOR=yes"}, testkit.Program(t), "relay", "admin", "--store-dir", dir, "--read-only")
	m.awaitText("Waiting for a relay", "agentmbx relay init --store-dir", "read-only")
	serve(t, dir)
	m.awaitText("[1 Overview]", "no alarms", "healthy")
	for _, r := range m.screen(true) {
		printable := ' ' <= r && r <= '~'
		if r != '\n' && !printable {
			t.Fatalf("got %q; want neither colour nor UTF-8 in\n%s", r, m.screen(true))
		}
	}
	m.keys("C-c")
	m.awaitText("ended with 0")
}

// A container's shell has no locale, and may report no size.
func TestScreensInAContainersShell(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	p := serve(t, dir)
	newClient("studio").enrol(t, p.url)
	m := newTmux(t, 100, 30, []string{"LANG=", "LC_ALL=", "LC_CTYPE=", "NO_COLOR=", "COLUMNS=", "LINES="},
		"sh", "-c", `stty rows 0 cols 0 && exec "$0" "$@"`, testkit.Program(t), "relay", "admin", "--store-dir", dir)
	m.awaitText("[1 Overview]", "Recovery")
	m.keys("3")
	m.awaitText("[3 Hosts]", "|>  studio", "+"+strings.Repeat("-", 78)+"+\n")
	m.await("the footer of the overview is erased", func(s string) bool { return strings.Contains(s, "q quit\n") && !strings.Contains(s, "relay key") })
	if s := m.screen(true); !strings.Contains(s, "\x1b[7m") || !strings.Contains(s, "\x1b[32m") {
		t.Errorf("got no selection bar or no colour in\n%q", s)
	}
}

// Each command of "relay admin" has a screen of the same name.
func TestEveryAdminNounOpensAScreen(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	serve(t, dir)
	nouns := regexp.MustCompile(`(?m)^  ([a-z]+) +[A-Z]`).FindAllStringSubmatch(runProgram(t, nil, "relay", "admin", "-h").out, -1)
	if len(nouns) < 20 {
		t.Fatalf("got the commands %q; want at least 20", nouns)
	}
	m := newTmux(t, 160, 30, []string{"LC_ALL=C.UTF-8"}, testkit.Program(t), "relay", "admin", "--store-dir", dir)
	m.awaitText("Needs you")
	titles := map[string]string{"deny": "deny list", "drills": "backups"}
	for _, noun := range nouns {
		m.keys(":log", "Enter")
		m.awaitText("[7 Log]")
		m.keys(":"+noun[1], "Enter")
		title := cmp.Or(titles[noun[1]], noun[1])
		m.await("the screen of "+noun[1], func(s string) bool { return strings.Contains(strings.ToLower(s), title+"]") })
	}
}
