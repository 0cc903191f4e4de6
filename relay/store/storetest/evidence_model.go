package storetest

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
)

// modelEvent is an evidence event. isNew is set if it was added without an EventID and has
// not been claimed since.
type modelEvent struct {
	store.Evidence
	isNew bool
}

func plainEvents(list []modelEvent, limit int) []store.Evidence {
	return column(list[:min(limit, len(list))], func(e modelEvent) store.Evidence { return e.Evidence })
}

func (m *model) Evidence(id int64) (store.Evidence, error) {
	e, err := findRow(slices.Values(m.evidence), func(e modelEvent) bool { return e.ID == id })
	return e.Evidence, err
}

func (m *model) EvidenceOf(event [16]byte) (store.Evidence, error) {
	e, err := findRow(slices.Values(m.evidence), func(e modelEvent) bool { return e.EventID == event && !e.isNew })
	return e.Evidence, err
}

func isWaiting(e modelEvent) bool {
	return e.State == store.EvidencePending || e.State == store.EvidenceFailed
}

func (m *model) DueEvidence(at time.Time, limit int) ([]store.Evidence, error) {
	list := filterRows(slices.Values(m.evidence), func(e modelEvent) bool {
		available := e.isNew || !e.AvailableAt.After(at)
		return isWaiting(e) && available
	})
	slices.SortStableFunc(list, func(a, b modelEvent) int { return a.AvailableAt.Compare(b.AvailableAt) })
	return plainEvents(list, limit), nil
}

func (m *model) StaleEvidence(claimed time.Time, limit int) ([]store.Evidence, error) {
	list := filterRows(slices.Values(m.evidence), func(e modelEvent) bool { return e.State == store.EvidenceInFlight && e.ClaimedAt.Before(claimed) })
	slices.SortStableFunc(list, func(a, b modelEvent) int { return a.ClaimedAt.Compare(b.ClaimedAt) })
	return plainEvents(list, limit), nil
}

func (m *model) AheadEvidence(at time.Time, limit int) ([]store.Evidence, error) {
	claimed := filterRows(slices.Values(m.evidence), func(e modelEvent) bool { return e.State == store.EvidenceInFlight && e.ClaimedAt.After(at) })
	slices.SortStableFunc(claimed, func(a, b modelEvent) int { return a.ClaimedAt.Compare(b.ClaimedAt) })
	waiting := filterRows(slices.Values(m.evidence), func(e modelEvent) bool { return isWaiting(e) && !e.isNew && e.AvailableAt.After(at) })
	slices.SortStableFunc(waiting, func(a, b modelEvent) int { return a.AvailableAt.Compare(b.AvailableAt) })
	return plainEvents(append(claimed, waiting...), limit), nil
}

func (m *model) PoisonEvidence(before int64, limit int) ([]store.Evidence, error) {
	list := filterRows(slices.Values(m.evidence), func(e modelEvent) bool {
		return e.State == store.EvidencePoison && isBeforeCursor(e.ID, before)
	})
	slices.Reverse(list)
	return plainEvents(list, limit), nil
}

func (m *model) EvidenceCounts() (store.EvidenceCounts, error) {
	c := store.EvidenceCounts{ByState: map[string]int64{}}
	for _, state := range store.EvidenceStates {
		c.ByState[state] = 0
	}
	first := func(at *time.Time, is bool, t time.Time) {
		earliest := at.IsZero() || t.Before(*at)
		if is && earliest {
			*at = t
		}
	}
	for _, e := range m.evidence {
		c.ByState[e.State]++
		first(&c.Oldest, isWaiting(e), e.At)
		first(&c.Claimed, e.State == store.EvidenceInFlight, e.ClaimedAt)
		first(&c.Delivered, e.State == store.EvidenceDelivered, e.DeliveredAt)
	}
	return c, nil
}

