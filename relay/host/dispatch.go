package host

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/agentmbx/agentmbx/relay/backoff"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
)

// dispatcher sends a daemon's mail. It runs at most one job for the relay and one for each
// peer, and never waits for any of them. A row is claimed by one job at a time. Only the
// goroutine that calls dispatch uses the fields.
type dispatcher struct {
	*Host
	jobs     sync.WaitGroup
	finished chan func() // applies the result of a job

	claimed map[rowKey]bool
	busy    map[string]bool  // the peers that have a job
	failed  map[string]batch // claimed rows that the relay did not accept, until their peer is free

	cancelPass    func() // nil unless the relay has a job
	nextPass      time.Time
	pushed        time.Time
	changed       bool        // the home has changed since the last pass began
	last          RelayReport // of the last pass
	lastURL       string
	retryAfterFix bool // a peer's job has postponed rows with hostdb.FaultSession
}

// dispatch runs until ctx ends. It looks for work every two seconds, and at once when a job
// ends, this process requests a tick or another process writes to the home.
func (h *Host) dispatch(ctx context.Context) error {
	version, err := h.db.DataVersion()
	if err != nil {
		return err
	}
	d := &dispatcher{Host: h, finished: make(chan func(), maxLANCalls+1), claimed: map[rowKey]bool{}, busy: map[string]bool{}, failed: map[string]batch{}}
	defer d.jobs.Wait()
	timer, check := time.NewTimer(0), time.NewTicker(changeCheckInterval)
	defer check.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-timer.C:
		case apply := <-d.finished:
			apply()
		case <-h.tickRequests:
			d.changed = true
		case <-check.C:
			n, err := h.db.DataVersion()
			if err != nil || n == version { // startJobs reports any database error
				continue
			}
			version, d.changed = n, true
		}
		for len(d.finished) > 0 {
			(<-d.finished)()
		}
		wait := tickInterval
		if !d.logFailure(ctx, d.startJobs(ctx)) && d.cancelPass == nil {
			wait = d.untilPass()
		}
		timer.Reset(wait)
	}
}

// logFailure logs a local failure, and reports whether there was one.
func (d *dispatcher) logFailure(ctx context.Context, err error) bool {
	if err != nil && ctx.Err() == nil {
		d.log.Error("mail processing failed; will retry", "err", err)
	}
	return err != nil
}

// untilPass returns the delay before the next pass. After a push, new mail waits for
// pushGap, so that steady mail is batched and stays under the relay's rate limit.
func (d *dispatcher) untilPass() time.Duration {
	if d.changed {
		return min(time.Until(d.nextPass), pushGap-time.Since(d.pushed))
	}
	return time.Until(d.nextPass)
}

func (d *dispatcher) startJobs(ctx context.Context) error {
	d.tickMu.RLock()
	defer d.tickMu.RUnlock()
	if d.cancelPass == nil {
		if err := d.prepareTick(ctx); err != nil {
			return err
		}
	} else if d.self.Changed() {
		// A pass must use one key and one relay throughout. Its end starts the next round.
		d.cancelPass()
		return nil
	} else if err := d.db.ExtendOverdue(ctx); err != nil {
		return err
	}
	if url := d.relayURL(); url != d.lastURL {
		d.last, d.lastURL = RelayReport{}, url
	}
	if d.retryAfterFix && hostdb.IsWorking(d.last.State) {
		// The relay may have recovered while those rows were claimed, too early to retry them.
		if err := d.db.Write(ctx, func(t *tx) error { return hostdb.RetryNow(t, "fault = ?2", string(hostdb.FaultSession)) }); err != nil {
			return err
		}
		d.retryAfterFix, d.changed = false, true
	}
	return d.db.Read(ctx, func(t *tx) error {
		peers, err := d.peersWithWork(t)
		if err == nil && d.cancelPass == nil && d.untilPass() <= 0 {
			err = d.startPass(ctx, t, peers)
		}
		for _, p := range peers {
			peerErr := d.startPeer(ctx, t, p)
			if err == nil {
				err = peerErr
			}
		}
		return err
	})
}

// peersWithWork returns the peers that have mail, receipts or rotations due. The order is
// random, so that no peer is always the one that a limit leaves out.
func (d *dispatcher) peersWithWork(t *tx) (peers []*hostdb.Peer, err error) {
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
	rand.Shuffle(len(peers), func(i, j int) { peers[i], peers[j] = peers[j], peers[i] })
	return peers, cmp.Or(errMail, errReceipts, errRotations)
}

// relayTakesRows reports whether rows may wait for the relay. While it is unreachable, they
// go straight to their peers' jobs, and passes only find out whether it is back.
func (d *dispatcher) relayTakesRows() bool {
	return d.lastURL != "" && d.last.State != hostdb.RelayDown
}

