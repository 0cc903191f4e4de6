package alert_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin/alert"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/store/testdb"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// These tests use a real store and a manual clock. They call Pass directly and do not sleep.

// rig is a Dispatcher with its store and clock.
type rig struct {
	*alert.Dispatcher
	t     testing.TB
	dir   string
	clock testkit.Clock
	set   alert.Settings
	log   logBuffer
	real  *sqlite.Store
	store store.Store // the Dispatcher's store: real, or a wrapper around it
}

// logBuffer is a log buffer that is safe for concurrent use.
type logBuffer struct {
	mu sync.Mutex
	bytes.Buffer
}

func (l *logBuffer) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.Buffer.Write(b)
}

// take returns everything logged since the last call.
func (l *logBuffer) take() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	defer l.Reset()
	return l.String()
}

func newRig(t testing.TB, s alert.Settings) *rig {
	t.Helper()
	o := &rig{t: t, dir: t.TempDir(), set: s}
	o.clock.Set(noon)
	o.open()
	t.Cleanup(func() { testkit.NoError(t, errors.Join(o.real.Check(context.Background()), o.real.Close())) })
	o.start()
	return o
}

// smallDevice reports a small disk, so that the store skips writing its reserve file.
func smallDevice(string) (free, size int64, err error) { return 1 << 30, 1 << 20, nil }

func (o *rig) open() {
	o.t.Helper()
	var err error
	o.real, err = testdb.Open(context.Background(), sqlite.Options{Dir: o.dir, Key: wire.PublicKey{1}, LockWait: 5 * time.Second})
	testkit.NoError(o.t, err)
	o.store = o.real
}

func (o *rig) courier() *alert.Dispatcher {
	return alert.New(alert.Options{Store: o.store, Settings: o.set, Relay: "https://relay.example", Now: o.clock.Now, Log: slog.New(slog.NewTextHandler(&o.log, &slog.HandlerOptions{Level: slog.LevelDebug}))})
}

// start creates a new Dispatcher and calls Recover, as a starting relay does.
func (o *rig) start() alert.Backlog {
	o.t.Helper()
	o.Dispatcher = o.courier()
	b, err := o.Recover(context.Background())
	testkit.NoError(o.t, err)
	return b
}

// alert stores an alert.
func (o *rig) alert(kind, subject, text string) {
	o.t.Helper()
	o.update(func(tx store.Tx) error {
		return tx.AddAlert(store.Alert{At: o.clock.Now(), Kind: kind, Subject: subject, Text: text})
	})
}

func (o *rig) update(fn func(tx store.Tx) error) {
	o.t.Helper()
	testkit.NoError(o.t, o.real.Update(context.Background(), fn))
}

func (o *rig) pass() string {
	o.t.Helper()
	detail, err := o.Pass(context.Background())
	testkit.NoError(o.t, err)
	return detail
}

// runFor advances the clock by the duration by. After each step it runs a pass if one is due,
// as the scheduler would.
func (o *rig) runFor(by, step time.Duration) {
	o.t.Helper()
	for range by / step {
		o.clock.Advance(step)
		due := false
		testkit.NoError(o.t, o.real.View(context.Background(), func(r store.Reader) (err error) { due, err = o.Due(r, o.clock.Now()); return err }))
		if due {
			o.pass()
		}
	}
}

// list returns all deliveries, oldest first.
func (o *rig) list() (all []store.Delivery) {
	o.t.Helper()
	testkit.NoError(o.t, o.real.View(context.Background(), func(r store.Reader) error {
		return r.Deliveries("", nil, func(d store.Delivery) bool { all = append(all, d); return true })
	}))
	slices.Reverse(all)
	return all
}

// countBy counts the deliveries by the result of key.
func (o *rig) countBy(key func(store.Delivery) string) map[string]int {
	o.t.Helper()
	n := map[string]int{}
	for _, d := range o.list() {
		n[key(d)]++
	}
	return n
}

func byState(d store.Delivery) string         { return d.State }
func byStateAndError(d store.Delivery) string { return d.State + ": " + d.Error }

// onlyDelivery returns the only delivery, and fails the test unless there is exactly one.
func (o *rig) onlyDelivery() store.Delivery {
	o.t.Helper()
	all := o.list()
	if len(all) != 1 {
		o.t.Fatalf("deliveries: got %d: %+v; want one", len(all), all)
	}
	return all[0]
}

func (o *rig) resolve(id string, as alert.Verdict) (err error) {
	o.t.Helper()
	testkit.NoError(o.t, o.real.Update(context.Background(), func(tx store.Tx) error {
		_, err = alert.Resolve(tx, id, as, o.clock.Now())
		return nil
	}))
	return err
}

// fakeChannel is a fake channel that returns scripted results and records what arrived. It splits
// a text into one part per word.
type fakeChannel struct {
	name string
	mark string // identifies the destination

	mu      sync.Mutex
	cues    []sendResult // results of the next parts; later parts succeed
	arrived []string
	times   []time.Time // when each part was sent, whether or not it arrived
	now     func() time.Time
	hook    func(part string) // called at the start of each Send
}

// sendResult is the scripted result of sending one part.
type sendResult struct {
	err     error
	arrives bool
}

var (
	refused  = sendResult{err: &alert.SendError{Class: alert.NotSent, Err: errors.New("connection refused")}}
	timedOut = sendResult{err: &alert.SendError{Class: alert.MaybeSent, Err: errors.New("no answer")}}
	arrived  = sendResult{err: timedOut.err, arrives: true}
	blocked  = sendResult{err: &alert.SendError{Class: alert.Fatal, Err: errors.New("chat not found")}}
	fine     = sendResult{arrives: true}
)

func (c *fakeChannel) Name() string { return c.name }
func (c *fakeChannel) To() string   { return "#" + c.name }
func (c *fakeChannel) Mark() string { return c.mark }
func (c *fakeChannel) Split(m alert.Message) []string {
	return strings.Fields(trimTimestamp(m.Text))
}

func (c *fakeChannel) Send(ctx context.Context, m alert.Message, part int, text string) error {
	if c.hook != nil {
		c.hook(text)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.now != nil {
		c.times = append(c.times, c.now())
	}
	q := fine
	if len(c.cues) > 0 {
		q, c.cues = c.cues[0], c.cues[1:]
	}
	if q.arrives {
		c.arrived = append(c.arrived, text)
	}
	return q.err
}

// count returns how often each part arrived, in the form "a×1 b×2".
func (c *fakeChannel) count() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return counted(c.arrived)
}

// trimTimestamp removes the timestamp prefix that a late alert has.
func trimTimestamp(text string) string {
	if _, rest, ok := strings.Cut(text, " UTC: "); ok {
		return rest
	}
	return text
}

func counted(all []string) string {
	n := map[string]int{}
	for _, text := range all {
		n[trimTimestamp(text)]++
	}
	var words []string
	for text, times := range n {
		words = append(words, fmt.Sprintf("%s×%d", text, times))
	}
	slices.Sort(words)
	return strings.Join(words, " ")
}

// singlePart is a fake channel that sends each text as one part.
type singlePart struct{ *fakeChannel }

func (singlePart) Split(m alert.Message) []string { return []string{m.Text} }

func to(channels ...alert.Channel) alert.Settings { return alert.Settings{Channels: channels} }

// addTest queues a test alert in a transaction of its own.
func (o *rig) addTest(channel, actor string) (store.Delivery, error) {
	return store.Update(o.t.Context(), o.store, func(tx store.Tx) (store.Delivery, error) { return o.AddTest(tx, channel, actor) })
}
