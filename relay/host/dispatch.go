package host

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay/backoff"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
)

// dispatcher schedules all of a host's work. It runs at most one job for the relay and one for
// each peer, and a row is claimed by one job at a time. A daemon calls run, which never waits
// for a job, and Tick calls runRound. Only the calling goroutine uses the fields.
type dispatcher struct {
	*Host
	daemon   bool // jobs share tickMu and log their errors
	longPoll bool // a long poll receives mail, if the relay supports it

	running  int
	finished chan func() // applies the result of a job
	report   Report      // the sum of the finished jobs
	errs     []error     // their local failures, unless daemon is set

	claimed map[rowKey]bool
	busy    map[string]bool  // the peers that have a job
	failed  map[string]batch // claimed rows that the relay did not accept, until their peer is free

	cancelPass    func() // nil unless a pass or the upkeep is running
	nextPass      time.Time
	pushed        time.Time
	upkeepSince   int64       // when the last pass began, or 0 once the upkeep has followed it
	changed       bool        // the home has changed since the last pass began
	last          RelayReport // of the last pass
	relayDown     bool        // that pass could not reach the relay
	lastURL       string
	retryAfterFix bool // a peer's job has postponed rows with hostdb.FaultSession
}

func newDispatcher(h *Host) *dispatcher {
	return &dispatcher{Host: h, finished: make(chan func(), maxLANCalls+1), claimed: map[rowKey]bool{}, busy: map[string]bool{}, failed: map[string]batch{}}
}

// run dispatches until ctx ends. It looks for work every two seconds, and at once when a job
// ends, this process requests a tick or another process writes to the home.
func (d *dispatcher) run(ctx context.Context) error {
	version, err := d.db.DataVersion()
	if err != nil {
		return err
	}
	d.daemon, d.longPoll = true, true
	defer d.waitForJobs()
	timer, check := time.NewTimer(0), time.NewTicker(changeCheckInterval)
	defer check.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-timer.C:
		case apply := <-d.finished:
			apply()
		case <-d.tickRequests:
			d.changed = true
		case <-check.C:
			n, err := d.db.DataVersion()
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

// startJobs starts every job that can run now.
func (d *dispatcher) startJobs(ctx context.Context) error {
	d.tickMu.RLock()
	defer d.tickMu.RUnlock()
	if d.cancelPass != nil && d.self.Changed() {
		// A pass must use one key and one relay throughout. Its end starts the next round.
		d.cancelPass()
		return nil
	}
	if err := d.prepareRound(ctx); err != nil {
		return err
	}
	d.startUpkeep(ctx)
	errPass := d.startPass(ctx)
	return errors.Join(errPass, d.startPeers(ctx, map[string]bool{}))
}

// runRound runs each job once, in a fixed order so that a simulation can be replayed: the
// relay's pass, then the peers' jobs, then the upkeep. A step runs even if an earlier one fails.
func (d *dispatcher) runRound(ctx context.Context) (Report, error) {
	if err := d.prepareRound(ctx); err != nil {
		return Report{}, err
	}
	d.errs = append(d.errs, d.startPass(ctx))
	d.waitForJobs()
	started := map[string]bool{}
	for {
		d.errs = append(d.errs, d.startPeers(ctx, started))
		if d.running == 0 {
			break
		}
		d.waitForJobs() // more peers may have work than can be contacted at once
	}
	d.startUpkeep(ctx)
	d.waitForJobs()
	return d.report, errors.Join(d.errs...)
}

func (d *dispatcher) waitForJobs() {
	for d.running > 0 {
		(<-d.finished)()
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

// prepareRound brings the keys, the relay and the rows' due times up to date.
func (d *dispatcher) prepareRound(ctx context.Context) error {
	if d.cancelPass == nil {
		if err := d.reloadSettings(ctx); err != nil {
			return err
		}
	}
	if url := d.relayURL(); url != d.lastURL {
		d.last, d.lastURL, d.relayDown = RelayReport{}, url, false
	}
	if d.retryAfterFix && hostdb.IsWorking(d.last.State) {
		// The relay may have recovered while those rows were claimed, too early to retry them.
		if err := d.db.Write(ctx, func(t *tx) error { return hostdb.RetryNow(t, "fault = ?2", string(hostdb.FaultSession)) }); err != nil {
			return err
		}
		d.retryAfterFix, d.changed = false, true
	}
	return d.db.ExtendOverdue(ctx)
}

// reloadSettings picks up new keys or a new relay. No pass may be running.
func (h *Host) reloadSettings(ctx context.Context) error {
	if err := h.reloadFiles(ctx); err != nil {
		return err
	}
	if err := h.relay.finishMove(ctx); err != nil {
		return err
	}
	return h.relay.handleRelayChange(ctx)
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
		if d.relay.currentSession() == nil { // no more notices are coming for now
			err = errors.Join(err, d.reportDiscards(ctx))
		}
		err = errors.Join(err, d.enforceDeadlines(ctx, started, &report))
		return report, err
	}, func(Report) { d.cancelPass = nil })
}

// peersWithWork returns the peers that have mail, receipts or rotations due. The order differs
// in each call, so that no peer is always the one that a limit leaves out.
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
	rand.New(rand.NewPCG(d.shuffles.Add(1), 0)).Shuffle(len(peers), func(i, j int) { peers[i], peers[j] = peers[j], peers[i] })
	return peers, cmp.Or(errMail, errReceipts, errRotations)
}

