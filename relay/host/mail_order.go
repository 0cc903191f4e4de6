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

// Mail from one host to another arrives in the order in which it was sent; docs/hosts/delivery.md
// lists the exceptions. IDs ascend, and a transport that takes a message first takes the
// earlier ones that the peer may lack, whether or not they are due. The receiver drops any
// duplicates, and releases quarantined mail before it stores newer mail.

// newMessageID returns an ID that sorts after all mail on its way to peers, even if that was
// sent in the same millisecond or the clock has been set back.
func newMessageID(t *tx, peers []*hostdb.Peer) (string, error) {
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

// orderForRelay returns a peer's due rows in order, with up to limit rows that must go before
// them. It stops adding at a row that is not due, because that has failed before and one
// message is enough to test the way. It returns nothing while another job has such a row.
func (d *dispatcher) orderForRelay(t *tx, due []outboxRow, limit int) ([]outboxRow, error) {
	if len(due) == 0 {
		return nil, nil
	}
	due = inSendOrder(due)
	last := due[len(due)-1]
	var line []outboxRow
	stopped := false
	err := hostdb.EachInLine(t, last.hostID, last.msg, func() bool { return !stopped }, func(scan func(...any) error) error {
		r, err := scanMail(last.hostID, scan)
		line = append(line, r)
		stopped = r.early || len(line) == limit
		return err
	})
	if err != nil || slices.ContainsFunc(line, func(r outboxRow) bool { return d.claimed[r.key()] }) {
		return nil, err
	}
	for i := range due {
		due[i].behind = stopped && due[i].msg > line[len(line)-1].msg
	}
	return inSendOrder(append(due, line...)), nil
}

// blockedPeers maps a peer's ID to the failure for which the rest of its mail waits.
type blockedPeers map[string]attempt

// record notes the failure of r, if it has one that delays later mail.
func (b blockedPeers) record(r *outboxRow) {
	if r.fault.DelaysLaterMail() {
		b[r.hostID] = r.attempt
	}
}

// applyTo gives r the failure of its peer's earlier mail, if there is one.
func (b blockedPeers) applyTo(r *outboxRow) {
	if earlier, blocked := b[r.hostID]; blocked && r.relayError == "" {
		r.setRelayError(earlier.fault, earlier.relayError)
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
// which is in order, and the earlier ones that are queued here or unconfirmed at the relay.
func orderForLAN(t *tx, due []outboxRow, after string) ([]outboxRow, error) {
	last := due[len(due)-1]
	earlier, err := hostdb.MailOnItsWay(t, last.hostID, after, last.msg)
	rows := slices.Clone(due)
	for _, msg := range earlier {
		rows = append(rows, outboxRow{msg: msg, hostID: last.hostID, attempt: attempt{early: true}})
	}
	rows = inSendOrder(rows)
	return rows[:min(len(rows), hostdb.MaxDue)], err
}
