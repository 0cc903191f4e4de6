package hostdb

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strings"

	"github.com/agentmbx/agentmbx/relay/internal/sqlitefile"
)

// SQL conditions on a message m, each of which is a reason to keep it.
const (
	inTransit = `(EXISTS (SELECT 1 FROM outbox o WHERE o.msg = m.id)
		OR EXISTS (SELECT 1 FROM relay_sent s WHERE s.msg = m.id AND s.state IN ('relay-accepted', 'repush')))`

	openHere = "EXISTS (SELECT 1 FROM deliveries d WHERE d.msg = m.id AND d.state <> 'acked')"

	// openAtRecipient is true of a task that a peer has, and that it has not acked.
	openAtRecipient = "(EXISTS (SELECT 1 FROM routes r JOIN peers USING (fold) WHERE r.msg = m.id AND (" + awaitsAck + " OR " + awaitsReceipt + ")) AND " + isTask + ")"
	awaitsReceipt   = "(r.state = 'handed-over' AND r.resend_at > 0 AND r.error = '')"

	// isTask is host.Message.IsTask.
	isTask = "(m.kind NOT IN ('reply', 'status', 'alert', 'message') OR json_extract(" + envelopeJSON + ", '$.needs_reply') IS TRUE" +
		" OR m.kind = 'message' AND " + parentID + " IS NULL)"

	// hasOpenAlert is true of mail that has failed, while the alert about that is not acked.
	hasOpenAlert = "EXISTS (SELECT 1 FROM routes r WHERE r.msg = m.id AND " + hasFailed +
		" AND (m.id IN (" + alertedMessages + ") OR lower(m.sender || ' ' || " + summaryOfRoute + ") IN (" + openSummaries + ")))"
	hasFailed = "(r.state <> 'confirmed' OR r.error <> '' OR r.unknown <> '')"
)

// Only its text links an alert to its mail, so these parts of that text are a stored format. The body of an
// alert about one message starts with "Message" and the ID. A summary has no thread, goes to the sender
// of its mail, and has a subject that starts with summaryOfRoute and a colon.
const (
	openAlerts = "FROM deliveries d CROSS JOIN messages a ON a.id = d.msg WHERE d.state <> 'acked' AND a.origin = '' AND a.kind = 'alert'"
	alertBody  = "json_extract(" + envelopeJSON + ", '$.body')"

	alertedMessages = "SELECT substr(" + alertBody + ", length('Message ') + 1, 26) " + openAlerts + " AND " + alertBody + " GLOB 'Message *'"
	openSummaries   = "SELECT lower(json_extract(" + envelopeJSON + ", '$.to[0]') || ' ' || substr(a.subject, 1, instr(a.subject, ':') - 1)) " +
		openAlerts + " AND " + threadID + " = a.id"

	summaryOfRoute = "CASE " + Stopped + ` WHEN 'discarded' THEN 'Undelivered' WHEN '' THEN CASE r.state
		WHEN 'undelivered' THEN 'Undelivered to ' WHEN 'unconfirmed' THEN 'Undelivered/unconfirmed to ' WHEN 'confirmed' THEN 'Not acked by ' END || r.fold END`
)

// PrunePlan lists the messages to remove, and counts the others by the first reason to keep them.
type PrunePlan struct {
	Remove                           []int64 // positions, oldest first
	Waiting, Open, Failed, OpenTasks int64
}

// PlanPrune examines the messages from before the time cut. With unfinished, it keeps none as
// Failed or among OpenTasks.
func PlanPrune(t *Tx, cut int64, unfinished bool) (plan PrunePlan, err error) {
	kept := map[string]*int64{"waiting": &plan.Waiting, "open": &plan.Open, "failed": &plan.Failed, "task": &plan.OpenTasks}
	err = t.Each("SELECT m.n, CASE WHEN "+inTransit+" THEN 'waiting' WHEN "+openHere+" THEN 'open' WHEN ?2 THEN ''"+
		" WHEN "+hasOpenAlert+" THEN 'failed' WHEN "+openAtRecipient+" THEN 'task' ELSE '' END FROM messages m WHERE m.at < ?1 ORDER BY m.at, m.n",
		[]any{cut, unfinished}, func(scan func(...any) error) error {
			var position int64
			var reason string
			if err := scan(&position, &reason); err != nil {
				return err
			}
			if reason == "" {
				plan.Remove = append(plan.Remove, position)
			} else {
				*kept[reason]++
			}
			return nil
		})
	return plan, err
}

// Prune removes the messages at the positions of a PrunePlan, and keeps their IDs. It skips any that has
// been queued again since. After an error, removed counts those that are gone.
func (d *DB) Prune(ctx context.Context, positions []int64) (removed int64, err error) {
	err = d.inBatches(ctx, 500, func(limit int) (more bool, err error) {
		batch := positions[:min(limit, len(positions))]
		var n int64
		err = d.writeInReserve(ctx, func(t *Tx) (err error) {
			n, err = pruneBatch(t, batch)
			return err
		})
		if err != nil {
			return false, err
		}
		removed, positions = removed+n, positions[len(batch):]
		return len(positions) > 0, nil
	})
	return removed, err
}

