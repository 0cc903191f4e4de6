//go:build integration && linux

package imagetest

import (
	"cmp"
	"encoding/json"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// A host is a machine with an account, which reaches its peer only through the relay.
type host struct {
	name, home, program string
	expected            []string // the subjects of the mail that was sent to it
}

func (h *host) command(args ...string) *exec.Cmd {
	cmd := exec.Command(h.program, args...)
	cmd.Env = []string{"MBX_HOME=" + h.home}
	return cmd
}

func (h *host) run(t *testing.T, args ...string) string {
	t.Helper()
	out, err := output(h.command(args...))
	testkit.NoError(t, err)
	return out
}

func (h *host) query(t *testing.T, result any, args ...string) {
	t.Helper()
	testkit.NoError(t, json.Unmarshal([]byte(h.run(t, append(args, "--json")...)), result))
}

type relayState struct{ State, Detail string }

// sync sends and receives once.
func (h *host) sync(t *testing.T) relayState {
	t.Helper()
	var pass struct{ Relay relayState }
	out, err := h.command("daemon", "--once", "--no-lan", "--json").Output()
	if errReport := json.Unmarshal(out, &pass); errReport != nil { // it also reports a relay that it cannot use
		t.Fatalf("got the report %q: %v, %v", out, err, errReport)
	}
	return pass.Relay
}

func (h *host) send(t *testing.T, to *host, body string) (id string) {
	subject := fmt.Sprintf("%02d %s", len(to.expected), t.Name())
	to.expected = append(to.expected, subject)
	var sent struct{ ID string }
	h.query(t, &sent, "send", "agent@"+to.name, "--subject", subject, "--body", body)
	return sent.ID
}

// received returns the sorted subjects of the mail that has arrived.
func (h *host) received(t *testing.T) (subjects []string) {
	var inbox struct{ Messages []struct{ Subject string } }
	h.query(t, &inbox, "inbox", "agent", "--all", "--limit", "100")
	for _, m := range inbox.Messages {
		subjects = append(subjects, m.Subject)
	}
	slices.Sort(subjects)
	return subjects
}

// hosts are the relay's users. The studio's daemon runs through every outage. The laptop is
// offline unless it syncs, so its mail waits at the relay.
type hosts struct {
	dir, program   string
	waitingBody    string // of the laptop's mail, if not a short text
	studio, laptop *host
	enrolled       int
	revoked        []*host
}

// startHosts enrols and pairs two hosts, which keep the program that the owner has now.
func startHosts(t *testing.T) *hosts {
	all := &hosts{dir: t.TempDir(), program: testkit.Must(filepath.EvalSymlinks("/usr/local/bin/agentmbx"))}
	all.studio, all.laptop = all.enrol(t, "studio"), all.enrol(t, "laptop")
	daemon := testkit.Start(t, all.studio.command("daemon", "--no-lan"))
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("the studio's daemon:\n%s", daemon.Output)
		}
	})
	var pairing struct{ Link string }
	all.studio.query(t, &pairing, "pair")
	all.laptop.run(t, "join", pairing.Link)
	daemon.WaitUntil("the hosts are paired", func() bool { return strings.Contains(all.studio.run(t, "peers"), all.laptop.name) })
	return all
}

func (all *hosts) enrol(t *testing.T, kind string) *host {
	all.enrolled++
	name := fmt.Sprint(kind, all.enrolled)
	h := &host{name: name, home: filepath.Join(all.dir, name), program: all.program}
	h.run(t, "init", "--name", name)
	h.run(t, "mailbox", "add", "agent")
	h.run(t, "login", "--base-url", issuerURL)
	h.run(t, "relay", "set")
	testkit.Equal(t, name+"'s relay", h.sync(t), relayState{State: "ok"})
	return h
}

// queueMail leaves an accepted message in the laptop's queue, and an unsent one in its outbox.
func (all *hosts) queueMail(t *testing.T) {
	id := all.studio.send(t, all.laptop, cmp.Or(all.waitingBody, "text"))
	testkit.WaitUntil(t, "the relay accepts the studio's mail", func() bool {
		return strings.Contains(all.studio.run(t, "sent", id, "--json"), `"relay-accepted"`)
	})
	all.laptop.send(t, all.studio, "text")
}

// checkMail sends mail both ways, and checks that this and all earlier mail arrives exactly once.
func (all *hosts) checkMail(t *testing.T) {
	all.queueMail(t)
	var last relayState
	for _, h := range []*host{all.laptop, all.studio} {
		testkit.WaitUntil(t, h.name+" has all its mail", func() bool {
			if state := all.laptop.sync(t); state != last {
				t.Logf("the laptop's relay: %+v", state)
				last = state
			}
			return len(h.received(t)) >= len(h.expected)
		})
		testkit.EqualSlices(t, h.name+"'s mail", h.received(t), h.expected)
	}
}

// checkRevoked uses copies of the revoked hosts' homes, because a host that remembers a refusal may not ask again.
func (all *hosts) checkRevoked(t *testing.T) {
	for _, h := range all.revoked {
		copied := &host{home: t.TempDir() + "/home", program: h.program}
		runScript(t, all.dir, `cp -a "$1" "$2"`, h.home, copied.home)
		testkit.Contains(t, "the relay's response to "+h.name, copied.sync(t).Detail, "403 REVOKED")
	}
}