func (m *model) AddEvidence(e store.Evidence) error {
	isNew := e.EventID == [16]byte{}
	if _, err := m.EvidenceOf(e.EventID); err == nil {
		return errors.New("another event has the id")
	}
	m.lastEvidence = max(m.lastEvidence+1, m.floor(), 1)
	e.ID, e.State, e.Attempts, e.ClaimedAt, e.DeliveredAt, e.Reason = m.lastEvidence, store.EvidencePending, 0, time.Time{}, time.Time{}, ""
	if isNew {
		e.EventID = [16]byte{1, 15: byte(e.ID)} // non-zero, and distinct from the IDs that tests choose
		e.Class, e.Resource, e.ResourceVersion, e.AggregateSeq, e.AvailableAt = "metadata", "session", 1, e.ID, e.At
	}
	m.evidence = append(m.evidence, modelEvent{e, isNew})
	return nil
}

func (m *model) MoveEvidence(e store.Evidence) error {
	for i := range m.evidence {
		if was := &m.evidence[i]; was.ID == e.ID {
			was.State, was.Attempts, was.AvailableAt, was.ClaimedAt, was.DeliveredAt, was.Reason = e.State, e.Attempts, e.AvailableAt, e.ClaimedAt, e.DeliveredAt, e.Reason
			was.isNew = false
			return nil
		}
	}
	return store.ErrNotFound
}

func (m *model) DropEvidence(id int64) error {
	return removeRow(&m.evidence, func(e modelEvent) bool { return e.ID == id })
}

func (m *model) PruneEvidence(delivered time.Time, limit int) (int64, error) {
	list := filterRows(slices.Values(m.evidence), func(e modelEvent) bool { return e.State == store.EvidenceDelivered && e.DeliveredAt.Before(delivered) })
	slices.SortFunc(list, func(a, b modelEvent) int {
		return cmp.Or(a.DeliveredAt.Compare(b.DeliveredAt), cmp.Compare(a.ID, b.ID))
	})
	list = list[:min(limit, len(list))]
	for _, e := range list {
		_ = m.DropEvidence(e.ID)
	}
	return int64(len(list)), nil
}

// evidenceStep returns a random operation on evidence.
func (w *generator) evidenceStep(now time.Time) step {
	about, n := w.pick(w.scope.Channels), w.rnd.IntN(4)
	switch w.rnd.IntN(6) {
	case 0, 1:
		e := newEvent(about, now)
		e.Payload = strings.Repeat("{}", 1+n*n*n*100)
		if n == 0 {
			e = withEventID(e, byte(w.rnd.IntN(256)), now.Add(time.Duration(w.rnd.IntN(9))*time.Second))
		}
		return step{"evidence", func(tx store.Tx) (string, error) {
			if _, err := tx.EvidenceOf(e.EventID); err == nil {
				return "there already", nil
			}
			return "", tx.AddEvidence(e)
		}}
	case 2:
		before := now.Add(-time.Duration(w.rnd.IntN(60)) * time.Second)
		return step{"prune evidence", func(tx store.Tx) (string, error) {
			pruned, err := tx.PruneEvidence(before, n)
			counts, err2 := tx.EvidenceCounts()
			return fmt.Sprint(pruned, counts), errors.Join(err, err2)
		}}
	case 3:
		return step{"drop poison", func(tx store.Tx) (string, error) {
			list, err := tx.PoisonEvidence(0, n)
			for _, e := range list {
				err = errors.Join(err, tx.DropEvidence(e.ID))
			}
			return fmt.Sprint(len(list)), err
		}}
	}
	state := w.pick(store.EvidenceStates)
	return step{"evidence is " + state, func(tx store.Tx) (string, error) {
		due, err := tx.DueEvidence(now, n)
		stale, err2 := tx.StaleEvidence(now, n)
		ahead, err3 := tx.AheadEvidence(now, n)
		for _, e := range append(due, stale...) {
			err = errors.Join(err, tx.MoveEvidence(withState(e, state, now)))
		}
		return fmt.Sprint(len(due), len(stale), len(ahead)), errors.Join(err, err2, err3)
	}}
}
