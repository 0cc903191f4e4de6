package merge

import (
	"errors"
	"math"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// evidence takes over where each event stands: the replaced store's word is the newer
// one. What it has delivered is not projected again, and what is poison there waits
// for a person here. When that store went on from the backup, what it no longer has was
// settled since.
func (c *carry) evidence() error {
	last, err := c.from.Conn.Int("SELECT value FROM totals WHERE name = ?", tables.TotalEvidenceIDs)
	if err != nil {
		return err
	}
	if err := c.t.RaiseLastEvidenceID(last); err != nil {
		return err
	}
	// Those that nobody has claimed are found by their ids only among the others.
	if _, err := c.t.Conn.ExecLong("INSERT INTO evidence_outbox (" + tables.EvidenceColumns + ") " + tables.SelectNewEvidence); err != nil {
		return err
	}
	if _, err := c.t.Conn.ExecLong("DELETE FROM evidence_new"); err != nil {
		return err
	}
	if c.supersedes("evidence_new", "evidence_outbox") {
		if _, err := c.t.DropEvidenceWhere("true"); err != nil {
			return err
		}
	}
	for _, query := range []string{tables.SelectEvidence + "true ORDER BY id", tables.SelectNewEvidence + "ORDER BY id"} {
		if err := c.from.Conn.Query(func(r tables.Row) error { return c.event(tables.EvidenceOf(r)) }, query); err != nil {
			return err
		}
	}
	return nil
}

// event takes over one that the replaced store has.
func (c *carry) event(e store.Evidence) error {
	if _, err := c.t.DropEvidenceWhere("event_id = ?", e.EventID[:]); err != nil || e.State == store.EvidenceDelivered {
		return err
	}
	taken, err := c.t.Conn.Exists("SELECT 1 FROM evidence_outbox WHERE id = ?", e.ID)
	if err != nil {
		return err
	}
	if taken { // by an event of the backup's that this store never had
		if e.ID, err = c.t.TakeEvidenceID(1); err != nil {
			return err
		}
	}
	if e.ResourceID, err = c.fence(e); err != nil {
		return err
	}
	c.done.Evidence++
	return c.t.InsertEvidence(e)
}

// fence is what an event is fenced by from now on. A host that enrolled after the backup is
// unknown here until it does so again: what is about it is the relay's, which nobody takes
// for deleted.
func (c *carry) fence(e store.Evidence) (string, error) {
	key, err := wire.ParsePublicKey(e.ResourceID)
	if err != nil { // no host's
		return e.ResourceID, nil
	}
	next, err := c.t.RotatedTo(key, math.MaxInt)
	if err != nil {
		return "", err
	}
	if len(next) > 0 {
		key = next[len(next)-1]
	}
	if _, err := c.t.Enrolment(key); !errors.Is(err, store.ErrNotFound) {
		return e.ResourceID, err
	}
	in, err := c.t.Info()
	return in.RelayKey.String(), err
}