func pruneBatch(t *Tx, positions []int64) (removed int64, err error) {
	for _, position := range positions {
		var id, origin string
		found, err := t.Get("SELECT m.id, m.origin FROM messages m WHERE m.n = ? AND NOT "+inTransit, []any{position}, &id, &origin)
		if err != nil {
			return 0, err
		}
		if !found {
			continue
		}
		if err := pruneMessage(t, id, origin); err != nil {
			return 0, err
		}
		removed++
	}
	return removed, nil
}

// writeInReserve is Write, but does not make a new reserve from the space that was released for it.
func (d *DB) writeInReserve(ctx context.Context, fn func(t *Tx) error) error {
	return d.write(ctx, func() {}, fn)
}

// inBatches calls step until it has no more to do. It checkpoints the WAL before each call, so that
// all can use the same space, and halves size whenever a step does not fit on the disk.
func (d *DB) inBatches(ctx context.Context, size int, step func(size int) (more bool, err error)) error {
	mode := "PASSIVE"
	for {
		// If the checkpoint does not fit, the step may still fit in the WAL.
		if err := d.runScript(ctx, "PRAGMA wal_checkpoint("+mode+")"); err != nil && !sqlitefile.IsFull(err) {
			return err
		}
		more, err := step(size)
		if sqlitefile.IsFull(err) && size > 1 {
			size, mode = size/2, "RESTART" // waits for readers, which keep the WAL from being reused
			// Another process may have made a new reserve.
			if _, errRelease := ReleaseReserve(d.home); errRelease != nil {
				return errors.Join(err, errRelease)
			}
		} else if err != nil || !more {
			return err
		}
	}
}

// runScript runs statements that cannot be in a transaction.
func (d *DB) runScript(ctx context.Context, script string) error {
	d.writing.Lock()
	defer d.writing.Unlock()
	if err := errors.Join(d.File.Guard.Err(), d.CheckFiles()); err != nil {
		return err
	}
	err := d.openWriter()
	if err == nil {
		_, err = d.writer.raw.ExecContext(ctx, script)
	}
	return d.translateError(d.File.Guard.Explain(err))
}

// pruneMessage deletes a message. It keeps the ID for ever, because a peer that is restored from a
// backup of any age may send the message again.
func pruneMessage(t *Tx, id, origin string) error {
	wireID, _, _ := strings.Cut(id, "@") // see LocalMessageID
	err := t.Exec("INSERT OR REPLACE INTO pruned_ids (id, origin, at, mailboxes) SELECT ?, ?, ?, group_concat(mailbox, ' ') FROM deliveries WHERE msg = ?",
		wireID, origin, t.Now, id)
	if err != nil {
		return err
	}
	return t.execAll([]string{deleteMailFacts, "DELETE FROM relay_sent WHERE msg = ?", "DELETE FROM wires WHERE msg = ?", "DELETE FROM messages WHERE id = ?"}, id)
}

// Shrink returns free pages to the file system. It works in short steps, so that a running daemon can
// write in between. A file from before version 0.12.0 must first be rewritten, to switch on incremental
// vacuum. If the disk has no space for that, Shrink returns false, and new mail reuses the pages.
func (d *DB) Shrink(ctx context.Context) (shrunk bool, err error) {
	var free, mode int
	last := math.MaxInt
	err = d.inBatches(ctx, 2048, func(pages int) (more bool, err error) {
		err = d.writeInReserve(ctx, func(t *Tx) error {
			_, err := t.Get("SELECT * FROM pragma_freelist_count, pragma_auto_vacuum", nil, &free, &mode)
			if err != nil || mode == 0 {
				return err
			}
			return t.Each(fmt.Sprintf("PRAGMA incremental_vacuum(%d)", pages), nil, func(func(...any) error) error { return nil })
		})
		if err != nil {
			return false, err
		}
		more = mode != 0 && free > 0 && free < last
		last = free
		return more, nil
	})
	if err != nil {
		return false, err
	}
	shrunk = true
	if free > 0 && mode == 0 {
		err = d.runScript(ctx, "PRAGMA auto_vacuum = incremental; PRAGMA temp_store = file; VACUUM")
		if sqlitefile.IsFull(err) {
			shrunk, err = false, nil
		}
	}
	return shrunk, errors.Join(err, d.runScript(context.WithoutCancel(ctx), "PRAGMA temp_store = memory; PRAGMA wal_checkpoint(TRUNCATE)"))
}

// PrunedMailboxes returns the mailboxes that had a pruned message. They are not known if it was
// pruned under schema 2.
func PrunedMailboxes(t *Tx, id, origin string) (mailboxes []string, known bool, err error) {
	names, err := t.Value[*string]("SELECT mailboxes FROM pruned_ids WHERE id = ? AND origin = ?", id, origin)
	if err != nil || names == nil {
		return nil, false, err
	}
	return strings.Fields(*names), true, nil
}

// WasSentAndPruned reports whether this host sent a message and has pruned it.
func WasSentAndPruned(t *Tx, msg string) (bool, error) {
	return t.Exists("SELECT 1 FROM pruned_ids WHERE id = ? AND origin = ''", msg)
}

// RememberID stores only the ID of a message that no mailbox received.
func RememberID(t *Tx, id, origin string) error {
	return t.Exec("INSERT INTO pruned_ids (id, origin, at, mailboxes) VALUES (?, ?, ?, '')", id, origin, t.Now)
}
