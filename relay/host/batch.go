package host

import "github.com/agentmbx/agentmbx/relay/host/internal/hostdb"

// batch holds due rows of both queues.
type batch struct {
	rows     []outboxRow
	receipts []pendingReceipt
	full     bool // a limit was reached, so more rows may be due
}

// rowKey identifies a row of either queue. A message has no recipient or seq.
type rowKey struct {
	hostID, msg, recipient string
	seq                    int64
}

func (r outboxRow) key() rowKey      { return rowKey{hostID: r.hostID, msg: r.msg} }
func (r pendingReceipt) key() rowKey { return rowKey{r.hostID, r.Msg, r.Recipient, r.Seq} }

func (b batch) isEmpty() bool { return len(b.rows)+len(b.receipts) == 0 }

func (b batch) plus(n batch) batch {
	return batch{append(b.rows, n.rows...), append(b.receipts, n.receipts...), b.full || n.full}
}

// space returns how many more rows of each queue fit in one job.
func (b batch) space() int { return hostdb.MaxDue - max(len(b.rows), len(b.receipts)) }

// hasRetries reports whether any row has failed before.
func (b batch) hasRetries() bool {
	for _, a := range b.all {
		if a.attempts > 0 {
			return true
		}
	}
	return false
}

// leavesRows reports whether rows may still be due after the batch's job.
func (b batch) leavesRows() bool {
	for _, a := range b.all {
		if a.untried {
			return true
		}
	}
	return b.full
}

// all iterates over the messages and then the receipts.
func (b batch) all(yield func(rowKey, attempt) bool) {
	for _, r := range b.rows {
		if !yield(r.key(), r.attempt) {
			return
		}
	}
	for _, o := range b.receipts {
		if !yield(o.key(), o.attempt) {
			return
		}
	}
}

// prefersRelay reports whether a row goes to the relay before it tries the LAN. It does
// if a relay accepted it before, if it is a receipt for relayed mail, if it is about to expire,
// or if the LAN has failed or is off.
func (a attempt) prefersRelay(p *hostdb.Peer, lanOff bool) bool {
	return a.skipLAN || a.lastHour || a.attempts >= hostdb.RelayAfterAttempts || p.LANDown() || lanOff
}
