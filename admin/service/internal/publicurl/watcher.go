// Package publicurl notices when a relay's public URL stops reaching it.
//
// Some networks cannot reach their own public address, so a failure counts only if the same
// URL has worked for the same store before.
package publicurl

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/util/backoff"
	"github.com/agentmbx/agentmbx/relay/util/fault"
)

const (
	probeEvery = 30 * time.Second
	retryEvery = 5 * time.Second // while it fails, and until it first works after a start
	// startGrace is how long a proxy or a platform may take to route to a new process.
	startGrace = time.Minute
)

// record says that a URL has reached the relay.
type record struct {
	URL string    `json:"url"`
	At  time.Time `json:"at"`
	// Lasting is false in a record of 0.9.0, which ignored it after any restore.
	Lasting bool `json:"lasting,omitempty"`
}

// Watcher probes a public URL.
type Watcher struct {
	URL   string
	Probe func(context.Context) error
	// IsCopy marks a rehearsal or a staging copy, for which the URL of the original need not work.
	IsCopy bool
	// PeerReaches reports whether the URL works for another replica.
	PeerReaches func(context.Context) bool
	// Report gets the result of each probe that counts. A failure that is no problem has no error.
	Report func(reached bool, problem error)
	// Unreached gets the error of each probe while the URL has never worked, and otherwise nil.
	Unreached func(error)
	Store     store.Store
	Log       *slog.Logger
	Now       func() time.Time

	began    time.Time // the first probe
	worked   bool      // for this process
	recorded bool      // it has worked for an earlier process
	loaded   bool      // recorded was read from the store
	lasting  bool      // see record
	logged   bool
}

// Run probes the URL until ctx ends.
func (w *Watcher) Run(ctx context.Context) {
	for ctx.Err() == nil {
		_ = backoff.Sleep(ctx, w.probeOnce(ctx)) // the loop checks ctx
	}
}

// probeOnce reports the result of a probe if it counts, and returns the time until the next.
func (w *Watcher) probeOnce(ctx context.Context) (pause time.Duration) {
	w.began = cmp.Or(w.began, w.Now())
	starting := w.Now().Sub(w.began).Abs() < startGrace
	err := w.Probe(ctx)
	w.worked = w.worked || err == nil
	errStore := w.syncRecord(ctx)
	if ctx.Err() != nil {
		return 0
	}
	fault.Task(w.Log, "record that the public URL works", errStore)
	if errors.Is(err, errBusy) {
		return probeEvery
	}
	if w.worked || w.recorded || w.PeerReaches(ctx) {
		w.Unreached(nil)
	} else {
		w.Unreached(err)
	}
	switch {
	case err == nil:
		w.Report(true, nil)
		return probeEvery
	case starting && !w.worked:
		return retryEvery
	case !w.worked && w.recorded && w.PeerReaches(ctx): // this replica is on another network
		w.Report(false, nil)
	case w.worked || w.recorded:
		w.Report(false, err)
		return retryEvery
	}
	if !w.logged {
		w.Log.Info("the relay cannot reach its own public URL; it reports failures only after that has worked once", "err", err)
		w.logged = true
	}
	return probeEvery
}

// syncRecord reads the store's record once, and writes it once the URL has worked.
func (w *Watcher) syncRecord(ctx context.Context) (err error) {
	if !w.loaded {
		saved, err := store.View(ctx, w.Store, w.readRecord)
		if err != nil {
			return err
		}
		w.loaded, w.recorded, w.lasting = true, saved.URL != "", saved.Lasting
	}
	hasWorked := w.worked || w.recorded
	if hasWorked && !w.lasting {
		err = w.Store.Update(ctx, func(tx store.Tx) error {
			return store.SetStateJSON(tx, state.PublicURL, record{w.URL, w.Now(), true})
		})
		w.lasting = err == nil
	}
	return err
}

// readRecord returns the store's record, or the zero record if that does not apply to this relay.
func (w *Watcher) readRecord(r store.Reader) (record, error) {
	saved, err := store.StateJSON[record](r, state.PublicURL)
	if err != nil || saved.URL != w.URL {
		return record{}, err
	}
	restores, err := r.Log("restore", 0, 1)
	if err != nil || len(restores) == 0 || !restores[0].At.After(saved.At) {
		return saved, err
	}
	// An upgrade must not fail a relay that 0.9.0 restored on a network that cannot reach the URL.
	starts, err := r.Log("start", 0, 2) // the newest is that of this process
	ranWithout := !saved.Lasting && len(starts) == 2 && starts[1].At.After(restores[0].At)
	if w.IsCopy || ranWithout {
		return record{}, err
	}
	return saved, err
}
