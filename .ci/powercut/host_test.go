//go:build linux

package powercut

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// A host is a host's home folder on the simulated disk.
type host struct {
	m    *machine
	name string
}

func (h host) home() string { return h.m.path("home/user/" + h.name) }

func (h host) start(line string, args ...string) *process {
	return h.m.start(line, append(args, "--home", h.home())...)
}

func (h host) run(line string, args ...string) *process {
	h.m.Helper()
	return h.start(line, append(args, "--json")...).succeed()
}

func (h host) report(field, line string, args ...string) string {
	return h.m.report(field, line, append(args, "--home", h.home())...)
}

const syncOnce = "daemon --once --no-lan"

// checkHome runs the doctor's checks of the home's files, and returns the key's fingerprint.
func (h host) checkHome() string {
	h.m.Helper()
	doctor := h.start("doctor --json")
	doctor.wait() // other checks may fail, such as those of a pending rotation
	var got struct {
		Checks []struct{ Name, Level string }
	}
	doctor.decode(&got)
	passed := map[string]bool{}
	for _, c := range got.Checks {
		passed[c.Name] = c.Level == "ok"
	}
	if !passed["config"] || !passed["keys"] || !passed["database"] {
		h.m.Fatalf("the home is damaged: %s", doctor.stdout.String())
	}
	return doctor.field("fingerprint")
}

// remoteRelay starts a relay on another machine, and returns its URL.
func (m *machine) remoteRelay() (string, *relay) {
	remote := newMachine(m.TB)
	r := remote.startRelay()
	return "http://" + r.address(), r
}

// A pair is two paired hosts that share a relay, and the mail that was reported as sent.
type pair struct {
	m        *machine
	from, to host
	sent     []string
}

func newPair(m *machine) *pair {
	p := &pair{m: m, from: host{m, "alpha"}, to: host{m, "beta"}}
	var daemons []*process
	for _, h := range []host{p.from, p.to} {
		h.run("init --name", h.name)
		daemons = append(daemons, h.start("daemon --lan-bind 127.0.0.1 --lan-port 0"))
	}
	p.to.run("join", daemons[0].address(), p.from.run("pair").field("token"), "--addr", daemons[1].address())
	url, _ := m.remoteRelay()
	for i, h := range []host{p.from, p.to} {
		daemons[i].stop()
		h.run("relay set", url)
		h.run(syncOnce)
	}
	p.from.run(syncOnce)
	m.cutPower(keepAll)
	return p
}

// send returns the message's ID, or "" if the command did not report one.
func (p *pair) send(size int) string {
	body := filepath.Join(p.m.dir, "body")
	p.m.check(os.WriteFile(body, bytes.Repeat([]byte("x"), size), 0o600))
	id := p.from.report("id", "send owner@beta --subject test --body-file", body)
	if id != "" {
		p.sent = append(p.sent, id)
	}
	return id
}

func (p *pair) mustSend(size int) {
	p.m.Helper()
	if p.send(size) == "" {
		p.m.Fatalf("%s", p.m.lastProcess())
	}
}

// requireDelivery requires that every sent message arrives once. No daemon may be running.
func (p *pair) requireDelivery() {
	p.m.Helper()
	p.from.checkHome()
	p.to.checkHome()
	var outbox, inbox struct{ Messages []struct{ ID string } }
	p.from.run("sent --limit 1000").decode(&outbox)
	count := func(list []struct{ ID string }, id string) (n int) {
		for _, message := range list {
			if message.ID == id {
				n++
			}
		}
		return n
	}
	for _, id := range p.sent {
		if count(outbox.Messages, id) != 1 {
			p.m.Fatalf("the sender has lost message %s", id)
		}
	}
	p.m.await("every message to arrive", func() bool {
		p.from.run(syncOnce)
		p.to.run(syncOnce)
		p.to.run("inbox --all --limit 1000").decode(&inbox)
		for _, id := range p.sent {
			switch n := count(inbox.Messages, id); {
			case n == 0:
				return false
			case n > 1:
				p.m.Fatalf("message %s arrived %d times", id, n)
			}
		}
		return true
	})
}

// sweep runs machine.sweep on a host command. After a failed attempt, the sender sends more
// mail before the power cut.
func (p *pair) sweep(prepare func(), run func() string, check func(reported string)) {
	p.m.sweep(procedure{prepare: prepare, run: run, check: check, resume: func(reported string) func() {
		p.mustSend(100)
		return func() { check(reported) }
	}})
	p.mustSend(100)
	p.requireDelivery()
}

