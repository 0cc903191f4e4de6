package host

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/agentmbx/agentmbx/relay/client"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/host/internal/pace"
	"github.com/agentmbx/agentmbx/relay/host/internal/wake"
	"github.com/agentmbx/agentmbx/relay/util/backoff"
)

// tickInterval is how often a daemon that is not idle checks for work without being woken. That
// finds rows whose backoff has ended, and the writes of commands whose wake-up was lost or never sent.
const tickInterval = 2 * time.Second

// dispatcher schedules all of a host's work. It runs at most one job for the relay, one for queries
// and one for each peer, and a row is claimed by one job at a time. A daemon calls run, which never waits
// for a job, and Tick calls runRound. Only the calling goroutine uses the fields.
type dispatcher struct {
	*Host
	daemon   bool // jobs wait for their time, share tickMu and log their errors
	longPoll bool // a long poll receives mail, if the relay supports it

	running  int
	finished chan func() // applies the result of a job
	report   Report      // the sum of the finished jobs
	errs     []error     // their local failures, unless daemon is set

	claimed map[rowKey]bool
	busy    map[string]bool  // the peers that have a job
	failed  map[string]batch // claimed rows that the relay did not accept, until their peer is free

	sendingQueries bool

	cancelPass    func()      // nil unless a pass or the upkeep is running
	upkeepSince   int64       // when the pass began that the upkeep is to follow, or 0
	last          RelayReport // of the last pass
	relayDown     bool        // that pass could not reach the relay
	lastURL       string
	retryAfterFix bool // a peer's job has postponed rows with hostdb.FaultSession

	// These are used only by a daemon. The times come from the system clock.
	woken         bool      // the home may have changed since startPass last checked
	nextPass      time.Time // when a pass starts even without rows
	nextUpkeep    time.Time
	nextCheck     time.Time                  // when startJobs runs again, unless something happens earlier
	idleUntil     time.Time                  // set by an upkeep that leaves nothing to do
	dataVersion   int64                      // of host.db, at the last call of isIdle
	receiptsSince map[*pace.Budget]time.Time // since when receipts have waited for each budget
}

func newDispatcher(h *Host) *dispatcher {
	return &dispatcher{
		Host: h, finished: make(chan func(), maxLANCalls+2),
		claimed: map[rowKey]bool{}, busy: map[string]bool{}, failed: map[string]batch{}, receiptsSince: map[*pace.Budget]time.Time{},
	}
}

// run dispatches until ctx ends. It checks for work when a job ends, when this process or
// another wakes it, and otherwise at intervals. It fails only if host.db is replaced.
func (d *dispatcher) run(ctx context.Context) error {
	d.daemon, d.longPoll = true, true
	wakeUps := d.wakeUps
	if wakeUps == nil {
		watcher := wake.Daemon.Watch(d.opts.Home, d.log)
		defer watcher.Close()
		wakeUps = watcher.C
	}
	defer d.waitForJobs()
	ctx, cancelJobs := context.WithCancel(ctx)
	defer cancelJobs()
	timer := time.NewTimer(0)
	for {
		if err := d.db.CheckFiles(); errors.Is(err, hostdb.ErrReplaced) { // startJobs reports other errors
			return err
		}
		select {
		case <-ctx.Done():
			return nil
		case <-timer.C:
			if d.isIdle() {
				timer.Reset(d.idleWait())
				continue
			}
		case apply := <-d.finished:
			apply()
		case <-d.tickRequests:
			d.woken, d.idleUntil = true, time.Time{}
		case <-wakeUps:
			d.relay.backoff.each((*client.Backoff).Hurry)
			d.woken, d.idleUntil = true, time.Time{}
		}
		for len(d.finished) > 0 {
			(<-d.finished)()
		}
		d.nextCheck = time.Now().Add(d.checkInterval)
		if d.logFailure(ctx, d.startJobs(ctx)) {
			d.idleUntil = time.Time{}
		}
		if !d.idleUntil.IsZero() && d.isIdle() {
			d.nextCheck = time.Now().Add(d.idleWait())
		}
		timer.Reset(time.Until(d.nextCheck))
	}
}

// isIdle reports whether a timed check for work can be left out. It costs far less than one.
func (d *dispatcher) isIdle() bool {
	last := d.dataVersion
	var err error
	d.dataVersion, err = d.db.DataVersion()
	if err != nil || d.dataVersion != last || time.Now().After(d.idleUntil) { // startJobs reports a database error
		d.idleUntil = time.Time{}
		return false
	}
	s := d.relay.sessions.current()
	polled := s.usesLongPoll() && d.relay.isFresh(s)
	return polled || d.lastURL == ""
}

// idleWait returns how long an idle daemon sleeps. It wakes in time to renew a token.
func (d *dispatcher) idleWait() time.Duration {
	wait := hostdb.SessionCheckInterval / 2
	if s := d.relay.sessions.current(); s != nil && !s.renewAt.IsZero() {
		wait = min(wait, s.renewAt.Sub(d.now()))
	}
	return max(wait, d.checkInterval)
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
	d.startUpkeep(ctx) // if the pass had nothing to do
	return errors.Join(errPass, d.startQueries(ctx), d.startPeers(ctx, map[string]bool{}))
}

// runRound runs each job once, in a fixed order so that a simulation can be replayed: the
// relay's pass, the queries, the peers' jobs and the upkeep. A step runs even if an earlier one fails.
func (d *dispatcher) runRound(ctx context.Context) (Report, error) {
	if err := d.prepareRound(ctx); err != nil {
		return Report{}, err
	}
	d.errs = append(d.errs, d.db.EndReceiptDelays(ctx)) // the next round may be hours away
	d.errs = append(d.errs, d.startPass(ctx))
	d.waitForJobs()
	d.errs = append(d.errs, d.startQueries(ctx))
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

// mustWait reports whether a daemon has to wait before it starts a job, and if so arranges to
// check again afterwards.
func (d *dispatcher) mustWait(wait time.Duration) bool {
	if !d.daemon || wait <= 0 {
		return false
	}
	if at := time.Now().Add(wait); at.Before(d.nextCheck) {
		d.nextCheck = at
	}
	return true
}

// receiptsMustWait is mustWait for a request that would have only the receipts in b.
func (d *dispatcher) receiptsMustWait(b batch, budget *pace.Budget) bool {
	now := time.Now()
	since := cmp.Or(d.receiptsSince[budget], now)
	if len(b.receipts) == 0 || !d.mustWait(budget.UntilReceipts(now, since, b.full)) {
		delete(d.receiptsSince, budget)
		return false
	}
	d.receiptsSince[budget] = since
	return true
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
		if err := d.db.Write(ctx, hostdb.RetrySessionFaults); err != nil {
			return err
		}
		d.retryAfterFix = false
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

// startJob claims b and calls job in a goroutine. When that ends, the dispatcher releases b
// and calls finish.
func (d *dispatcher) startJob(ctx context.Context, b batch, job func() (Report, error), finish func(Report)) {
	for key := range b.all {
		d.claimed[key] = true
	}
	d.running++
	d.idleUntil = time.Time{}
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
