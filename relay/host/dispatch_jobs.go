package host

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
)

// startPass starts the relay's job if there are rows for it, if a command has changed what the
// relay must know, or if it is time to check the relay.
func (d *dispatcher) startPass(ctx context.Context) error {
	if d.cancelPass != nil {
		return nil
	}
	var b batch
	var inputs sessionInputs
	err := d.db.Read(ctx, func(t *hostdb.Tx) (err error) {
		if b, err = d.relayBatch(t); err != nil {
			return err
		}
		inputs, err = d.relay.loadInputs(t)
		return err
	})
	if err != nil {
		return err
	}
	// A pass changes the inputs too, so they alone must not start the next one.
	changed := false
	if d.woken {
		changed = inputs.supersedes(d.relay.inputs) || inputs.Groups != d.relay.inputs.Groups || d.relay.jobs.isAsked()
	}
	d.woken = false
	if b.isEmpty() && !changed && d.mustWait(time.Until(d.nextPass)) {
		return nil
	}
	d.relay.setInputs(inputs)
	if now := time.Now(); now.After(d.nextUpkeep) {
		d.upkeepSince, d.nextUpkeep = d.now().UnixMilli(), now.Add(tickInterval/2)
	}
	s := d.relay.sessions.current()
	polled := d.longPoll && s.usesLongPoll()
	if polled && b.isEmpty() && d.relay.isFresh(s) {
		d.nextPass = time.Now().Add(d.checkInterval)
		return nil
	}
	ctx, cancel := context.WithCancel(ctx)
	d.cancelPass = cancel
	d.startJob(ctx, b, func() (report Report, err error) {
		report.Relay, report.More, err = d.relay.runPass(ctx, b.rows, b.receipts, !polled)
		return report, err
	}, func(report Report) {
		d.nextPass = time.Now().Add(d.checkInterval)
		if wait := d.relay.backoff.untilReconnect(); wait > 0 && wait < d.checkInterval {
			d.nextPass = time.Now().Add(wait)
		}
		if ctx.Err() != nil || report.leavesWork() {
			d.nextPass = time.Now()
		}
		if report.Relay.State != "" {
			d.last, d.relayDown = report.Relay, d.relay.unreachable.Load()
		}
		if ctx.Err() == nil {
			d.keepFailed(b)
		}
		cancel()
		d.cancelPass = nil
	})
	return nil
}

// relayTakesRows reports whether rows may wait for the relay. While it is unreachable, they
// go straight to their peers' jobs, and passes only find out whether it is back.
func (d *dispatcher) relayTakesRows() bool {
	return d.lastURL != "" && !d.relayDown
}

// relayBatch returns the rows for the next pass, with an equal share for each peer.
func (d *dispatcher) relayBatch(t *hostdb.Tx) (b batch, err error) {
	if !d.relayTakesRows() || d.mustWait(max(d.relay.budget.UntilMail(time.Now()), d.relay.backoff.push.Remaining())) {
		return b, nil
	}
	peers, err := d.peersWithWork(t)
	if err != nil {
		return b, err
	}
	share := max(1, hostdb.MaxDue/max(1, len(peers)))
	for _, p := range peers {
		if b.space() <= 0 {
			b.full = true
			break
		}
		due, err := d.unclaimed(t, p, share, func(_ *attempt, forRelay bool) bool { return forRelay })
		if err != nil {
			return b, err
		}
		if due.rows, err = d.orderForRelay(t, due.rows, share); err != nil {
			return b, err
		}
		b = b.plus(due)
	}
	if len(b.rows) == 0 && d.receiptsMustWait(b, d.relay.budget) {
		return batch{}, nil
	}
	delete(d.receiptsSince, d.relay.budget)
	return b, nil
}

// keepFailed claims the rows that failed at the relay for their peers' jobs, which try the
// LAN and then schedule the retry.
func (d *dispatcher) keepFailed(b batch) {
	for _, r := range b.rows {
		if r.relayError != "" {
			d.claimed[r.key()], d.failed[r.hostID] = true, d.failed[r.hostID].plus(batch{rows: []outboxRow{r}})
		}
	}
	for _, r := range b.receipts {
		if r.relayError != "" {
			d.claimed[r.key()], d.failed[r.hostID] = true, d.failed[r.hostID].plus(batch{receipts: []pendingReceipt{r}})
		}
	}
}

// startPeers starts the jobs of the peers that are not in started, and adds them to it.
func (d *dispatcher) startPeers(ctx context.Context, started map[string]bool) error {
	return d.db.Read(ctx, func(t *hostdb.Tx) error {
		peers, err := d.peersWithWork(t)
		for _, p := range peers {
			if !started[p.HostID] {
				err = errors.Join(err, d.startPeer(ctx, t, p))
				started[p.HostID] = d.busy[p.HostID]
			}
		}
		return err
	})
}

