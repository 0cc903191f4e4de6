package delivery_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/delivery"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/store/testdb"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// These tests use a real store and a manual clock. They call Pass directly and do not sleep.

// office is a Courier with its store and clock.
type office struct {
	*delivery.Courier
	t     testing.TB
	dir   string
	clock atomic.Int64 // Unix milliseconds
	set   delivery.Settings
	log   logged
	real  *sqlite.Store
	store store.Store // the Courier's store: real, or a wrapper around it
}

// logged is a log buffer that is safe for concurrent use.
type logged struct {
	mu sync.Mutex
	bytes.Buffer
}

func (l *logged) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.Buffer.Write(b)
}

// take returns everything logged since the last call.
func (l *logged) take() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	defer l.Reset()
	return l.String()
}

func newOffice(t testing.TB, s delivery.Settings) *office {
	t.Helper()
	o := &office{t: t, dir: t.TempDir(), set: s}
	o.clock.Store(noon.UnixMilli())
	o.open()
	t.Cleanup(func() { must(t, errors.Join(o.real.Check(context.Background()), o.real.Close())) })
	o.start()
	return o
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// smallDevice reports a small disk, so that the store skips writing its reserve file.
func smallDevice(string) (free, size int64, err error) { return 1 << 30, 1 << 20, nil }

func (o *office) open() {
	o.t.Helper()
	var err error
	o.real, err = testdb.Open(context.Background(), sqlite.Options{Dir: o.dir, Key: wire.PublicKey{1}, LockWait: 5 * time.Second})
	must(o.t, err)
	o.store = o.real
}

func (o *office) now() time.Time { return time.UnixMilli(o.clock.Load()) }

func (o *office) courier() *delivery.Courier {
	return delivery.New(delivery.Options{Store: o.store, Settings: o.set, Relay: "https://relay.example", Now: o.now, Log: slog.New(slog.NewTextHandler(&o.log, &slog.HandlerOptions{Level: slog.LevelDebug}))})
}

// start creates a new Courier and calls Recover, as a starting relay does.
func (o *office) start() delivery.Backlog {
	o.t.Helper()
	o.Courier = o.courier()
	b, err := o.Recover(context.Background())
	must(o.t, err)
	return b
}

// alert stores an alert.
func (o *office) alert(kind, subject, text string) {
	o.t.Helper()
	o.update(func(tx store.Tx) error {
		return tx.AddAlert(store.Alert{At: o.now(), Kind: kind, Subject: subject, Text: text})
	})
}

func (o *office) update(fn func(tx store.Tx) error) {
	o.t.Helper()
	must(o.t, o.real.Update(context.Background(), fn))
}

func (o *office) pass() string {
	o.t.Helper()
	detail, err := o.Pass(context.Background())
	must(o.t, err)
	return detail
}

// sit advances the clock by the duration by. After each step it runs a pass if one is due,
// as the scheduler would.
func (o *office) sit(by, step time.Duration) {
	o.t.Helper()
	for range by / step {
		o.clock.Add(step.Milliseconds())
		due := false
		must(o.t, o.real.View(context.Background(), func(r store.Reader) (err error) { due, err = o.Due(r, o.now()); return err }))
		if due {
			o.pass()
		}
	}
}

// list returns all deliveries, oldest first.
func (o *office) list() (all []store.Delivery) {
	o.t.Helper()
	must(o.t, o.real.View(context.Background(), func(r store.Reader) error {
		return r.Deliveries("", nil, func(d store.Delivery) bool { all = append(all, d); return true })
	}))
	slices.Reverse(all)
	return all
}

// one returns the only delivery, and fails the test unless there is exactly one.
func (o *office) one() store.Delivery {
	o.t.Helper()
	all := o.list()
	if len(all) != 1 {
		o.t.Fatalf("deliveries: got %d: %+v; want one", len(all), all)
	}
	return all[0]
}

func (o *office) resolve(id string, as delivery.Verdict) (err error) {
	o.t.Helper()
	must(o.t, o.real.Update(context.Background(), func(tx store.Tx) error {
		_, err = delivery.Resolve(tx, id, as, o.now())
		return nil
	}))
	return err
}

// chat is a fake channel that returns scripted results and records what arrived. It splits
// a text into one part per word.
type chat struct {
	name string
	mark string // identifies the destination

	mu      sync.Mutex
	cues    []cue // results of the next parts; later parts succeed
	arrived []string
	times   []time.Time // when each part was sent, whether or not it arrived
	now     func() time.Time
	hook    func(part string) // called at the start of each Send
}

// cue is the scripted result of sending one part.
type cue struct {
	err     error
	arrives bool
}

var (
	refused  = cue{err: &delivery.SendError{Class: delivery.NotSent, Err: errors.New("connection refused")}}
	timedOut = cue{err: &delivery.SendError{Class: delivery.Doubtful, Err: errors.New("no answer")}}
	arrived  = cue{err: timedOut.err, arrives: true}
	blocked  = cue{err: &delivery.SendError{Class: delivery.Fatal, Err: errors.New("chat not found")}}
	fine     = cue{arrives: true}
)

func (c *chat) Name() string                      { return c.name }
func (c *chat) To() string                        { return "#" + c.name }
func (c *chat) Mark() string                      { return c.mark }
func (c *chat) Split(m delivery.Message) []string { return strings.Fields(bare(m.Text)) }

func (c *chat) Send(ctx context.Context, m delivery.Message, part int, text string) error {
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
func (c *chat) count() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return counted(c.arrived)
}

// bare removes the timestamp prefix that a late alert has.
func bare(text string) string {
	if _, rest, ok := strings.Cut(text, " UTC: "); ok {
		return rest
	}
	return text
}

func counted(all []string) string {
	n := map[string]int{}
	for _, text := range all {
		n[bare(text)]++
	}
	var words []string
	for text, times := range n {
		words = append(words, fmt.Sprintf("%s×%d", text, times))
	}
	slices.Sort(words)
	return strings.Join(words, " ")
}

// whole is a fake channel that sends each text as one part.
type whole struct{ *chat }

func (whole) Split(m delivery.Message) []string { return []string{m.Text} }

func sameStage(t testing.TB, what string, got, want any) {
	t.Helper()
	if fmt.Sprint(got) != fmt.Sprint(want) {
		t.Errorf("%s: got %v; want %v", what, got, want)
	}
}

func to(channels ...delivery.Channel) delivery.Settings { return delivery.Settings{Channels: channels} }
