package host

import (
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdir"
	"github.com/agentmbx/agentmbx/relay/internal/timeouts"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// The crash tests rerun the test binary as a child process, which works on a home and kills
// itself with SIGKILL at a given point. No other process has the home open meanwhile, so
// the test sees exactly what a crash leaves on disk. The relay keeps running in the test
// process.

const crashChildEnv = "MBX_CRASH_CHILD" // a childTask as JSON

// childTask describes the work of a child process.
type childTask struct {
	Do    string // tick, rotate or relay
	Home  string
	Relay string // URL
	Now   int64  // the child's fixed clock
	At    string // crash point; "" for none
	Group int    // overrides Host.itemsPerTx unless 0

	Relayed relayTask // used if Do is "relay"
}

func TestMain(m *testing.M) {
	// No timeout or probe may fire while a test waits, whether to fail it or to hide a fault.
	timeouts.Min = 2 * testkit.Timeout
	testkit.ChildMain(crashChildEnv, func(v string) error {
		var task childTask
		if err := json.Unmarshal([]byte(v), &task); err != nil {
			return err
		}
		if task.Do == "relay" {
			return task.Relayed.run()
		}
		return task.run()
	})
	os.Exit(m.Run())
}

// start starts a child process that performs the task.
func (c childTask) start(t testing.TB) *testkit.Child {
	t.Helper()
	return testkit.StartChild(t, testkit.Command(crashChildEnv+"="+string(testkit.Must(json.Marshal(c)))))
}

// run performs the task on the home and prints the result as JSON.
func (c childTask) run() error {
	ctx := context.Background()
	h, err := Open(ctx, Options{Home: c.Home, RelayURL: c.Relay, Now: func() time.Time { return time.UnixMilli(c.Now).UTC() }})
	if err != nil {
		return err
	}
	h.crashPoint = func(point string) {
		if point == c.At {
			testkit.KillSelf()
		}
	}
	if c.Group > 0 {
		h.itemsPerTx = c.Group
	}
	var out any
	if c.Do == "rotate" {
		out, err = h.RotateKey(ctx)
	} else {
		out, err = h.Tick(ctx)
	}
	return errors.Join(err, json.NewEncoder(os.Stdout).Encode(out), h.Close())
}

// child closes the host, runs c on its home in a child process, and reopens the host. If
// c.At is set, the child must be killed. Otherwise its output is decoded into out.
func (h *testHost) child(c childTask, out any) {
	h.w.t.Helper()
	c.Home, c.Relay, c.Now = h.opts.Home, h.opts.RelayURL, h.opts.Now().UnixMilli()
	port := h.lan.port.Load()
	testkit.NoError(h.w.t, h.Close())
	defer func() {
		h.w.t.Helper()
		h.Host = testkit.Must(Open(context.Background(), h.opts))
		h.lan.port.Store(port)
		testkit.NoError(h.w.t, h.db.Check(context.Background()))
	}()
	lines, killed := c.start(h.w.t).Wait()
	output := strings.Join(lines, "\n")
	switch {
	case killed != (c.At != ""):
		h.w.t.Errorf("crash point %q: got killed %t with output %s; want %t", c.At, killed, output, !killed)
	case !killed:
		testkit.NoError(h.w.t, json.Unmarshal([]byte(output), out))
	}
}

// killAt runs a tick in a child process that is killed at point.
func (h *testHost) killAt(point string) {
	h.w.t.Helper()
	h.child(childTask{Do: "tick", At: point, Group: 1}, nil)
}

// restarted runs a complete tick in a new child process.
func (h *testHost) restarted() (r Report) {
	h.w.t.Helper()
	h.child(childTask{Do: "tick"}, &r)
	return r
}

// queuedItems returns the items queued for h at the relay.
func (r *testRelay) queuedItems(h *testHost) (items []store.Item) {
	r.w.t.Helper()
	testkit.NoError(r.w.t, r.Store.View(context.Background(), func(v store.Reader) error {
		return v.Page(h.Key(), 0, 100, func(it store.Item) bool {
			items = append(items, it)
			return true
		})
	}))
	return items
}

// ackedBy returns the last sequence number that h has acked at the relay.
func (r *testRelay) ackedBy(h *testHost) (through int64) {
	r.w.t.Helper()
	testkit.NoError(r.w.t, r.Store.View(context.Background(), func(v store.Reader) (err error) {
		through, err = v.Acked(h.Key())
		return err
	}))
	return through
}

// A single message is delivered in the same transaction that stores the queue position, so
// the crash between those two is left to the next test.
//
//test:slow crash gate
func TestCrashOfHostsAtEachBoundary(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.enrolledPair()
	msg := alpha.send(beta, "hello")
	alpha.lanFailedTwice()

	alpha.killAt("push:stored")
	hash := alpha.queryValue[string]("SELECT hash FROM wires WHERE msg = ?", msg)
	testkit.Equal(t, "outbox", alpha.outbox(), 1)
	testkit.Equal(t, "hash stored", hash, wire.HashHex(alpha.queryValue[[]byte]("SELECT wire FROM wires WHERE msg = ?", msg)))
	testkit.Equal(t, "at the relay", w.relay.queued(beta), 0)

	alpha.killAt("push:answered")
	testkit.Equal(t, "outbox", alpha.outbox(), 1)
	testkit.Equal(t, "relay_sent", alpha.queryValue[int64]("SELECT count(*) FROM relay_sent"), 0)
	testkit.Equal(t, "at the relay", w.relay.queued(beta), 1)
	item := w.relay.queuedItems(beta)[0]
	testkit.Equal(t, "hash at the relay", hex.EncodeToString(item.Hash[:]), hash)

	testkit.Equal(t, "accepted", alpha.restarted().Relay.Accepted, 1)
	testkit.Equal(t, "outbox", alpha.outbox(), 0)
	testkit.Equal(t, "state", alpha.sentState(msg), "relay-accepted")
	testkit.Equal(t, "seq", alpha.queryValue[int64]("SELECT seq FROM relay_sent WHERE msg = ?", msg), item.Seq)
	testkit.Equal(t, "at the relay", w.relay.queued(beta), 1)

	beta.killAt("receive:checkpointed")
	testkit.Equal(t, "inbox", beta.inbox(), 1)
	testkit.Equal(t, "position", beta.relayRow().Position, item.Seq)
	testkit.Equal(t, "at the relay", w.relay.queued(beta), 1)

	beta.killAt("receive:acked")
	testkit.Equal(t, "at the relay", w.relay.queued(beta), 0)
	testkit.Equal(t, "acked", w.relay.ackedBy(beta), item.Seq)

	testkit.Equal(t, "accepted", beta.restarted().Relay.Received, 0)
	testkit.Equal(t, "inbox", beta.inbox(), 1)
	testkit.Equal(t, "ack noted", beta.relayRow().Acked, item.Seq)

	r := alpha.restarted()
	testkit.Equal(t, "receipts applied", r.Relay.Receipts, 1)
	testkit.Equal(t, "state", alpha.sentState(msg), "settled")
	testkit.Equal(t, "unconfirmed", r.Unconfirmed, 0)
	testkit.Equal(t, "bytes kept", alpha.queryValue[int64]("SELECT count(*) FROM wires"), 0)
	testkit.Equal(t, "alerts", len(alpha.alerts("builder")), 0)
	testkit.Equal(t, "in quarantine", beta.queryValue[int64]("SELECT count(*) FROM quarantine"), 0)
}

// Two messages are received in separate transactions. A crash between them leaves the first
// delivered while the queue position is not yet stored.
//
//test:crash
func TestCrashBetweenDeliveryAndCheckpoint(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.enrolledPair()
	msgs := []string{alpha.send(beta, "first"), alpha.send(beta, "second")}
	alpha.lanFailedTwice()
	testkit.Equal(t, "accepted", alpha.restarted().Relay.Accepted, 2)
	items := w.relay.queuedItems(beta)
	testkit.Equal(t, "at the relay", len(items), 2)

	for _, again := range []string{"once", "again"} {
		beta.killAt("receive:delivered")
		testkit.Equal(t, "inbox, "+again, beta.inbox(), 1)
		testkit.Equal(t, "position, "+again, beta.relayRow().Position, 0)
		testkit.Equal(t, "at the relay, "+again, w.relay.queued(beta), 2)
	}

	beta.killAt("receive:checkpointed")
	testkit.Equal(t, "inbox", beta.inbox(), 2)
	testkit.Equal(t, "position", beta.relayRow().Position, items[1].Seq)
	testkit.Equal(t, "at the relay", w.relay.queued(beta), 2)

	beta.killAt("receive:acked")
	testkit.Equal(t, "at the relay", w.relay.queued(beta), 0)
	testkit.Equal(t, "acked", w.relay.ackedBy(beta), items[1].Seq)

	testkit.Equal(t, "accepted", beta.restarted().Relay.Received, 0)
	testkit.Equal(t, "inbox", beta.inbox(), 2)

	r := alpha.restarted()
	testkit.Equal(t, "unconfirmed", r.Unconfirmed, 0)
	for _, m := range msgs {
		testkit.Equal(t, "state", alpha.sentState(m), "settled")
	}
}

// After a crash just before or after a push, the host pushes the same receipt again, and
// the mail's sender applies it only once.
//
//test:slow crash
func TestCrashWhileReceiptsAreSent(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.enrolledPair()
	msg := alpha.send(beta, "hello")
	alpha.lanFailedTwice()
	alpha.restarted()
	testkit.Equal(t, "received", beta.restarted().Relay.Received, 1)

	pending := func() int64 { return beta.queryValue[int64]("SELECT count(*) FROM receipts_out") }
	beta.killAt("push:stored")
	testkit.Equal(t, "pending before the push", pending(), 1)
	testkit.Equal(t, "at the relay before the push", w.relay.queued(alpha), 0)
	beta.killAt("push:answered")
	testkit.Equal(t, "pending after the response", pending(), 1)
	testkit.Equal(t, "at the relay after the response", w.relay.queued(alpha), 1)
	testkit.Equal(t, "sent by the next start", beta.restarted().Relay.ReceiptsSent, 1)
	testkit.Equal(t, "pending after the restart", pending(), 0)
	testkit.Equal(t, "at the relay after it", w.relay.queued(alpha), 1)

	alpha.killAt("receive:checkpointed")
	testkit.Equal(t, "state", alpha.sentState(msg), "settled")
	testkit.Equal(t, "receipts in the next start", alpha.restarted().Relay.Receipts, 0)
	testkit.Equal(t, "confirmations", alpha.queryValue[int64]("SELECT count(*) FROM confirmations"), 1)
	testkit.Equal(t, "at the relay at the end", w.relay.queued(alpha), 0)
}

// An interrupted rotation resumes with the key that it had already generated. Mail sealed
// for the previous key still arrives exactly once.
//
//test:slow crash
func TestCrashWhileKeysRotate(t *testing.T) {
	w := newWorld(t)
	alpha, beta := w.pairedHosts(false)
	alpha.tick()
	beta.tick()
	beta.send(alpha, "for the key of before")
	beta.lanFailedTwice()
	testkit.Equal(t, "accepted", beta.relayPassOnly().Accepted, 1)
	first := alpha.Key()

	alpha.child(childTask{Do: "rotate", At: "rotate:staged"}, nil)
	testkit.Equal(t, "key after the crash", alpha.Key(), first)
	staged := testkit.Must(hostdir.ReadKeys(filepath.Join(alpha.opts.Home, hostdir.NextKeysFile))).Key.Public()
	var r Rotated
	alpha.child(childTask{Do: "rotate"}, &r)
	testkit.Equal(t, "resumed", r.Resumed, true)
	testkit.Equal(t, "key", alpha.Key(), staged)

	alpha.child(childTask{Do: "rotate", At: "rotate:renamed"}, nil)
	last := alpha.Key()
	if last == staged {
		t.Error("key after the crash: got the previous key; want the new one")
	}
	testkit.Equal(t, "rotations", alpha.queryValue[int64]("SELECT count(*) FROM rotations"), 2)
	testkit.Equal(t, "peers to notify", alpha.queryValue[int64]("SELECT count(*) FROM rotation_peers"), 2)

	testkit.Equal(t, "received", alpha.restarted().Relay.Received, 1)
	testkit.Equal(t, "received again", alpha.restarted().Relay.Received, 0)
	testkit.Equal(t, "in quarantine", alpha.queryValue[int64]("SELECT count(*) FROM quarantine"), 0)
	for key, live := range map[wire.PublicKey]bool{first: false, staged: false, last: true} {
		testkit.NoError(t, w.relay.Store.View(context.Background(), func(v store.Reader) error {
			e, err := v.Enrolment(key)
			if errors.Is(err, store.ErrNotFound) { // this key never enrolled
				return nil
			}
			testkit.Equal(t, "enrolment of "+key.Fingerprint()+" live", e.Live(), live)
			return err
		}))
	}
}