// startPeer starts a peer's job if it has work and there is space. Peers that are known to
// be down get only half of the space.
func (d *dispatcher) startPeer(ctx context.Context, t *hostdb.Tx, p *hostdb.Peer) error {
	limit := maxLANCalls
	if p.LANFailures > 0 {
		limit /= 2
	}
	if d.busy[p.HostID] || len(d.busy) >= limit {
		return nil
	}
	announce, err := hostdb.IsRotationDue(t, p.HostID)
	if err != nil {
		return err
	}
	announce = announce && !d.lan.off.Load()
	b := d.failed[p.HostID]
	onlyRelay := d.relayTakesRows() && !d.lan.canReach(p)
	budget := d.lan.budgetFor(p.HostID)
	if !onlyRelay && !d.mustWait(budget.UntilMail(time.Now())) {
		due, err := d.unclaimed(t, p, b.space(), func(a *attempt, forRelay bool) bool {
			if forRelay && d.relayDown {
				a.setRelayError(hostdb.FaultSession, d.last.Detail)
			}
			return !forRelay || !d.relayTakesRows()
		})
		if err != nil {
			return err
		}
		if d.receiptsMustWait(due, budget) { // on the LAN they need a request of their own
			due.receipts = nil
		}
		b = b.plus(due)
	}
	if b.isEmpty() && !announce {
		return nil
	}
	delete(d.failed, p.HostID)
	d.busy[p.HostID] = true
	d.startJob(ctx, b, func() (Report, error) { return d.lan.sendTo(ctx, p.HostID, b, announce) }, func(Report) {
		delete(d.busy, p.HostID)
		for _, a := range b.all {
			d.retryAfterFix = d.retryAfterFix || a.fault == hostdb.FaultSession
		}
	})
	return nil
}

// startUpkeep starts the job that follows a pass: it retries quarantined items and enforces
// deadlines. It never runs beside a pass, which could be pushing the mail that it gives up on.
func (d *dispatcher) startUpkeep(ctx context.Context) {
	started := d.upkeepSince
	if d.cancelPass != nil || started == 0 {
		return
	}
	d.upkeepSince, d.cancelPass = 0, func() {}
	d.startJob(ctx, batch{}, func() (report Report, err error) {
		report.Retried, err = d.retryQuarantine(ctx)
		if d.relay.sessions.current() == nil { // no more notices are coming for now
			err = errors.Join(err, d.reportDiscards(ctx))
		}
		err = errors.Join(err, d.catchUpOnRemovals(ctx), d.forgetWithdrawn(ctx), d.endJobs(ctx))
		err = errors.Join(err, d.reportLinkEvents(ctx), d.reportRevocations(ctx), d.enforceDeadlines(ctx, started, &report))
		return report, err
	}, func(report Report) {
		d.cancelPass = nil
		if report.More { // the next portion of a resend follows this one's pass
			d.nextUpkeep = time.Time{}
		}
		if !d.daemon || report != (Report{}) {
			return
		}
		if queued, err := d.db.ReadValue(ctx, hostdb.AnyQueued); !d.logFailure(ctx, err) && !queued {
			d.idleUntil = time.Now().Add(hostdb.SessionCheckInterval)
		}
	})
}

// peersWithWork returns the peers that have mail, receipts or rotations due. The order differs
// in each call, so that no peer is always the one that a limit leaves out.
func (d *dispatcher) peersWithWork(t *hostdb.Tx) (peers []*hostdb.Peer, err error) {
	mail, errMail := hostdb.MailQueue.DueHosts(t)
	receipts, errReceipts := hostdb.ReceiptQueue.DueHosts(t)
	rotations, errRotations := d.lan.dueRotations(t)
	hostIDs := slices.Concat(mail, receipts, rotations, slices.Collect(maps.Keys(d.failed)))
	slices.Sort(hostIDs)
	for _, hostID := range slices.Compact(hostIDs) {
		p, err := hostdb.FindPeer(t, hostID)
		if err != nil {
			return nil, err
		}
		if p != nil {
			peers = append(peers, p)
		} else {
			d.release(d.failed[hostID])
			delete(d.failed, hostID)
		}
	}
	rand.New(rand.NewPCG(d.shuffles.Add(1), 0)).Shuffle(len(peers), func(i, j int) { peers[i], peers[j] = peers[j], peers[i] })
	return peers, cmp.Or(errMail, errReceipts, errRotations)
}

// unclaimed returns up to limit of a peer's due messages, and as many receipts, that no job
// has claimed and that want accepts. It looks no further than the first hostdb.MaxDue rows
// of each queue, which bounds both its cost and the rows claimed for a peer.
func (d *dispatcher) unclaimed(t *hostdb.Tx, p *hostdb.Peer, limit int, want func(a *attempt, forRelay bool) bool) (b batch, err error) {
	off := d.lan.off.Load()
	mailErr := hostdb.MailQueue.EachDueFor(t, p.HostID, func() bool { return len(b.rows) < limit }, func(scan func(...any) error) error {
		r, err := scanMail(p.HostID, scan)
		if !d.claimed[r.key()] && want(&r.attempt, r.prefersRelay(p, off)) {
			b.rows = append(b.rows, r)
		}
		return err
	})
	receiptsErr := hostdb.ReceiptQueue.EachDueFor(t, p.HostID, func() bool { return len(b.receipts) < limit }, func(scan func(...any) error) error {
		r, err := scanReceipt(p.HostID, scan)
		if !d.claimed[r.key()] && want(&r.attempt, r.prefersRelay(p, off)) {
			b.receipts = append(b.receipts, r)
		}
		return err
	})
	b.full = max(len(b.rows), len(b.receipts)) >= limit
	return b, cmp.Or(mailErr, receiptsErr)
}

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