// relayTakesRows reports whether rows may wait for the relay. While it is unreachable, they
// go straight to their peers' jobs, and passes only find out whether it is back.
func (d *dispatcher) relayTakesRows() bool {
	return d.lastURL != "" && !d.relayDown
}

// startPass starts the relay's job if it is time for one.
func (d *dispatcher) startPass(ctx context.Context) error {
	if d.cancelPass != nil || d.untilPass() > 0 {
		return nil
	}
	b, err := hostdb.ReadValue(ctx, d.db, d.relayBatch)
	if err != nil {
		return err
	}
	if d.changed {
		d.relay.markSessionStale()
	}
	ctx, cancel := context.WithCancel(ctx)
	d.changed, d.cancelPass, d.upkeepSince = false, cancel, d.now().UnixMilli()
	d.startJob(ctx, b, func() (report Report, err error) {
		s := d.relay.currentSession()
		polled := d.longPoll && s.usesLongPoll()
		if !polled || !b.isEmpty() || !d.relay.isFresh(s) {
			report.Relay, report.More, err = d.relay.runPass(ctx, b.rows, b.receipts, !polled)
		}
		return report, err
	}, func(report Report) {
		d.nextPass = time.Now().Add(tickInterval)
		if ctx.Err() != nil || report.leavesWork() {
			d.nextPass = time.Now()
		}
		if r := report.Relay; r.Accepted+r.Rejected+r.Failed+r.ReceiptsSent > 0 {
			d.pushed = time.Now()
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

// relayBatch returns the rows for the next pass, with an equal share for each peer.
func (d *dispatcher) relayBatch(t *tx) (b batch, err error) {
	if !d.relayTakesRows() {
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
	return d.db.Read(ctx, func(t *tx) error {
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
	if !onlyRelay {
		due, err := d.unclaimed(t, p, b.space(), func(a *attempt, forRelay bool) bool {
			if forRelay && d.relayDown {
				a.setRelayError(hostdb.FaultSession, d.last.Detail)
			}
			return !forRelay || !d.relayTakesRows()
		})
		if err != nil {
			return err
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

// startJob claims b and calls job in a goroutine. When that ends, the dispatcher releases b
// and calls finish.
func (d *dispatcher) startJob(ctx context.Context, b batch, job func() (Report, error), finish func(Report)) {
	for key := range b.all {
		d.claimed[key] = true
	}
	d.running++
	go func() {
		report, err := d.runJob(ctx, job)
		if b.leavesRows() && report.sentAny() {
			report.More = true
		}
		d.finished <- func() {
			d.running--
			d.report = d.report.plus(report)
			if err != nil {
				d.errs = append(d.errs, err)
			}
			d.release(b)
			finish(report)
		}
	}()
}

// runJob calls job. In a daemon, it logs the error instead of returning it.
func (d *dispatcher) runJob(ctx context.Context, job func() (Report, error)) (Report, error) {
	if !d.daemon {
		return job()
	}
	d.tickMu.RLock()
	report, err := job()
	d.tickMu.RUnlock()
	if d.logFailure(ctx, err) { // the rows are still due, so avoid a busy loop
		_ = backoff.Sleep(ctx, tickInterval)
	}
	return report, nil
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
	b.full = max(len(b.rows), len(b.receipts)) >= limit
	return b, cmp.Or(mailErr, receiptsErr)
}
