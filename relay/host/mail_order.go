package host

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Mail from one host to another arrives in the order in which it was sent; docs/reference/delivery.md
// lists the exceptions. IDs ascend. The LAN takes a message together with the earlier ones in the
// outbox, except those that the relay has accepted. The relay takes only rows that are due, so a
// message waits for the backoff of an earlier one. The receiver drops any duplicates, and
// releases quarantined mail before it stores newer mail.

// newMessageID returns an ID that sorts after all mail on its way to peers, even if that was
// sent in the same millisecond or the clock has been set back.
func newMessageID(t *hostdb.Tx, peers []*hostdb.Peer) (string, error) {
	at := t.Now
	for _, p := range peers {
		last, err := hostdb.LastOnItsWay(t, p.HostID)
		if err != nil {
			return "", err
		}
		if wire.ValidID(last) {
			id, err := ulid.Parse(last)
			if err != nil {
				return "", fmt.Errorf("%w: message ID %s: %w", ErrDamagedDB, last, err)
			}
			at = max(at, int64(id.Time())+1)
		}
	}
	return wire.NewID(time.UnixMilli(at)), nil
}

// inSendOrder sorts one peer's rows by ID. Of two rows for one message, it keeps the first.
func inSendOrder(rows []outboxRow) []outboxRow {
	slices.SortStableFunc(rows, func(a, b outboxRow) int { return strings.Compare(a.msg, b.msg) })
	return slices.CompactFunc(rows, func(a, b outboxRow) bool { return a.msg == b.msg })
}

// orderForRelay returns a peer's due rows in order, with the other due rows that must go before
// them, and marks those that have to wait. It returns nothing while another job has such a row.
func (d *dispatcher) orderForRelay(t *hostdb.Tx, due []outboxRow, limit int) ([]outboxRow, error) {
	if len(due) == 0 {
		return nil, nil
	}
	due = inSendOrder(due)
	last := due[len(due)-1]
	line, next, err := dueInLine(t, last, limit)
	if err != nil {
		return nil, err
	}
	large, overQuota, err := dueOverQuota(t, last, limit)
	rows := inSendOrder(slices.Concat(due, line, large))
	if err != nil || slices.ContainsFunc(rows, func(r outboxRow) bool { return d.claimed[r.key()] }) {
		return nil, err
	}
	for i := range rows {
		r := &rows[i]
		r.overQuota = overQuota
		r.behind = next != nil && r.msg >= next.msg
		if r.behind && next.early {
			r.waitFor(next.asBlocker())
		}
	}
	return rows, nil
}

// dueInLine returns up to limit due rows from the start of the line that ends with last. next is
// the first row that it leaves out, if any.
func dueInLine(t *hostdb.Tx, last outboxRow, limit int) (due []outboxRow, next *outboxRow, err error) {
	err = hostdb.EachInLine(t, last.hostID, last.msg, func() bool { return next == nil }, func(scan func(...any) error) error {
		r, err := scanMail(last.hostID, scan)
		if r.early || len(due) == limit {
			next = &r
		} else {
			due = append(due, r)
		}
		return err
	})
	return due, next, err
}

// dueOverQuota divides the rows up to last that did not fit a quota into at most limit due rows, and the rest.
func dueOverQuota(t *hostdb.Tx, last outboxRow, limit int) (due []outboxRow, rest []blocker, err error) {
	err = hostdb.EachOverQuota(t, last.hostID, last.msg, func(scan func(...any) error) error {
		r, err := scanMail(last.hostID, scan)
		if r.early || len(due) == limit {
			rest = append(rest, r.asBlocker())
		} else {
			due = append(due, r)
		}
		return err
	})
	return due, rest, err
}

// blocker is a failed message for which later mail to the same peer waits.
type blocker struct {
	msg    string
	size   int64 // when sealed
	fault  hostdb.Fault
	reason string
}

// asBlocker describes a row that failed in an earlier pass.
func (r *outboxRow) asBlocker() blocker {
	return blocker{r.msg, r.size, r.lastFault, "waiting for an earlier message"}
}

// waitFor keeps r from being pushed. Unless the LAN delivers it, it is retried together with b.
func (r *outboxRow) waitFor(b blocker) {
	r.waitsFor = b.msg
	r.setRelayError(b.fault, b.reason)
}

// blockedPeers maps a peer's ID to its messages that have failed in this pass.
type blockedPeers map[string][]blocker

// record notes the failure of r, if it has one that delays any later mail.
func (b blockedPeers) record(r *outboxRow) {
	if r.fault.DelaysLaterMail() || r.fault == hostdb.FaultQuotaSize {
		b[r.hostID] = append(b[r.hostID], blocker{r.msg, r.size, r.fault, r.relayError})
	}
}

// applyTo makes r wait if its peer's earlier mail has a failure that applies to mail of any size.
func (b blockedPeers) applyTo(r *outboxRow) {
	for _, earlier := range b[r.hostID] {
		if r.relayError == "" && earlier.msg < r.msg && earlier.fault.DelaysLaterMail() {
			r.waitFor(earlier)
		}
	}
}

// applyToSealed makes r wait if it is at least as large as an earlier message that did not fit a quota.
func (b blockedPeers) applyToSealed(r *outboxRow) {
	for _, earlier := range slices.Concat(r.overQuota, b[r.hostID]) {
		if r.relayError == "" && earlier.msg < r.msg && earlier.size <= r.size {
			r.waitFor(earlier)
		}
	}
}

// settleBehind runs after a pass. A row that waited behind other mail fails if that did, and
// otherwise stays due.
func settleBehind(rows []outboxRow) {
	blocked := blockedPeers{}
	for i := range rows {
		r := &rows[i]
		if r.behind {
			blocked.applyTo(r)
			r.untried = r.relayError == ""
		}
		blocked.record(r)
	}
}

// orderForLAN returns the next messages to send to a peer after the ID after: those of due,
// which is in order, and the earlier ones in the outbox that may use the LAN.
func (lt *lanTransport) orderForLAN(t *hostdb.Tx, due []outboxRow, after string) ([]outboxRow, error) {
	last := due[len(due)-1]
	earlier, err := hostdb.QueuedBetween(t, last.hostID, after, last.msg, lt.takesRelayedMail())
	rows := slices.Clone(due)
	for _, msg := range earlier {
		rows = append(rows, outboxRow{msg: msg, hostID: last.hostID, attempt: attempt{early: true}})
	}
	rows = inSendOrder(rows)
	return rows[:min(len(rows), hostdb.MaxDue)], err
}
