package host

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/agentmbx/agentmbx/relay/client"
	"github.com/agentmbx/agentmbx/relay/util/backoff"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// usesLongPoll reports whether the long poll receives this session's mail. s may be nil.
func (s *session) usesLongPoll() bool { return s != nil && !s.v1 && s.published.limits.MaxWaitS > 0 }

// Times of the long poll.
const (
	pollPause = 2 * time.Second // after a failure

	// A relay that stops responding is reported within the sum of these two.
	maxPollWait = 21 * time.Second
	pollGrace   = 4 * time.Second

	// maxInfoAge is how long the polls can confirm one response to an info request.
	maxInfoAge = 10 * time.Minute
)

// pollLoop long-polls the relay, so that mail is received as soon as it is queued.
func (rt *relayTransport) pollLoop(ctx context.Context) error {
	var pacer client.PollPacer
	for ctx.Err() == nil {
		s := rt.sessions.current()
		if !s.usesLongPoll() {
			rt.sessions.awaitLongPoll(ctx)
			continue
		}
		if rt.backoff.pull.Remaining() > 0 {
			rt.backoff.pull.Wait(ctx)
			continue
		}
		var report RelayReport
		started, wait := time.Now(), min(time.Duration(s.published.limits.MaxWaitS)*time.Second, maxPollWait)
		_, err := s.receiveMail(ctx, wait, &report)
		if report.receivedAny() || report.Duplicates+report.Quarantined > 0 {
			pacer.Reset()
			rt.requestTick() // send the new receipts or lists, or look up a new key
		}
		if err != nil {
			rt.sessions.doubtInfo()
		}
		var failure *relayError
		switch {
		case ctx.Err() != nil:
			return nil
		case errors.Is(err, errKeyRotated), errors.Is(err, errLeft):
			rt.sessions.drop(s)
			rt.requestTick()
		case errors.As(err, &failure):
			rt.sessions.drop(s)
			rt.recordPollFailure(ctx, s.url, failure)
			rt.requestTick()              // open a new session
			if outageOf(failure) == nil { // otherwise it has a backoff
				_ = backoff.Sleep(ctx, pollPause)
			}
		case err != nil:
			rt.log.Error("receiving mail failed; will retry", "err", err)
			_ = backoff.Sleep(ctx, pollPause)
		case !report.receivedAny():
			pacer.Pause(ctx, started, wait)
		}
	}
	return nil
}

// infoStamp identifies the info that a session was opened with, so that long polls can confirm it.
type infoStamp struct {
	tag     string // "" if polls cannot confirm the info
	headSeq int64
	doubts  uint64 // sessionHolder.doubtCount before the request
}

// stampInfo returns the stamp of an info. Polls cannot confirm one that leaves the host
// something to do: to enrol, or to follow a move.
func (s *session) stampInfo(info client.Info, doubts uint64) infoStamp {
	if info.You == nil {
		return infoStamp{}
	}
	if info.Move != nil {
		if move, err := wire.ParseMove(info.Move, s.relayKey, ""); err != nil || move.URL != s.url {
			return infoStamp{}
		}
	}
	return infoStamp{tag: info.Tag, headSeq: info.You.HeadSeq, doubts: doubts}
}

// hasCurrentInfo reports whether another info request would show nothing new, because every
// long poll since the last one has ended as expected. s may be nil.
func (rt *relayTransport) hasCurrentInfo(s *session) bool {
	return rt.isUsable(s) && s.stamp.tag != "" && s.stamp.doubts == rt.sessions.doubtCount() && rt.isRecent(s.opened, maxInfoAge)
}

// requestPage makes one pull. Unless a long poll confirms the session's info, the daemon asks
// for the info again as soon as the session is older than hostdb.SessionCheckInterval.
func (s *session) requestPage(ctx context.Context, q client.PageQuery) (client.Page, error) {
	if q.Wait == 0 {
		return s.client.Pull(ctx, s.relayCaller(), q)
	}
	rt := s.transport
	q.WatchInfo, q.JobsTag = true, rt.jobs.queryTag()
	if !s.published.olderRelay {
		q.PeersTag = cmp.Or(rt.peers.knownTag(), "unknown")
	}
	rt.streams.prepare(&q, s.published.maxStream, s.stamp.tag)
	page, err := s.awaitPage(ctx, q)
	rt.streams.recordResult(page, err)
	if rt.jobs.recordPoll(page.JobsTag) {
		rt.requestTick()
	}
	if err != nil || !s.stamp.isConfirmedBy(page, rt.streams.lastPoll()) {
		rt.sessions.doubtInfo()
		rt.requestTick()
	}
	return page, err
}

// isConfirmedBy reports whether the page that ended a long poll agrees with the info.
func (in infoStamp) isConfirmedBy(page client.Page, poll pollRecord) bool {
	q := poll.query
	peersChanged := q.PeersTag != "" && page.PeersTag != "" && page.PeersTag != q.PeersTag
	jobAsked := page.JobsTag != "" && page.JobsTag != q.JobsTag
	switch {
	case page.InfoTag != in.tag, page.Epoch != q.Epoch, page.HeadSeq < q.After:
		return false
	case len(page.Items) > 0:
		return true
	case poll.endedEarly() && !peersChanged && !jobAsked: // the relay is stopping, and may come back with older data
		return false
	}
	// If items have come and gone, a copy of this home may have acked them.
	return page.HeadSeq <= max(q.After, in.headSeq)
}

func (rt *relayTransport) recordPollFailure(ctx context.Context, url string, failure *relayError) {
	if err := rt.recordState(ctx, url, failure.state, failure); err != nil && ctx.Err() == nil {
		rt.log.Error("cannot save the relay's state: agentmbx doctor may be out of date", "err", err)
	}
}
