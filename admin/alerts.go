package admin

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Courier is the dispatcher that sends alerts; see package relay/delivery. It must be safe
// for concurrent use.
type Courier interface {
	// Due reports whether Pass has work at the given time.
	Due(r store.Reader, at time.Time) (bool, error)
	// Pass creates alert deliveries and sends those that are due. It returns within minutes,
	// leaving the rest for the next call. A failed delivery is not an error.
	Pass(ctx context.Context) (detail string, err error)
	// AddTest queues a test message. It returns delivery.ErrNoChannel for an unknown channel.
	AddTest(tx store.Tx, channel, actor string) (store.Delivery, error)
	// Knows returns delivery.ErrNoChannel if the channel is not configured.
	Knows(channel string) error
}

// alertsDue reports whether there is something to send, or to tell of.
func (l *Local) alertsDue(r store.Reader, at time.Time) (bool, error) {
	if due, err := l.o.Courier.Due(r, at); due || err != nil {
		return due, err
	}
	_, _, changed, err := l.watch(r, at)
	return changed, err
}

// alerts writes what a look finds new, then sends.
func (l *Local) alerts(ctx context.Context, _ *jobs.Task) (string, error) {
	now := l.now()
	found := l.remember(ctx, func(r store.Reader) ([]store.Alert, alarm, bool, error) { return l.watch(r, now) })
	detail, err := l.o.Courier.Pass(ctx)
	return detail, errors.Join(found, err)
}

// servingState is the name of the row that stands while a relay serves the store.
const servingState = "serving"

// serving is that row.
type serving struct {
	Since   time.Time `json:"since"`
	Version string    `json:"version"`
}

// Started records that the relay is serving. It stores an alert if the previous relay did
// not stop cleanly. In a shared store it registers this replica until Stopped or Close, and
// the leader raises that alert.
func (l *Local) Started(ctx context.Context) error {
	l.serves.Store(true) // a request may arrive before RunJobs begins
	l.recordEncryption(ctx)
	if l.shared {
		return l.register(ctx)
	}
	now := l.now()
	mark, err := json.Marshal(serving{Since: now, Version: l.o.Version})
	if err != nil {
		return err
	}
	return l.o.Store.Update(ctx, func(tx store.Tx) error {
		text, err := crashText(tx)
		if err != nil {
			return err
		}
		if text != "" {
			if err := tx.AddAlert(store.Alert{At: now, Kind: alertCrashed, Text: text}); err != nil {
				return err
			}
		}
		return tx.SetState(servingState, mark)
	})
}

// Stopped records a clean shutdown and the rejections and stats since the last heartbeat.
func (l *Local) Stopped(ctx context.Context) error {
	if l.shared { // last, since the store may be replaced once it has no replicas
		return errors.Join(l.o.Relay.Beat(ctx), l.o.Relay.RecordStats(ctx), l.unregister(ctx))
	}
	err := l.o.Store.Update(ctx, func(tx store.Tx) error { return tx.SetState(servingState, nil) })
	return errors.Join(err, l.o.Relay.Beat(ctx), l.o.Relay.RecordStats(ctx))
}

// TellOtherKey stores an alert that a start was refused because of a wrong key. It is sent
// when a relay next serves the store.
func TellOtherKey(ctx context.Context, st jobs.Store, given, own wire.PublicKey, now time.Time) error {
	now = now.UTC().Truncate(time.Millisecond)
	return st.Update(ctx, func(tx store.Tx) error {
		return report(tx, now, trouble{kind: alertOtherKey, subject: given.Fingerprint(),
			text: fmt.Sprintf("a start at %s was refused: it used the relay key %s, but the store belongs to %s; the relay is now running with the correct key",
				wire.FormatTime(now), given.Fingerprint(), own.Fingerprint())})
	})
}

// crashText says of the relay before this one that it did not end as it should, "" when
// it did.
func crashText(r store.Reader) (string, error) {
	b, err := r.State(servingState)
	if errors.Is(err, store.ErrNotFound) {
		return "", nil
	}
	if err != nil {
		return "", err
	}
	var was serving
	if json.Unmarshal(b, &was) != nil {
		return "", nil
	}
	// A backup is taken while a relay serves: in a restored store the row says nothing.
	if last, err := r.Log("restore", 0, 1); err != nil || len(last) > 0 && last[0].At.After(was.Since) {
		return "", err
	}
	text := fmt.Sprintf("the relay that started at %s (%s) did not stop cleanly: it crashed, failed or was killed", wire.FormatTime(was.Since), was.Version)
	beat, err := r.LastRun(JobHeartbeat, store.OutcomeOK)
	if err == nil && beat.StartedAt.After(was.Since) {
		text += " at " + wire.FormatTime(beat.StartedAt) + " or soon after"
	} else if err != nil && !errors.Is(err, store.ErrNotFound) {
		return "", err
	}
	return text + "; the relay is running again; check its log for the cause", nil
}