// startPass starts the relay's job, with an equal share of rows for each peer.
func (d *dispatcher) startPass(ctx context.Context, t *tx, peers []*hostdb.Peer) error {
	var b batch
	share, more := max(1, hostdb.MaxDue/max(1, len(peers))), false
	for _, p := range peers {
		if !d.relayTakesRows() {
			break
		}
		limit := min(share, hostdb.MaxDue-max(len(b.rows), len(b.receipts)))
		due, err := d.unclaimed(t, p, limit, func(_ *attempt, forRelay bool) bool { return forRelay })
		if err != nil {
			return err
		}
		b, more = b.plus(due), more || max(len(due.rows), len(due.receipts)) == limit
	}
	if d.changed {
		d.relay.markSessionStale()
	}
	ctx, cancel := context.WithCancel(ctx)
	d.changed, d.cancelPass = false, cancel
	d.startJob(ctx, b, func() (func(), error) {
		report, err := d.tickRelay(ctx, b, d.relay.currentSession().usesLongPoll())
		return func() {
			d.nextPass = time.Now().Add(tickInterval)
			report.More = report.More || more
			unfinished := err == nil && report.leavesWork()
			if ctx.Err() != nil || unfinished {
				d.nextPass = time.Now()
			}
			if r := report.Relay; r.Accepted+r.Rejected+r.Failed+r.ReceiptsSent > 0 {
				d.pushed = time.Now()
			}
			if report.Relay.State != "" {
				d.last = report.Relay
			}
			if ctx.Err() == nil {
				d.keepFailed(b)
			}
			cancel()
			d.cancelPass = nil
		}, err
	})
	return nil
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

// startPeer starts a peer's job if it has work and there is space. Peers that are known to
// be down get only half of the space.
func (d *dispatcher) startPeer(ctx context.Context, t *tx, p *hostdb.Peer) error {
	limit := maxLANCalls
	if p.LANFailures > 0 {
		limit /= 2
	}
	if d.busy[p.HostID] || len(d.busy) >= limit {
		return nil
	}
	announce, err := t.Exists("SELECT 1 FROM rotation_peers WHERE fold = ?2 AND "+rotationDue, t.Now, p.HostID)
	if err != nil {
		return err
	}
	announce = announce && !d.lan.off.Load()
	b := d.failed[p.HostID]
	onlyRelay := d.relayTakesRows() && !d.lan.canReach(p)
	if b.isEmpty() && !onlyRelay {
		b, err = d.unclaimed(t, p, hostdb.MaxDue, func(a *attempt, forRelay bool) bool {
			if forRelay && d.last.State == hostdb.RelayDown {
				a.setRelayError(hostdb.FaultSession, d.last.Detail)
			}
			return !forRelay || !d.relayTakesRows()
		})
		if err != nil {
			return err
		}
	}
	if b.isEmpty() && !announce {
		return nil
	}
	delete(d.failed, p.HostID)
	d.busy[p.HostID] = true
	d.startJob(ctx, b, func() (func(), error) {
		var err error
		if announce {
			err = d.lan.announceTo(ctx, p.HostID)
		}
		_, errMail := d.lan.sendMail(ctx, b.rows)
		_, errReceipts := d.lan.sendReceipts(ctx, b.receipts)
		return func() {
			delete(d.busy, p.HostID)
			for _, a := range b.all {
				d.retryAfterFix = d.retryAfterFix || a.fault == hostdb.FaultSession
			}
		}, errors.Join(err, errMail, errReceipts)
	})
	return nil
}

// startJob claims b and calls job in a goroutine. When that ends, the dispatcher releases b
// and calls the function that job returned.
func (d *dispatcher) startJob(ctx context.Context, b batch, job func() (apply func(), err error)) {
	for key := range b.all {
		d.claimed[key] = true
	}
	d.jobs.Go(func() {
		d.tickMu.RLock()
		apply, err := job()
		d.tickMu.RUnlock()
		if d.logFailure(ctx, err) { // the rows are still due, so avoid a busy loop
			_ = backoff.Sleep(ctx, tickInterval)
		}
		d.finished <- func() {
			d.release(b)
			apply()
		}
	})
}

func (d *dispatcher) release(b batch) {
	for key := range b.all {
		delete(d.claimed, key)
	}
}

// unclaimed returns up to limit of a peer's due messages, and as many receipts, that no job
// has claimed and that want accepts. It looks no further than the first hostdb.MaxDue rows
// of each queue, which bounds both its cost and the rows claimed for a peer.
func (d *dispatcher) unclaimed(t *tx, p *hostdb.Peer, limit int, want func(a *attempt, forRelay bool) bool) (b batch, err error) {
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
	return b, cmp.Or(mailErr, receiptsErr)
}
