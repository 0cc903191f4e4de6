package tables

import (
	"cmp"
	"encoding/binary"
	"encoding/json"
	"errors"
	"math/rand/v2"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/state"
)

// EvidenceColumns are the columns that EvidenceOf reads.
const EvidenceColumns = "id, event_id, org_id, aggregate_id, aggregate_seq, event_type, redaction_class, resource_type, resource_id, resource_version, occurred_at, payload_sha256, " +
	"state, attempts, available_at, claimed_at, delivered_at, reason, payload"

// newEvidenceColumns maps a row of evidence_new, which was never claimed, to EvidenceColumns.
const newEvidenceColumns = "id, event_id, org_id, aggregate_id, id, event_type, 'metadata', 'session', coalesce(resource_id, aggregate_id), 1, occurred_at, payload_sha256, " +
	"'pending', 0, occurred_at, NULL, NULL, '', payload"

// Query prefixes for EvidenceOf: one for the outbox and one for new events.
const (
	SelectEvidence    = "SELECT " + EvidenceColumns + " FROM evidence_outbox WHERE "
	SelectNewEvidence = "SELECT " + newEvidenceColumns + " FROM evidence_new "
)

// EvidenceOf converts a row of EvidenceColumns.
func EvidenceOf(r Row) store.Evidence {
	e := store.Evidence{
		ID: r.Int(0), Aggregate: r.Text(3), AggregateSeq: r.Int(4), Type: r.Text(5), Class: r.Text(6), Resource: r.Text(7), ResourceID: r.Text(8), ResourceVersion: r.Int(9),
		At: r.Time(10), Digest: r.Hash(11), State: r.Text(12), Attempts: int(r.Int(13)), AvailableAt: r.Time(14), ClaimedAt: r.Time(15), DeliveredAt: r.Time(16),
		Reason: r.Text(17), Payload: r.Text(18),
	}
	copy(e.EventID[:], r.Bytes(1))
	copy(e.Org[:], r.Bytes(2))
	return e
}

// locatedEvidence is an event, and whether it is still in evidence_new.
type locatedEvidence struct {
	store.Evidence
	isNew bool
}

// cacheEvidence converts a row of a query, and caches it on a remote writer.
func (r Reader) cacheEvidence(query string, row Row) store.Evidence {
	e := EvidenceOf(row)
	if p := r.Conn.prefetched; p != nil {
		p.evidence[e.ID] = locatedEvidence{e, strings.HasPrefix(query, SelectNewEvidence)}
	}
	return e
}

func (r Reader) findEvidence(query string, args ...any) (store.Evidence, error) {
	return r.Conn.findOne(func(row Row) store.Evidence { return r.cacheEvidence(query, row) }, query, args...)
}

func (r Reader) listEvidence(query string, args ...any) ([]store.Evidence, error) {
	return r.Conn.Collect(func(row Row) store.Evidence { return r.cacheEvidence(query, row) }, query, args...)
}

func (r Reader) Evidence(id int64) (store.Evidence, error) {
	if p := r.Conn.prefetched; p != nil {
		if cached, ok := p.evidence[id]; ok {
			return cached.Evidence, nil
		}
	}
	e, err := r.findEvidence(SelectEvidence+"id = ?", id)
	if errors.Is(err, store.ErrNotFound) {
		return r.findEvidence(SelectNewEvidence+"WHERE id = ?", id)
	}
	return e, err
}

func (r Reader) EvidenceOf(event [16]byte) (store.Evidence, error) {
	return r.findEvidence(SelectEvidence+"event_id = ?", event[:])
}

// EvidenceWaits selects the events that can be claimed. It must match the partial indexes.
const EvidenceWaits = "state IN ('pending', 'failed')"

func (r Reader) DueEvidence(at time.Time, limit int) ([]store.Evidence, error) {
	due, err := r.listEvidence(SelectEvidence+EvidenceWaits+" AND available_at <= ? ORDER BY available_at, id LIMIT ?", at, limit)
	if err != nil {
		return nil, err
	}
	fresh, err := r.listEvidence(SelectNewEvidence+"ORDER BY id LIMIT ?", limit)
	if err != nil || len(fresh) == 0 {
		return due, err
	}
	list := make([]store.Evidence, 0, limit)
	for len(list) < limit && len(due)+len(fresh) > 0 {
		from := &due
		if startsEarlier(fresh, due) {
			from = &fresh
		}
		list, *from = append(list, (*from)[0]), (*from)[1:]
	}
	return list, nil
}

// startsEarlier reports whether the first event of a is due before that of b, or b is empty.
func startsEarlier(a, b []store.Evidence) bool {
	if len(a) == 0 || len(b) == 0 {
		return len(b) == 0
	}
	return cmp.Or(a[0].AvailableAt.Compare(b[0].AvailableAt), cmp.Compare(a[0].ID, b[0].ID)) < 0
}

func (r Reader) StaleEvidence(claimed time.Time, limit int) ([]store.Evidence, error) {
	return r.listEvidence(SelectEvidence+"state = 'in_flight' AND claimed_at < ? ORDER BY claimed_at, id LIMIT ?", claimed, limit)
}

