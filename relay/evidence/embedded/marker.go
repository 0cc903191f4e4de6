package embedded

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/google/uuid"

	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/state"
)

// fileSink is a sink in a file that can be read back, such as sink.SQLite.
type fileSink interface {
	evidence.Sink
	Last(ctx context.Context, session string) (evidence.Event, error)
	Sessions(ctx context.Context) (sessions []string, err error)
	Received(ctx context.Context, event uuid.UUID, session string) (bool, error)
	Tombstones(ctx context.Context) (sessions []string, err error)
	RemoveTombstone(ctx context.Context, session string) error
}

// marker is the last event that was seen in the sink's file. If the file has neither that
// event nor its tombstone, and the event has not expired, then the file was deleted,
// emptied or replaced. No crash can cause that: the marker is stored after the event.
type marker struct {
	Event   uuid.UUID `json:"event_id,omitzero"`
	Session string    `json:"session,omitempty"`
	At      time.Time `json:"occurred_at,omitzero"`
	// Lost is set before events go to a file that lacks the marker. Only Rebuild clears it.
	Lost bool `json:"lost,omitempty"`
}

func storedMarker(r store.Reader) (m marker, err error) {
	value, err := r.State(state.EvidenceMarker)
	if errors.Is(err, store.ErrNotFound) {
		return m, nil
	}
	if err == nil && json.Unmarshal(value, &m) != nil {
		m = marker{Lost: true} // Rebuild rewrites it
	}
	return m, err
}

func (m marker) save(tx store.Tx) error { return store.SetStateJSON(tx, state.EvidenceMarker, m) }

// currentMarker returns the stored marker. If there is none yet, it uses the newest event
// that was delivered under the current setting.
func currentMarker(r store.Reader) (marker, error) {
	m, err := storedMarker(r)
	if err != nil || m != (marker{}) {
		return m, err
	}
	s, _, err := ReadSetting(r)
	if err != nil {
		return m, err
	}
	last, err := r.DeliveredEvidence(0, 1)
	if len(last) > 0 && last[0].DeliveredAt.After(s.Since) {
		m = marker{Event: last[0].EventID, Session: last[0].ResourceID, At: last[0].At}
	}
	return m, err
}

// Received reports whether a sink has an event, or a tombstone for the event's session.
type Received func(ctx context.Context, event uuid.UUID, session string) (bool, error)

// HistoryLost reports whether the sink's file has lost events since the last Rebuild.
// Events that happened more than keep ago may be missing; 0 means that none may.
func HistoryLost(ctx context.Context, st store.Store, received Received, keep time.Duration, now time.Time) (bool, error) {
	m, err := store.View(ctx, st, currentMarker)
	if err != nil {
		return false, err
	}
	mayBePruned := keep > 0 && now.Sub(m.At) >= keep
	if m.Lost || m.Event == uuid.Nil || mayBePruned {
		return m.Lost, nil
	}
	found, err := received(ctx, m.Event, m.Session)
	return !found && err == nil, err
}

// updateMarker moves the marker to the file's last event, or records that the file has lost events.
func (p *Projector) updateMarker(ctx context.Context, file fileSink) error {
	old, err := store.View(ctx, p.options.Store, storedMarker)
	if err != nil || old.Lost {
		return err
	}
	if old == (marker{}) { // Rebuild has reset the marker, and the file may be a new one
		p.checked.Store(false)
	}
	// Read before the check, so that a file that is replaced in between fails the check.
	last, err := file.Last(ctx, "")
	if err != nil {
		return err
	}
	next := marker{Event: last.ID, Session: last.Fence.ID, At: last.At}
	next.Lost, err = HistoryLost(ctx, p.options.Store, file.Received, p.options.Keep, p.options.Now())
	if err != nil {
		return err
	}
	if next.Event == old.Event && !next.Lost {
		return nil
	}
	if next.Lost {
		p.options.Log.Error("the evidence file was deleted, emptied or replaced; see agentmbx relay status")
	}
	return p.options.Store.Update(ctx, func(tx store.Tx) error {
		if now, err := storedMarker(tx); err != nil || now != old { // Rebuild has reset it
			return err
		}
		return next.save(tx)
	})
}

// Rebuild queues every delivered event in the store for projection again, and then clears
// the condition that HistoryLost reports. done runs in that last transaction. A dry run
// only counts the events.
func Rebuild(ctx context.Context, st store.Store, now time.Time, dryRun bool, done func(tx store.Tx, replayed int64) error) (replayed int64, err error) {
	if dryRun {
		c, err := New(st).Counts(ctx)
		return c.ByState[evidence.Delivered], err
	}
	if replayed, err = replayEvents(ctx, st, now, store.Reader.DeliveredEvidence, func(store.Evidence) bool { return true }); err != nil {
		return replayed, fmt.Errorf("queue the delivered events again: %w", err)
	}
	return replayed, st.Update(ctx, func(tx store.Tx) error { return errors.Join(marker{}.save(tx), done(tx, replayed)) })
}
