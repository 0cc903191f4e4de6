package merge

import (
	"errors"
	"math"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// mergeEvidence copies the state of each event from the replaced store, which is the newer.
// Delivered events are not projected again, and poison events still wait for the operator.
// If that store descends from the backup, events that it lacks have since been settled, and
// are dropped.
func (m *merger) mergeEvidence() error {
	last, err := m.replaced.Conn.Int("SELECT value FROM totals WHERE name = ?", tables.TotalEvidenceIDs)
	if err != nil {
		return err
	}
	if err := m.tx.RaiseLastEvidenceID(last); err != nil {
		return err
	}
	// Move unclaimed events to evidence_outbox, the only table that is searched by event ID.
	if _, err := m.tx.Conn.ExecLong("INSERT INTO evidence_outbox (" + tables.EvidenceColumns + ") " + tables.SelectNewEvidence); err != nil {
		return err
	}
	if _, err := m.tx.Conn.ExecLong("DELETE FROM evidence_new"); err != nil {
		return err
	}
	if m.replacedSupersedes("evidence_new", "evidence_outbox") {
		if _, err := m.tx.DropEvidenceWhere("true"); err != nil {
			return err
		}
	}
	for _, query := range []string{tables.SelectEvidence + "true ORDER BY id", tables.SelectNewEvidence + "ORDER BY id"} {
		if err := m.replaced.Conn.Query(func(r tables.Row) error { return m.mergeEvent(tables.EvidenceOf(r)) }, query); err != nil {
			return err
		}
	}
	return nil
}

// mergeEvent merges one event of the replaced store.
func (m *merger) mergeEvent(e store.Evidence) error {
	if _, err := m.tx.DropEvidenceWhere("event_id = ?", e.EventID[:]); err != nil || e.State == store.EvidenceDelivered {
		return err
	}
	taken, err := m.tx.Conn.Exists("SELECT 1 FROM evidence_outbox WHERE id = ?", e.ID)
	if err != nil {
		return err
	}
	if taken { // by an event that only the backup has
		if e.ID, err = m.tx.TakeEvidenceID(1); err != nil {
			return err
		}
	}
	if e.ResourceID, err = m.fenceResource(e); err != nil {
		return err
	}
	m.result.Evidence++
	return m.tx.InsertEvidence(e)
}

// fenceResource returns the resource ID that fences e in the restored store. A host that
// enrolled after the backup is unknown until it enrols again, and would count as deleted.
// Its events therefore use the relay's key, which never does.
func (m *merger) fenceResource(e store.Evidence) (string, error) {
	key, err := wire.ParsePublicKey(e.ResourceID)
	if err != nil { // not a host key
		return e.ResourceID, nil
	}
	next, err := m.tx.RotatedTo(key, math.MaxInt)
	if err != nil {
		return "", err
	}
	if len(next) > 0 {
		key = next[len(next)-1]
	}
	if _, err := m.tx.Enrolment(key); !errors.Is(err, store.ErrNotFound) {
		return e.ResourceID, err
	}
	in, err := m.tx.Info()
	return in.RelayKey.String(), err
}