func (r Reader) AheadEvidence(at time.Time, limit int) ([]store.Evidence, error) {
	claimed, err := r.listEvidence(SelectEvidence+"state = 'in_flight' AND claimed_at > ? ORDER BY claimed_at, id LIMIT ?", at, limit)
	if err != nil || len(claimed) == limit {
		return claimed, err
	}
	waiting, err := r.listEvidence(SelectEvidence+EvidenceWaits+" AND available_at > ? ORDER BY available_at, id LIMIT ?", at, limit-len(claimed))
	return append(claimed, waiting...), err
}

func (r Reader) PoisonEvidence(before int64, limit int) ([]store.Evidence, error) {
	return r.listEvidence(SelectEvidence+"state = 'poison' AND id < ? ORDER BY id DESC LIMIT ?", upperBound(before), limit)
}

func (r Reader) DeliveredEvidence(before int64, limit int) ([]store.Evidence, error) {
	// Without this check the scan would read a whole backlog of undelivered events.
	if some, err := r.Conn.Exists("SELECT 1 FROM evidence_outbox WHERE state = 'delivered' LIMIT 1"); !some {
		return nil, err
	}
	return r.listEvidence(SelectEvidence+r.Conn.byDialect("+state", "state || ''")+" = 'delivered' AND id < ? ORDER BY id DESC LIMIT ?", upperBound(before), limit)
}

func (r Reader) RecordsEvidence() (on bool, err error) {
	p, err := r.Policy(state.PolicyEvidence, "")
	if err != nil && !errors.Is(err, store.ErrNotFound) {
		return false, err
	}
	var setting struct {
		On *bool `json:"on"`
	}
	if json.Unmarshal(p.Value, &setting) == nil && setting.On != nil {
		return *setting.On, nil
	}
	lastID, err := r.readTotal(TotalEvidenceIDs)
	return lastID > 0, err
}

// TotalEvidenceIDs names the total that holds the last event ID.
const TotalEvidenceIDs = "evidence numbers"

// evidenceTotalName returns the name of the total that counts the events in a state.
func evidenceTotalName(state string) string { return state + " evidence" }

func (r Reader) EvidenceCounts() (store.EvidenceCounts, error) { return r.evidenceCounts(r.readTotal) }

func (t *Tx) EvidenceCounts() (store.EvidenceCounts, error) { return t.evidenceCounts(t.readTotal) }

func (r Reader) evidenceCounts(total func(name string) (int64, error)) (c store.EvidenceCounts, err error) {
	if c.ByState, err = countByState(store.EvidenceStates, evidenceTotalName, total); err != nil {
		return c, err
	}
	var since [3]time.Time
	for _, first := range []struct {
		at    *time.Time
		query string
	}{
		{&since[0], "SELECT occurred_at FROM evidence_outbox WHERE " + EvidenceWaits + " AND occurred_at <> available_at ORDER BY occurred_at LIMIT 1"},
		{&since[1], "SELECT available_at FROM evidence_outbox WHERE " + EvidenceWaits + " ORDER BY available_at LIMIT 1"}, // for events with occurred_at = available_at
		{&since[2], "SELECT occurred_at FROM evidence_new ORDER BY id LIMIT 1"},
		{&c.Claimed, "SELECT claimed_at FROM evidence_outbox WHERE state = 'in_flight' ORDER BY claimed_at LIMIT 1"},
		{&c.Delivered, "SELECT delivered_at FROM evidence_outbox WHERE state = 'delivered' ORDER BY delivered_at LIMIT 1"},
	} {
		if _, err := r.Conn.One(func(row Row) { *first.at = row.Time(0) }, first.query); err != nil {
			return c, err
		}
	}
	for _, at := range since {
		isOlder := !at.IsZero() && at.Before(c.Oldest)
		if c.Oldest.IsZero() || isOlder {
			c.Oldest = at
		}
	}
	return c, nil
}

// evidenceRowBytes is the largest size of an event without its payload.
const evidenceRowBytes = 400

// TakeEvidenceID allocates an event's ID, which is at least floor.
func (t *Tx) TakeEvidenceID(floor int64) (int64, error) {
	last, err := t.counters.loadTotal(TotalEvidenceIDs)
	if err != nil {
		return 0, err
	}
	t.counters.setCounter(last, max(last.value+1, floor))
	return last.value, nil
}

// RaiseLastEvidenceID makes all future IDs greater than id.
func (t *Tx) RaiseLastEvidenceID(id int64) error {
	last, err := t.counters.loadTotal(TotalEvidenceIDs)
	if err == nil {
		t.counters.setCounter(last, max(last.value, id))
	}
	return err
}

