package alert

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
)

// ErrNoChannel is returned for a channel name that is not in the settings.
var ErrNoChannel = errors.New("no such channel: see alerts.channels in the settings")

// Options configures a Dispatcher.
type Options struct {
	Store    store.Store // nil if alerts are only sent directly
	Settings Settings
	Relay    string           // the relay's public URL or name, or ""
	Log      *slog.Logger     // nil discards the log
	Now      func() time.Time // nil means time.Now
}

// Dispatcher routes alerts to channels and sends them. It is safe for concurrent use.
//
// A wrong clock has limited effects. If it is set back, pending deliveries wait longer, at
// most until the hourly cleanup reschedules them. If it jumps ahead, they are sent early,
// and finished deliveries are pruned early. In neither case is anything sent twice, or
// given up without an hour's worth of attempts.
type Dispatcher struct {
	options  Options
	log      *slog.Logger
	settings atomic.Pointer[Settings] // the current settings; options has only the initial ones
	shared   bool                     // other replicas use the store too
	passLock chan struct{}            // held by the running pass

	mu            sync.Mutex
	unsaved       []transition             // changes that could not be committed; at most one per channel
	health        map[string]channelHealth // by channel
	confirmed     map[string]bool          // the channels that have confirmed an alert
	cleanedAt     time.Time                // when the last cleanup finished
	cleanedWith   *Settings                // the settings that the last cleanup used
	direct        map[directKey]directSend // see SendDirect
	needsRecovery bool                     // Recover failed and must run again
}

// New returns a Dispatcher. It does not read the store or send anything.
func New(o Options) *Dispatcher {
	o.Log = cmp.Or(o.Log, slog.New(slog.DiscardHandler))
	if o.Now == nil {
		o.Now = time.Now
	}
	c := &Dispatcher{options: o, log: o.Log, passLock: make(chan struct{}, 1),
		health: map[string]channelHealth{}, confirmed: map[string]bool{}, direct: map[directKey]directSend{}}
	c.settings.Store(&o.Settings)
	c.shared = o.Store != nil && o.Store.IsShared()
	return c
}

// SetSettings replaces the channels and rules. An attempt in progress finishes on its
// old channel. Pending deliveries go to the new channel of the same name; if there is
// none, the next pass marks them failed, and the operator can resend them.
func (dp *Dispatcher) SetSettings(s Settings) {
	dp.mu.Lock()
	defer dp.mu.Unlock()
	old := dp.settings.Swap(&s)
	for name, h := range dp.health {
		if was, is := old.findChannel(name), s.findChannel(name); was == nil || is == nil || was.Mark() != is.Mark() {
			delete(dp.health, name)
			continue
		}
		// Keep the backoff, but do not give up on the queue: credentials may be fixed.
		h.firstFailure = dp.options.Now()
		dp.health[name] = h
	}
}

// now returns the current time at the store's precision.
func (dp *Dispatcher) now() time.Time { return dp.options.Now().UTC().Truncate(time.Millisecond) }

// Due reports whether a pass would have work to do at the given time. It does not wait for
// a running pass.
func (dp *Dispatcher) Due(r store.Reader, at time.Time) (bool, error) {
	if dp.hasUnsaved() || dp.cleanupDue() {
		return true, nil
	}
	if left, err := dp.hasInterrupted(r); err != nil || left {
		return left, err
	}
	if alerts, err := r.Alerts(1); err != nil || len(alerts) > 0 {
		return err == nil, err
	}
	if next, err := r.NextDelivery(); err != nil || next.IsZero() || next.After(at) {
		return false, err
	}
	for _, ch := range dp.settings.Load().Channels {
		if due, err := dp.nextDelivery(r, ch.Name(), at); err != nil || len(due) > 0 {
			return err == nil, err
		}
	}
	return false, nil
}

// AddTest queues a test alert for a channel, ignoring the rules. The next pass sends it like
// any other delivery. It returns ErrNoChannel for an unknown channel.
func (dp *Dispatcher) AddTest(tx store.Tx, channel, actor string) (store.Delivery, error) {
	ch, err := dp.lookUpChannel(channel)
	if err != nil {
		return store.Delivery{}, err
	}
	now := dp.now()
	d := store.Delivery{
		ID: newID(), Channel: ch.Name(), To: ch.To(), Kind: KindTest, Alerts: 1,
		Text:  fmt.Sprintf("Test alert requested by %s. This channel is working.", oneLine(actor)),
		State: store.DeliveryPending, CreatedAt: now, NextAt: now, Asked: true,
	}
	return d, tx.PutDelivery(d)
}

// Knows checks a channel's name. It returns ErrNoChannel if the settings have no such channel.
func (dp *Dispatcher) Knows(channel string) error {
	_, err := dp.lookUpChannel(channel)
	return err
}

func (dp *Dispatcher) lookUpChannel(name string) (Channel, error) {
	if ch := dp.settings.Load().findChannel(name); ch != nil {
		return ch, nil
	}
	return nil, fmt.Errorf("%.100q: %w", name, ErrNoChannel)
}
