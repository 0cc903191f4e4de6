package host

import (
	"context"
	"errors"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdir"
	"github.com/agentmbx/agentmbx/relay/host/internal/wake"
	"github.com/agentmbx/agentmbx/relay/util/backoff"
)

// The pause between a stand-in's rounds grows, because each makes several requests to the relay.
const (
	firstStandInPause = 500 * time.Millisecond
	maxStandInPause   = 5 * time.Second

	// A job has nothing else to do, so it begins with shorter pauses while the relay works.
	firstJobPause = 40 * time.Millisecond
	shortPauses   = 4
)

// standIn runs a daemon's rounds for a command that waits while no daemon is running. It holds
// the daemon's lock only during a round, so that a daemon can start and take over.
type standIn struct {
	host   *Host
	rounds int
	short  int // how many of the rounds had a short pause
	next   time.Time
}

// SyncWithoutDaemon sends and receives once, unless a daemon is running and will do that.
func (h *Host) SyncWithoutDaemon(ctx context.Context) error {
	return (&standIn{host: h}).runIfDue(ctx)
}

func (s *standIn) runIfDue(ctx context.Context) error {
	if time.Now().Before(s.next) || ctx.Err() != nil {
		return nil
	}
	h := s.host
	unlock, err := hostdir.LockAsStandIn(h.opts.Home)
	if errors.Is(err, hostdir.ErrDaemonRuns) {
		return nil
	}
	if err != nil {
		return err
	}
	withdraw := h.describeDaemon(nil)
	err = s.runRound(ctx)
	withdraw()
	return errors.Join(err, unlock())
}

func (s *standIn) runRound(ctx context.Context) error {
	h := s.host
	if s.rounds == 0 { // new mail waits behind earlier mail, whose backoff may be from a run long ago
		h.addIndexes(ctx)
		h.relay.tokens.waitLonger()
		if err := h.db.Write(ctx, hostdb.RetryAllFaults); err != nil {
			return err
		}
	}
	report, err := h.Tick(ctx)
	if !report.leavesWork() {
		s.schedule(report)
	}
	if failure := h.relay.backoff.pendingFailure(); failure != nil && failure.retry.AsksForPause() {
		s.next = time.Now().Add(h.relay.backoff.open.Remaining())
	}
	s.rounds++
	return err
}

// schedule sets the time of the round after the one that has the report.
func (s *standIn) schedule(report Report) {
	pause, isShort := s.nextPause(report)
	s.next = time.Now().Add(pause)
	if isShort { // a wait otherwise checks only once a second
		time.AfterFunc(pause, func() { s.host.sendSignal(wake.Mail) })
	}
}

func (s *standIn) nextPause(report Report) (pause time.Duration, isShort bool) {
	relayWorks := report.Relay.State == hostdb.RelayOK && report.Relay.Failed == 0
	if s.host.opts.Temporary && relayWorks && s.short < shortPauses {
		s.short++
		return firstJobPause << (s.short - 1), true
	}
	return backoff.Double(firstStandInPause, maxStandInPause, s.rounds-s.short), false
}
