package e2e

import (
	"bytes"
	"database/sql"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os/exec"
	"path/filepath"
	"regexp"
	"sync/atomic"
	"testing"
	"time"

	_ "modernc.org/sqlite" // to read host.db directly

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// homeDir is a host's home folder and, once started, its daemon.
type homeDir struct {
	t      *testing.T
	name   string
	dir    string
	netns  string // network namespace of its processes; "" for the test's own
	daemon *process
	db     *sql.DB

	sent  []string        // IDs that send returned
	acked map[string]bool // IDs of received messages that this host acked
}

func newHome(t *testing.T, name string) *homeDir {
	t.Helper()
	h := &homeDir{t: t, name: name, dir: filepath.Join(t.TempDir(), name), acked: map[string]bool{}}
	h.run("init", "--name", name)
	db, err := sql.Open("sqlite", "file:"+filepath.Join(h.dir, "host.db")+"?mode=ro&_pragma=busy_timeout(10000)")
	if err != nil {
		t.Fatal(err)
	}
	h.db = db
	t.Cleanup(func() { db.Close() })
	return h
}

// command returns an agentmbx command that uses this home and its network namespace.
func (h *homeDir) command(args ...string) *exec.Cmd {
	h.t.Helper()
	return programIn(h.t, h.netns, append(args, "--home", h.dir)...)
}

// run runs a command that must succeed and returns what it prints.
func (h *homeDir) run(args ...string) string {
	h.t.Helper()
	out, err := h.try(args...)
	if err != nil {
		h.t.Fatal(err)
	}
	return out
}

func (h *homeDir) try(args ...string) (string, error) {
	h.t.Helper()
	cmd := h.command(args...)
	var out, errw bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &errw
	if err := cmd.Run(); err != nil {
		return "", fmt.Errorf("%s: agentmbx %q: %w\n%s", h.name, args, err, errw.String())
	}
	return out.String(), nil
}

var (
	daemonReady = regexp.MustCompile(`(?m)^ready: .*$`)
	lanAddr     = regexp.MustCompile(`LAN (\S+:\d+)`)
	pairToken   = regexp.MustCompile(`\b[0-9A-Z]{4}-[0-9A-Z]{4}-[0-9A-Z]{4}\b`)
)

// start starts the host's daemon, waits until it is ready and returns its start-up output.
func (h *homeDir) start(args ...string) string {
	h.t.Helper()
	p, ready := spawn(h.t, h.command(append([]string{"daemon"}, args...)...), daemonReady)
	h.daemon = p
	return ready[0]
}

// send sends a message to another host's owner mailbox and returns its ID.
func (h *homeDir) send(to *homeDir, subject string) (string, error) {
	h.t.Helper()
	out, err := h.try("send", "owner@"+to.name, "--subject", subject, "--body", "the body of "+subject, "--json")
	if err != nil {
		return "", err
	}
	var sent struct{ ID string }
	if err := json.Unmarshal([]byte(out), &sent); err != nil || sent.ID == "" {
		return "", fmt.Errorf("%s: send printed %q: %w", h.name, out, err)
	}
	h.sent = append(h.sent, sent.ID)
	return sent.ID, nil
}

// exchange sends messages to other and acks some received ones until stop is closed. It
// counts each message in sent.
func (h *homeDir) exchange(other *homeDir, r *rand.Rand, sent *atomic.Int64, stop <-chan struct{}) {
	for n := 0; ; n++ {
		select {
		case <-stop:
			return
		default:
		}
		if _, err := h.send(other, fmt.Sprintf("%s %d", h.name, n)); err != nil {
			h.t.Error(err)
			return
		}
		sent.Add(1)
		open := h.column[string]("SELECT msg FROM deliveries WHERE mailbox = 'owner' AND state <> 'acked' ORDER BY msg LIMIT 5")
		if len(open) == 0 || r.IntN(2) == 0 {
			continue
		}
		id := open[r.IntN(len(open))]
		if _, err := h.try("ack", id, "--note", "done by "+h.name); err != nil {
			h.t.Error(err)
			return
		}
		h.acked[id] = true
	}
}

// column runs a single-column query on h's database and returns the values.
func (h *homeDir) column[T any](query string, args ...any) (all []T) {
	h.t.Helper()
	rows, err := h.db.Query(query, args...)
	if err != nil {
		h.t.Fatalf("%s: %v", h.name, err)
	}
	defer rows.Close()
	for rows.Next() {
		var v T
		if err := rows.Scan(&v); err != nil {
			h.t.Fatalf("%s: %v", h.name, err)
		}
		all = append(all, v)
	}
	if err := rows.Err(); err != nil {
		h.t.Fatalf("%s: %v", h.name, err)
	}
	return all
}

// pendingWork describes something that the host has yet to send or have confirmed, or
// returns "" if there is nothing.
func (h *homeDir) pendingWork() string {
	h.t.Helper()
	for _, q := range []struct{ what, query string }{
		{"rows in the outbox", "SELECT count(*) FROM outbox"},
		{"receipts to send", "SELECT count(*) FROM receipts_out"},
		{"messages that the relay holds and nobody confirmed", "SELECT count(*) FROM relay_sent WHERE state <> 'settled'"},
		{"routes not confirmed", "SELECT count(*) FROM routes WHERE state <> 'confirmed'"},
		{"wire bytes kept", "SELECT count(*) FROM wires"},
		{"relays with an ack to send", "SELECT count(*) FROM relays WHERE acked < position"},
	} {
		if n := h.column[int64](q.query)[0]; n > 0 {
			return fmt.Sprintf("%s has %d %s", h.name, n, q.what)
		}
	}
	return ""
}

// converge waits until neither host has pending work. It then checks that each received the
// other's messages exactly once and has receipts for its own.
func converge(t *testing.T, limit time.Duration, a, b *homeDir) {
	t.Helper()
	left := func() string {
		for _, side := range [][2]*homeDir{{a, b}, {b, a}} {
			if what := side[0].pendingWork(); what != "" {
				return what
			}
			for id := range side[1].acked {
				if states := side[0].column[string]("SELECT state FROM confirmations WHERE msg = ?", id); len(states) != 1 || states[0] != "acked" {
					return fmt.Sprintf("%s has states %q of %s; want acked", side[0].name, states, id)
				}
			}
		}
		return ""
	}
	var pending string
	defer func() {
		if pending != "" {
			t.Logf("%s\n%s's daemon:\n%s\n%s's daemon:\n%s", pending, a.name, a.daemon.Output, b.name, b.daemon.Output)
		}
	}()
	testkit.WaitWithin(t, limit, "the hosts have no pending work", func() bool {
		pending = left()
		return pending == ""
	})
	for _, side := range [][2]*homeDir{{a, b}, {b, a}} {
		from, to := side[0], side[1]
		there := map[string]int{}
		for _, id := range to.column[string]("SELECT d.msg FROM deliveries d JOIN messages m ON m.id = d.msg WHERE d.mailbox = 'owner' AND m.origin = ?", from.name) {
			there[id]++
		}
		for _, id := range from.sent {
			if there[id] != 1 {
				t.Errorf("%s from %s is %d times in the mailbox at %s; want once", id, from.name, there[id], to.name)
			}
			delete(there, id)
		}
		if len(there) > 0 {
			t.Errorf("%s has %d messages that nobody sent at %s", to.name, len(there), from.name)
		}
		if twice := to.column[string]("SELECT subject FROM messages WHERE origin <> '' GROUP BY subject HAVING count(*) > 1"); len(twice) > 0 {
			t.Errorf("%s has messages twice under different ids: %q", to.name, twice)
		}
		for _, q := range []struct{ what, query string }{
			{"items in quarantine", "SELECT count(*) FROM quarantine"},
			{"alerts", "SELECT count(*) FROM messages WHERE kind = 'alert'"},
			{"unconfirmed messages", "SELECT count(*) FROM relay_sent WHERE state = 'unconfirmed'"},
		} {
			if n := to.column[int64](q.query)[0]; n > 0 {
				t.Errorf("%s has %d %s; want none", to.name, n, q.what)
			}
		}
	}
}

// pairHomes pairs two hosts over loopback with the pair and join commands.
func pairHomes(t *testing.T, printed, joins *homeDir) {
	t.Helper()
	ready := printed.start("--lan-bind", "127.0.0.1", "--lan-port", quietPort(t))
	addr := lanAddr.FindStringSubmatch(ready)
	if addr == nil {
		t.Fatalf("got %q; want the LAN address in it", ready)
	}
	joinHomes(t, printed, joins, addr[1], "127.0.0.1:1")
	printed.daemon.Stop()
}

// joinHomes pairs joins with printed, whose daemon listens at addr. The joining host
// advertises own as its address.
func joinHomes(t *testing.T, printed, joins *homeDir, addr, own string) {
	t.Helper()
	token := pairToken.FindString(printed.run("pair"))
	if token == "" {
		t.Fatal("pair printed no token")
	}
	cmd := joins.command("join", addr, "--addr", own)
	cmd.Stdin = bytes.NewReader([]byte(token + "\n"))
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("join: %v\n%s", err, out)
	}
}

// homesOnRelay returns two paired hosts whose running daemons use only the relay.
func homesOnRelay(t *testing.T, relay *process) (home, work *homeDir) {
	t.Helper()
	home, work = newHome(t, "home"), newHome(t, "work")
	pairHomes(t, home, work)
	for _, h := range []*homeDir{home, work} {
		h.run("relay", "set", relay.url)
		h.start("--no-lan")
	}
	return home, work
}
