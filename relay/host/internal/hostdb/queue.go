package hostdb

import (
	"errors"
	"fmt"
)

// MaxDue is the most rows that one tick takes from a queue.
const MaxDue = 200

// Queue describes a table of rows to send to peers. Each row is due at its next_at.
type Queue struct {
	Table    string
	columns  string   // what the row queries select
	expiring string   // SQL condition for the rows that expire after OutboxLife
	nextHost string   // query for the next host ID after a given one
	hasDue   string   // query for whether a host has a due row
	rows     []string // queries for a host's due rows, most urgent first
}

// A row is due once next_at has passed. It is also due if next_at is further away than
// MaxBackoff, because it was then written while the clock was ahead.
var (
	dueCondition = "fold = ?1 AND next_at <= ?2"
	tooFarAhead  = fmt.Sprintf("fold = ?1 AND next_at > ?2 + %d", MaxBackoff.Milliseconds())
)

// The queues of outgoing mail and receipts.
var (
	MailQueue = newQueue("outbox", `msg, state = 'repush', fault, coalesce(
		(SELECT length(wire) FROM wires w WHERE w.msg = outbox.msg AND w.fold = outbox.fold),
		(SELECT length(envelope) FROM messages WHERE id = msg))`, "state = 'queued'")
	ReceiptQueue = newQueue("receipts_out", "msg, recipient, seq, wire, relay", "true")
	Queues       = []Queue{MailQueue, ReceiptQueue}
)

// newQueue returns the Queue for a table. Its row queries select columns, then the attempt
// count, whether the row is in its last hour, and whether it is not due yet.
func newQueue(table, columns, expiring string) Queue {
	columns += fmt.Sprintf(", attempts, queued_at <= ?2 - %d, next_at BETWEEN ?2 + 1 AND ?2 + %d", LastHourAge.Milliseconds(), MaxBackoff.Milliseconds())
	rows := func(when string) string {
		return "SELECT " + columns + " FROM " + table + " WHERE " + when + " ORDER BY next_at, msg LIMIT ?3"
	}
	return Queue{
		Table:    table,
		columns:  columns,
		expiring: expiring,
		nextHost: "SELECT min(fold) FROM " + table + " WHERE fold > ?",
		hasDue:   "SELECT 1 FROM " + table + " WHERE " + dueCondition + " UNION ALL SELECT 1 FROM " + table + " WHERE " + tooFarAhead + " LIMIT 1",
		rows:     []string{rows(dueCondition), rows(tooFarAhead)},
	}
}

var errEnough = errors.New("no more rows are needed")

// EachDueFor calls take for a host's first MaxDue due rows, for as long as more returns true.
// A paused host has none.
func (q Queue) EachDueFor(t *Tx, hostID string, more func() bool, take func(scan func(...any) error) error) error {
	if paused, err := IsPaused(t, hostID); err != nil || paused {
		return err
	}
	for _, rows := range q.rows {
		if err := eachWhile(t, rows, []any{hostID, t.Now, MaxDue}, more, take); err != nil {
			return err
		}
	}
	return nil
}

func eachWhile(t *Tx, query string, args []any, more func() bool, take func(scan func(...any) error) error) error {
	err := t.Each(query, args, func(scan func(...any) error) error {
		if !more() {
			return errEnough
		}
		return take(scan)
	})
	if errors.Is(err, errEnough) {
		return nil
	}
	return err
}

// DueHosts returns the IDs of the hosts that have due rows and are not paused. It skips from host
// to host in the index, so its cost depends on the number of hosts and not of rows.
func (q Queue) DueHosts(t *Tx) (hostIDs []string, err error) {
	for last := ""; ; {
		var next *string
		if _, err := t.Get(q.nextHost, []any{last}, &next); err != nil || next == nil {
			return hostIDs, err
		}
		last = *next
		found, err := t.Value[bool](q.hasDue, last, t.Now)
		if err != nil {
			return nil, err
		}
		if !found {
			continue
		}
		if paused, err := IsPaused(t, last); err != nil {
			return nil, err
		} else if !paused {
			hostIDs = append(hostIDs, last)
		}
	}
}

// AnyQueued reports whether either queue has a row for a host that is not paused, due or not.
func AnyQueued(t *Tx) (bool, error) {
	return t.Exists("SELECT 1 FROM outbox WHERE " + notPaused + " UNION ALL SELECT 1 FROM receipts_out WHERE " + notPaused)
}