func (t *Tx) AddEvidence(e store.Evidence) (err error) {
	// IDs follow the clock, so that a restored store does not reuse one.
	if e.ID, err = t.TakeEvidenceID(t.seqNow()); err != nil {
		return err
	}
	t.Left -= 2 * (evidenceRowBytes + int64(len(e.Payload))) // never refused; leaves less space for mail
	if e.EventID == [16]byte{} {
		e.EventID = newEventID(e.At)
		return t.insertNewEvidence(e)
	}
	e.State, e.Attempts, e.ClaimedAt, e.DeliveredAt, e.Reason = store.EvidencePending, 0, time.Time{}, time.Time{}, ""
	return t.InsertEvidence(e)
}

// newEventID returns a version 7 UUID. It need not be unpredictable.
func newEventID(at time.Time) (id [16]byte) {
	binary.BigEndian.PutUint64(id[:], uint64(at.UnixMilli())<<16|0x7000|rand.Uint64N(1<<12))
	binary.BigEndian.PutUint64(id[8:], 1<<63|rand.Uint64N(1<<62))
	return id
}

func (t *Tx) insertNewEvidence(e store.Evidence) error {
	var fence any // NULL if it equals the aggregate
	if e.ResourceID != e.Aggregate {
		fence = e.ResourceID
	}
	if err := t.Conn.sendMaintained("INSERT INTO evidence_new VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?)",
		e.ID, e.EventID[:], e.Org[:], e.Aggregate, e.Type, fence, e.At, e.Digest, e.Payload); err != nil {
		return err
	}
	return t.counters.addTotal(evidenceTotalName(store.EvidencePending), 1)
}

// InsertEvidence adds an event to the outbox with the given ID and state.
func (t *Tx) InsertEvidence(e store.Evidence) error {
	if err := t.Conn.Run("INSERT INTO evidence_outbox ("+EvidenceColumns+") VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?)",
		e.ID, e.EventID[:], e.Org[:], e.Aggregate, e.AggregateSeq, e.Type, e.Class, e.Resource, e.ResourceID, e.ResourceVersion, e.At, e.Digest,
		e.State, e.Attempts, e.AvailableAt, e.ClaimedAt, e.DeliveredAt, e.Reason, e.Payload); err != nil {
		return err
	}
	return t.counters.addTotal(evidenceTotalName(e.State), 1)
}

// locateEvidence finds an event. Only its State is set, unless it is cached.
func (t *Tx) locateEvidence(id int64) (p locatedEvidence, err error) {
	if t.Conn.prefetched != nil {
		if p, ok := t.Conn.prefetched.evidence[id]; ok {
			return p, nil
		}
	}
	ok, err := t.Conn.One(func(r Row) { p.State = r.Text(0) }, "SELECT state FROM evidence_outbox WHERE id = ?", id)
	if ok || err != nil {
		return p, err
	}
	ok, err = t.Conn.Exists("SELECT 1 FROM evidence_new WHERE id = ?", id)
	return locatedEvidence{store.Evidence{State: store.EvidencePending}, true}, requireFound(ok, err)
}

func (t *Tx) MoveEvidence(e store.Evidence) error {
	was, err := t.locateEvidence(e.ID)
	if err != nil {
		return err
	}
	if was.isNew {
		if err := t.Conn.sendMaintained("INSERT INTO evidence_outbox ("+EvidenceColumns+") "+SelectNewEvidence+"WHERE id = ?", e.ID); err != nil {
			return err
		}
		if err := t.Conn.sendMaintained("DELETE FROM evidence_new WHERE id = ?", e.ID); err != nil {
			return err
		}
	}
	if p := t.Conn.prefetched; p != nil {
		delete(p.evidence, e.ID)
	}
	if err := t.Conn.sendMaintained("UPDATE evidence_outbox SET state = ?, attempts = ?, available_at = ?, claimed_at = ?, delivered_at = ?, reason = ? WHERE id = ?",
		e.State, e.Attempts, e.AvailableAt, e.ClaimedAt, e.DeliveredAt, e.Reason, e.ID); err != nil || was.State == e.State {
		return err
	}
	if err := t.counters.addTotal(evidenceTotalName(was.State), -1); err != nil {
		return err
	}
	return t.counters.addTotal(evidenceTotalName(e.State), 1)
}

func (t *Tx) DropEvidence(id int64) error {
	n, err := t.DropEvidenceWhere("id = ?", id)
	if err != nil || n > 0 {
		return err
	}
	if n, err = t.Conn.Exec("DELETE FROM evidence_new WHERE id = ?", id); err != nil || n == 0 {
		return requireFound(n > 0, err)
	}
	return t.counters.addTotal(evidenceTotalName(store.EvidencePending), -1)
}

func (t *Tx) PruneEvidence(delivered time.Time, limit int) (int64, error) {
	return t.DropEvidenceWhere(t.Conn.inSubquery("id", `SELECT id FROM evidence_outbox WHERE state = 'delivered' AND delivered_at < ? ORDER BY delivered_at, id LIMIT ?`), delivered, limit)
}

// DropEvidenceWhere deletes the events in the outbox that match a condition.
func (t *Tx) DropEvidenceWhere(where string, args ...any) (dropped int64, err error) {
	return t.deleteCounted("evidence_outbox", evidenceTotalName, where, args)
}
