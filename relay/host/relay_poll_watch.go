package host

import (
	"context"
	"sync"
	"time"

	"github.com/agentmbx/agentmbx/relay/client"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/internal/timeouts"
	"github.com/agentmbx/agentmbx/relay/util/backoff"
)

// awaitPage makes one long poll, and records its course in the transport's streamState. At each keep-alive
// it does what the end of a plain poll would. It returns errRestarted if that shows the poll to be outdated.
func (s *session) awaitPage(ctx context.Context, q client.PageQuery) (client.Page, error) {
	record := s.transport.streams.startPoll(q)
	started, startedOnHost := time.Now(), s.now()
	silence := q.Wait
	if isProbe(q) { // a proxy may hold back its keep-alive
		silence = q.Stream
	}
	stopWatching := s.watchPoll(ctx, silence)
	page, err := s.client.PollPage(ctx, s.relayCaller(), q, func(keepAlive bool) error {
		stopWatching()
		if !keepAlive {
			return nil
		}
		stopWatching = s.watchPoll(ctx, silence)
		record.lastAfter = time.Since(started)
		if record.keepAlives == 0 {
			record.firstAfter = record.lastAfter
		}
		// Count instead of reading the clock: a machine that has slept reads old keep-alives.
		record.keepAlives++
		record.emptyAt = startedOnHost.Add(time.Duration(record.keepAlives) * q.Wait)
		s.transport.peers.recordPoll(q.PeersTag, record.emptyAt) // the relay streams only with the right tag
		err := s.checkPollCurrent(ctx, q)
		if err == nil {
			err = s.transport.recordDrained(ctx, s.url, record.emptyAt)
		}
		record.interrupted = err != nil
		return err
	})
	stopWatching()
	record.lasted = time.Since(started)
	s.transport.peers.recordPoll(page.PeersTag, startedOnHost.Add(record.lasted))
	return page, err
}

// checkPollCurrent returns errRestarted if a new poll would differ from q, or would begin with an ack.
func (s *session) checkPollCurrent(ctx context.Context, q client.PageQuery) error {
	rt := s.transport
	r, err := s.db.Load(ctx, hostdb.LoadRelay, s.url)
	if err != nil {
		return err
	}
	current := rt.sessions.current()
	sameSession := current.usesLongPoll() && current.url == s.url && current.hostKey.Public() == s.hostKey.Public()
	ackIsDue := r.Acked < r.Position && !rt.unacked.isPending()
	if !sameSession || r.Epoch != q.Epoch || r.Position != q.After || ackIsDue {
		return errRestarted
	}
	return nil
}

// watchPoll reports the relay as unreachable unless stop is called within wait and a grace period. The
// poll continues until its own timeout, because the relay may only be slow.
func (s *session) watchPoll(ctx context.Context, wait time.Duration) (stop func()) {
	waiting, responded := context.WithCancel(ctx)
	var watcher sync.WaitGroup
	watcher.Go(func() {
		rt := s.transport
		if backoff.Sleep(waiting, wait+timeouts.Of(pollGrace)) != nil || rt.sessions.current() == nil {
			return
		}
		failure := &relayError{state: hostdb.RelayDown, detail: "relay unreachable: the response to a long poll is overdue"}
		rt.recordPollFailure(ctx, s.url, failure)
		rt.sessions.markStale()
		rt.requestTick() // a new session shows whether only that connection is dead
	})
	return func() {
		responded()
		watcher.Wait()
	}
}
