package delivery

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/agentmbx/agentmbx/internal/capability"
	"github.com/agentmbx/agentmbx/relay/internal/storetx"
	"github.com/agentmbx/agentmbx/relay/store"
)

// ErrNoChannel: the settings have no channel of that name.
var ErrNoChannel = errors.New("no such channel: see alerts.channels in the settings")

// Options are what a Courier is made with.
type Options struct {
	Store    store.Store
	Settings Settings
	Relay    string           // which relay speaks: its public URL or name, or ""
	Log      *slog.Logger     // nil: nowhere
	Now      func() time.Time // nil means time.Now
}

// Courier makes deliveries of alerts and sends them. Safe for concurrent use.
//
// Of a wrong clock it takes no more harm than this. Set back, it has what waits wait
// for as much longer, at most until the hourly look finds it due later than any rule
// has it (tidy.go). Far ahead, it sends what waits early, and lets old deliveries be
// forgotten that were delivered or discarded. Nothing is sent again for it, and
// nothing is given up that had no hour for its attempts (see tired and amended).
type Courier struct {
	options  Options
	log      *slog.Logger
	settings atomic.Pointer[Settings] // replaces o.Settings
	shared   bool                     // the store is a store.Shared
	passLock chan struct{}            // held by the pass that runs

	mu            sync.Mutex
	unsaved       []transition             // what the store did not take yet: one for each channel at most
	health        map[string]channelHealth // by channel
	cleanedAt     time.Time                // when the last look at everything was
	cleanedWith   *Settings                // the settings at that time
	needsRecovery bool                     // Recover has not done its work
}

// New makes a courier. It reads and sends nothing yet.
func New(o Options) *Courier {
	o.Log = cmp.Or(o.Log, slog.New(slog.DiscardHandler))
	if o.Now == nil {
		o.Now = time.Now
	}
	c := &Courier{options: o, log: o.Log, passLock: make(chan struct{}, 1), health: map[string]channelHealth{}}
	c.settings.Store(&o.Settings)
	c.shared = capability.Open(o.Store).Shared != nil
	return c
}

// SetSettings replaces the channels and rules. An attempt in progress finishes on its
// old channel. Pending deliveries go to the new channel of the same name; if there is
// none, the next pass marks them failed, and the operator can resend them.
func (c *Courier) SetSettings(s Settings) {
	c.mu.Lock()
	defer c.mu.Unlock()
	old := c.settings.Swap(&s)
	for name, h := range c.health {
		if was, is := old.findChannel(name), s.findChannel(name); was == nil || is == nil || was.Mark() != is.Mark() {
			delete(c.health, name)
			continue
		}
		// Keep the backoff, but do not give up on the queue: credentials may be fixed.
		h.firstFailure = c.options.Now()
		c.health[name] = h
	}
}

// now is a time as the store keeps it.
func (c *Courier) now() time.Time { return c.options.Now().UTC().Truncate(time.Millisecond) }

// newID makes an id that sorts after those that this process made before: what is due
// at one time is sent in that order.
func newID() string { return ulid.Make().String() }

// Due reports whether a pass has something to do at a time. It waits for nothing.
func (c *Courier) Due(r store.Reader, at time.Time) (bool, error) {
	if c.hasUnsaved() || c.cleanupDue() {
		return true, nil
	}
	if left, err := c.hasInterrupted(r); err != nil || left {
		return left, err
	}
	if alerts, err := r.Alerts(1); err != nil || len(alerts) > 0 {
		return err == nil, err
	}
	if next, err := r.NextDelivery(); err != nil || next.IsZero() || next.After(at) {
		return false, err
	}
	for _, ch := range c.settings.Load().Channels {
		if due, err := c.nextDelivery(r, ch.Name(), at); err != nil || len(due) > 0 {
			return err == nil, err
		}
	}
	return false, nil
}

// Test queues a test for a channel, past all rules; the next pass sends it. From then
// on it is a delivery like any other. ErrNoChannel.
func (c *Courier) Test(ctx context.Context, channel, actor string) (d store.Delivery, err error) {
	return storetx.Update(ctx, c.options.Store, func(tx store.Tx) (store.Delivery, error) { return c.AddTest(tx, channel, actor) })
}

// AddTest does the same in a transaction of the caller's.
func (c *Courier) AddTest(tx store.Tx, channel, actor string) (store.Delivery, error) {
	ch, err := c.lookUpChannel(channel)
	if err != nil {
		return store.Delivery{}, err
	}
	now := c.now()
	d := store.Delivery{
		ID: newID(), Channel: ch.Name(), To: ch.To(), Kind: KindTest, Alerts: 1,
		Text:  fmt.Sprintf("Test alert requested by %s. This channel is working.", oneLine(actor)),
		State: store.DeliveryPending, CreatedAt: now, NextAt: now, Asked: true,
	}
	return d, tx.PutDelivery(d)
}

// Knows answers ErrNoChannel for a channel that the settings do not have.
func (c *Courier) Knows(channel string) error {
	_, err := c.lookUpChannel(channel)
	return err
}

func (c *Courier) lookUpChannel(name string) (Channel, error) {
	if ch := c.settings.Load().findChannel(name); ch != nil {
		return ch, nil
	}
	return nil, fmt.Errorf("%.100q: %w", name, ErrNoChannel)
}