func TestHostInit(t *testing.T) {
	t.Parallel()
	repeat(t, "sweep", func(m *machine) {
		h := host{m, "alpha"}
		finish := func(reported string) string {
			if reported == "" && !m.exists("home/user/alpha/config.json") {
				reported = h.run("init --name alpha").field("fingerprint")
			}
			got := h.checkHome()
			if reported != "" && got != reported {
				m.Fatalf("got key %s; want %s", got, reported)
			}
			return got
		}
		m.sweep(procedure{
			rewind: true,
			run:    func() string { return h.report("fingerprint", "init --name alpha") },
			check:  func(reported string) { finish(reported) },
			resume: func(reported string) func() {
				fingerprint := finish(reported)
				id := h.run("send owner --subject test --body text").field("id")
				return func() {
					finish(fingerprint)
					h.run("read", id)
				}
			},
		})
	})
}

func TestHostRelaySet(t *testing.T) {
	t.Parallel()
	repeat(t, "sweep", func(m *machine) {
		h := host{m, "alpha"}
		h.run("init --name alpha")
		url, r := m.remoteRelay()
		m.sweep(procedure{
			rewind: true,
			run:    func() string { return h.report("fingerprint", "relay set", url) },
			check: func(reported string) {
				h.checkHome()
				if reported == "" {
					h.run("relay set", url)
				}
				// The doctor names the relay's key only if it is pinned.
				if doctor := h.run("doctor"); !strings.Contains(doctor.stdout.String(), r.info.RelayKey.Fingerprint()) {
					m.Fatalf("the relay's key is not pinned: %s", doctor)
				}
			},
		})
	})
}

func TestHostSend(t *testing.T) {
	t.Parallel()
	repeat(t, "sweep", func(m *machine) {
		p := newPair(m)
		p.sweep(nil, func() string { return p.send(9000) }, func(string) { p.from.checkHome() })
	})
}

//test:gate
func TestHostSyncOnce(t *testing.T) {
	t.Parallel()
	repeat(t, "sender", func(m *machine) {
		p := newPair(m)
		p.sweep(func() {
			p.from.run(syncOnce) // so that every attempt has the same steps
			p.mustSend(100)
		}, func() string { return p.from.report("host", syncOnce) }, func(string) { p.from.checkHome() })
	})
	repeat(t, "receiver", func(m *machine) {
		p := newPair(m)
		p.sweep(func() {
			p.to.run(syncOnce)
			p.mustSend(100)
			p.from.run(syncOnce)
		}, func() string { return p.to.report("host", syncOnce) }, func(string) { p.to.checkHome() })
	})
}

// Mail that was sealed for an earlier key must still arrive.
func TestHostRotateKey(t *testing.T) {
	t.Parallel()
	repeat(t, "sweep", func(m *machine) {
		p := newPair(m)
		p.sweep(func() {
			p.to.run(syncOnce)
			p.mustSend(100)
			p.from.run(syncOnce)
		}, func() string { return p.to.report("fingerprint", "rotate-key") }, func(reported string) {
			if got := p.to.checkHome(); reported != "" && got != reported {
				m.Fatalf("got key %s; want %s", got, reported)
			}
		})
	})
}

// TestHostFailedSync fails a sync of a command or of the daemon. Mail that is sent or
// received afterwards must survive a power cut.
func TestHostFailedSync(t *testing.T) {
	t.Parallel()
	for _, file := range []string{"host.db", "host.db-wal"} {
		for _, victim := range []string{"command", "command beside daemon", "daemon"} {
			repeat(t, filepath.Join(file, victim), func(m *machine) {
				p := newPair(m)
				f := &fault{pattern: "^fsync .*/alpha/" + file + "$", errno: m.diskError()}
				if file == "host.db-wal" {
					f.skip = m.random.IntN(3) // the first sync covers only the WAL's header
				}
				var daemon *process
				switch victim {
				case "command beside daemon":
					daemon = p.from.start("daemon --no-lan")
					f.except = daemon
				case "daemon":
					daemon = p.to.start("daemon --no-lan")
					f.pattern, f.only = "^fsync .*/beta/"+file+"$", daemon
				}
				if daemon != nil {
					m.await("the daemon to start", func() bool { return daemon.stdout.String()+daemon.stderr.String() != "" })
				}
				m.inject(f)
				m.await(f.pattern, func() bool {
					p.send(250_000) // large mail soon fills the WAL, which causes a checkpoint
					if victim == "daemon" {
						p.from.run(syncOnce)
					}
					return f.hit()
				})
				m.requireExit(f)
				for range 3 {
					p.mustSend(100)
				}
				m.cutPower(keepNothing)
				p.requireDelivery()
			})
		}
	}
}
