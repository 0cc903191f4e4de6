package hostdb

import (
	"encoding/json"
	"slices"
)

// ClaimFilter selects the messages for Claimable.
type ClaimFilter struct {
	Mailbox string
	Thread  string // if not empty, only messages in it
	After   int64  // a position in the mailbox
	Client  string // include the replies that are leased to it

	// SkipAwaited leaves out each message that mayBeAwaited, for as long as a worker has an older message.
	SkipAwaited bool
}

// args returns the parameters of this file's queries.
func (f ClaimFilter) args(t *Tx, limit int) []any {
	return []any{f.Mailbox, t.Now, f.After, limit, f.Thread, f.Client, f.SkipAwaited}
}

// isLeased is Lease.Holds in SQL, for the mailbox ?1 and the time ?2. The lease must also match where.
func isLeased(msg, kind, where string) string {
	return "EXISTS (SELECT 1 FROM facts WHERE name = '" + mailPrefix + "' || " + msg + " || '" + kind + `' || ?1
		AND value ->> 'from' <= ?2 AND ?2 < value ->> 'until' AND ` + where + ")"
}

// isWorkedOn is true of a message that a worker has now.
func isWorkedOn(msg string) string { return isLeased(msg, leaseFact, "value ->> 'is_delay' IS NULL") }

// mayBeAwaited is true of a message m for which the work on another message may be waiting. That is a
// reply or notice that asks for nothing, or any reply to a question from the mailbox ?1.
const mayBeAwaited = "(m.kind IN ('reply', 'status', 'alert') AND NOT coalesce(json_extract(" + envelopeJSON + `, '$.needs_reply'), false)
	OR EXISTS (SELECT 1 FROM (SELECT id AS question FROM messages WHERE origin = '' AND sender GLOB ?1 || '@*' AND kind <> 'reply')
		WHERE question = ` + parentID + "))"

// isFree is true of a delivery d and its message m if no lease keeps it from the caller, and skipped is false.
func isFree(skipped string) string {
	forAnother := "(value ->> 'client' IS NULL OR (?5 = '' AND value ->> 'client' <> ?6))"
	// CASE fixes the order of the tests, because the later ones parse the envelope.
	return "CASE WHEN " + isLeased("d.msg", leaseFact, "true") + " THEN false" +
		" WHEN ?7 AND " + skipped + " THEN false" +
		" ELSE NOT " + isLeased(parentID, awaitedFact, forAnother) + " END"
}

// openAfter joins the deliveries d and the messages m that are open in the mailbox ?1, after the position ?3.
const openAfter = " ON d.msg = m.id WHERE d.mailbox = ?1 AND d.n > ?3 AND " + openForWorkers

// Claimable returns the IDs of a mailbox's oldest messages that match f and are not acked, withheld or leased.
func Claimable(t *Tx, f ClaimFilter, limit int) ([]string, error) {
	olderIsWorkedOn := "EXISTS (SELECT 1 FROM deliveries o WHERE o.mailbox = ?1 AND o.state <> 'acked' AND o.n < d.n AND " + isWorkedOn("o.msg") + ")"
	free := openAfter + " AND " + isFree(mayBeAwaited+" AND "+olderIsWorkedOn)
	query := "SELECT m.id FROM deliveries d CROSS JOIN messages m" + free + " ORDER BY d.n LIMIT ?4"
	if f.Thread != "" {
		query = "SELECT m.id FROM messages m CROSS JOIN deliveries d" + free + " AND " + threadID + " = ?5 ORDER BY m.n LIMIT ?4"
	}
	return t.Column[string](query, f.args(t, limit)...)
}

// Delayed describes a mailbox's open messages that wait for a retry, or for the end of another lease.
type Delayed struct {
	Count int64
	First string // the one whose delay ends first
	Until int64  // the end of that delay
}

// DelayedIn returns the zero value if no message in the mailbox waits for a retry.
func DelayedIn(t *Tx, mailbox string) (Delayed, error) {
	return summariseLeases(t, mailbox, "value ->> 'is_delay'")
}

