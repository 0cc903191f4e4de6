package hostdb

import "fmt"

// MaxDue is how many rows of a queue one tick takes.
const MaxDue = 200

// Queue is a table of rows that wait for a host, each until its next_at.
type Queue struct {
	Table    string
	expiring string   // condition for the rows that end after OutboxLife
	nextHost string   // the first host after one
	hasDue   string   // whether a host has a row that is due
	rows     []string // a host's rows that are due, most urgent first
}

// A row is due when its time has come, and when it waits for longer than any
// backoff: a clock that was ahead has put it there.
var (
	timeHasCome = "fold = ?1 AND next_at <= ?2"
	tooFarAhead = fmt.Sprintf("fold = ?1 AND next_at > ?2 + %d", MaxBackoff.Milliseconds())
)

// The queues of outgoing mail and receipts.
var (
	MailQueue = newQueue("outbox", `msg, state = 'repush', fault = 'push', coalesce(
		(SELECT length(wire) FROM wires w WHERE w.msg = outbox.msg AND w.fold = outbox.fold),
		(SELECT length(envelope) FROM messages WHERE id = msg))`, "state = 'queued'")
	ReceiptQueue = newQueue("receipts_out", "msg, recipient, seq, wire, relay", "true")
	Queues       = []Queue{MailQueue, ReceiptQueue}
)

// newQueue describes a table. Its rows queries return columns, then those of an attempt.
func newQueue(table, columns, expiring string) Queue {
	columns += fmt.Sprintf(", attempts, queued_at <= ?2 - %d", LastHourAge.Milliseconds())
	rows := func(when string) string {
		return "SELECT " + columns + " FROM " + table + " WHERE " + when + " ORDER BY next_at, msg LIMIT ?3"
	}
	return Queue{
		Table:    table,
		expiring: expiring,
		nextHost: "SELECT min(fold) FROM " + table + " WHERE fold > ?",
		hasDue:   "SELECT 1 FROM " + table + " WHERE " + timeHasCome + " UNION ALL SELECT 1 FROM " + table + " WHERE " + tooFarAhead + " LIMIT 1",
		rows:     []string{rows(timeHasCome), rows(tooFarAhead)},
	}
}

// EachDue gives take the rows that are due, at most MaxDue in all, shared out evenly
// over the hosts that have any: one host's backlog keeps nobody else's waiting.
// It reports whether there are more.
func (q Queue) EachDue(t *Tx, take func(hostID string, scan func(...any) error) error) (more bool, err error) {
	hostIDs, err := q.DueHosts(t)
	if err != nil || len(hostIDs) == 0 {
		return false, err
	}
	share, total := max(1, MaxDue/len(hostIDs)), 0
	for _, hostID := range hostIDs {
		n := 0
		for _, rows := range q.rows {
			err := t.Each(rows, []any{hostID, t.Now, share + 1 - n}, func(scan func(...any) error) error {
				n++
				if n > share || total == MaxDue {
					more = true
					return nil
				}
				total++
				return take(hostID, scan)
			})
			if err != nil {
				return false, err
			}
		}
	}
	return more, nil
}

// DueHosts are those that have due rows. It steps from host to host in the index:
// what it costs grows with the hosts, not with the rows.
func (q Queue) DueHosts(t *Tx) (hostIDs []string, err error) {
	for last := ""; ; {
		var next *string
		if _, err := t.Get(q.nextHost, []any{last}, &next); err != nil || next == nil {
			return hostIDs, err
		}
		last = *next
		found, err := Value[bool](t, q.hasDue, last, t.Now)
		if err != nil {
			return nil, err
		}
		if found {
			hostIDs = append(hostIDs, last)
		}
	}
}