// summariseLeases describes a mailbox's open messages whose leases match where. Its args start at ?3.
func summariseLeases(t *Tx, mailbox, where string, args ...any) (d Delayed, err error) {
	// SQLite takes d.msg from the row that has the minimum. CASE saves the second lookup for mail without a lease.
	_, err = t.Get("SELECT count(*), d.msg, min(value ->> 'until') FROM deliveries d CROSS JOIN facts f ON f.name = '"+mailPrefix+"' || d.msg || '"+leaseFact+`' || ?1
		WHERE d.mailbox = ?1 AND d.state <> 'acked' AND CASE WHEN `+isLeased("d.msg", leaseFact, where)+" THEN NOT "+isWithheld+" END GROUP BY d.mailbox",
		append([]any{mailbox, t.Now}, args...), &d.Count, &d.First, &d.Until)
	return d, err
}

// ClaimCursor lets a worker's repeated checks of one mailbox pass over the mail that they skip.
// It stores only what stays true unless host.db is restored. Use the zero value for the first check.
type ClaimCursor struct {
	closed   int64   // up to this position, every message is acked or withheld
	examined int64   // up to this position, tasks has every open message for which mayBeAwaited is false
	tasks    []int64 // positions, in order
}

// Rewind makes the next check notice messages that a restore of host.db has opened again.
func (c *ClaimCursor) Rewind() { c.closed = 0 }

// candidate is an open message that a check has read.
type candidate struct {
	position int64
	id       string
	free     bool
}

func (c *candidate) columns() []any { return []any{&c.position, &c.id, &c.free} }

// selectCandidates starts a query for candidates. The caller decides which messages are skipped.
var selectCandidates = "SELECT d.n, m.id, " + isFree("false") + " FROM deliveries d CROSS JOIN messages m" + openAfter

// First is Claimable for one message, with f.SkipAwaited and without a thread. It returns "" if there is none.
func (c *ClaimCursor) First(t *Tx, f ClaimFilter) (string, error) {
	last, err := LastPosition(t, f.Mailbox)
	if err != nil {
		return "", err
	}
	if last < max(c.closed, c.examined) { // after a restore or a prune
		*c = ClaimCursor{}
	}
	c.closed, err = t.Value[int64]("SELECT coalesce((SELECT n - 1 FROM deliveries d WHERE mailbox = ?1 AND n > ?2 AND "+openForWorkers+" ORDER BY n LIMIT 1), ?3)",
		f.Mailbox, c.closed, last)
	if err != nil {
		return "", err
	}
	f.After = c.closed
	var first candidate // nothing is skipped before the oldest message that a worker has
	found, err := t.Get(selectCandidates+" AND ("+isWorkedOn("d.msg")+" OR "+isFree("false")+") ORDER BY d.n LIMIT ?4", f.args(t, 1), first.columns()...)
	if err != nil || !found || first.free {
		return first.id, err
	}
	if id, err := c.firstKnownTask(t, f); err != nil || id != "" {
		return id, err
	}
	return c.firstNewTask(t, f, last)
}

// firstKnownTask returns the first of c.tasks that is free, and forgets those that are no longer open.
func (c *ClaimCursor) firstKnownTask(t *Tx, f ClaimFilter) (string, error) {
	if len(c.tasks) == 0 {
		return "", nil
	}
	positions, err := json.Marshal(c.tasks)
	if err != nil {
		return "", err
	}
	open, err := t.Collect((*candidate).columns, selectCandidates+" AND d.n IN (SELECT value FROM json_each(?8)) ORDER BY d.n", append(f.args(t, 0), string(positions))...)
	if err != nil {
		return "", err
	}
	c.tasks = c.tasks[:0]
	for _, task := range open {
		c.tasks = append(c.tasks, task.position)
	}
	if i := slices.IndexFunc(open, func(task candidate) bool { return task.free }); i >= 0 {
		return open[i].id, nil
	}
	return "", nil
}

// firstNewTask examines further messages, up to the first free task or else the position last.
func (c *ClaimCursor) firstNewTask(t *Tx, f ClaimFilter, last int64) (string, error) {
	for {
		f.After = max(c.closed, c.examined)
		var task candidate
		found, err := t.Get(selectCandidates+" AND NOT "+mayBeAwaited+" ORDER BY d.n LIMIT ?4", f.args(t, 1), task.columns()...)
		if err != nil {
			return "", err
		}
		if !found {
			c.examined = last
			return "", nil
		}
		c.examined, c.tasks = task.position, append(c.tasks, task.position)
		if task.free {
			return task.id, nil
		}
	}
}
