package host

import (
	"cmp"
	"math/rand/v2"
	"time"

	"github.com/agentmbx/agentmbx/relay/client"
)

// A streamed poll lasts minutes, and the relay sends a keep-alive whenever a plain poll would end. A
// proxy may buffer or cut such a response. So a host first makes a probe: a streamed poll that ends
// as soon as a plain one, and has a keep-alive halfway.
const (
	probeWait   = 10 * time.Second
	probeLength = 2 * probeWait
	maxStream   = 4 * time.Minute // Railway ends a request after five

	// streamLimitLife is how long a host keeps to a limit that a proxy has shown.
	streamLimitLife = time.Hour

	// minPollWait is the shortest poll that a host makes for the sake of a proxy.
	minPollWait = 5 * time.Second

	// cutTolerance is how much the times of two cuts by one proxy may differ.
	cutTolerance = 2 * time.Second
)

// streamState is what a host has learned about streamed polls on its way to the relay. Its
// times come from the system clock. It has no lock of its own: only the goroutine that holds
// relayTransport.receiving uses it, which is the long poll, a pass or a command.
type streamState struct {
	proven  bool // a probe has passed
	started bool // a keep-alive has followed the last probe or failure

	limit      time.Duration // of a poll's length
	limitUntil time.Time
	dropped    bool // no poll has lasted its full time since one was dropped in silence

	cutAfter time.Duration // how long the last poll lasted that was cut
	sameCuts int           // how many cuts in a row came after about that time

	infoTag string // of the last page
	last    pollRecord
}

// pollRecord describes the course of one long poll.
type pollRecord struct {
	query       client.PageQuery
	keepAlives  int
	firstAfter  time.Duration // when the first keep-alive arrived
	lastAfter   time.Duration // when the last one did
	lasted      time.Duration
	emptyAt     time.Time // on the host's clock, a time at which the queue was still empty; or zero
	interrupted bool      // this host ended it, so its error is not a failure of the relay or a proxy
}

func isProbe(q client.PageQuery) bool { return q.Wait == probeWait && q.Stream > 0 }

// prepare sets the length of the next poll. A streamed one gets the last page's info tag, or else sessionTag.
func (st *streamState) prepare(q *client.PageQuery, offered time.Duration, sessionTag string) {
	if st.extend(q, offered); q.Stream > 0 {
		q.InfoTag = cmp.Or(st.infoTag, sessionTag)
	}
}

// startPoll returns the record of a new poll, for the caller to fill in.
func (st *streamState) startPoll(q client.PageQuery) *pollRecord {
	st.last = pollRecord{query: q}
	return &st.last
}

func (st *streamState) lastPoll() pollRecord { return st.last }

// recordResult learns from the page or error that ended the last poll.
func (st *streamState) recordResult(page client.Page, err error) {
	st.infoTag = page.InfoTag
	if err == nil {
		st.recordPage(page)
	} else if !st.last.interrupted {
		st.recordFailure()
	}
}

// extend turns a plain poll into a probe or a streamed poll, if the relay and the proxy allow it. If
// the proxy does not even allow a plain one, it shortens that.
func (st *streamState) extend(q *client.PageQuery, offered time.Duration) {
	limit := min(offered, maxStream)
	if time.Now().Before(st.limitUntil) {
		limit, q.Wait = min(limit, st.limit), min(q.Wait, st.limit)
	}
	switch {
	case q.Wait < maxPollWait || limit <= q.Wait:
	case !st.proven:
		q.Wait, q.Stream = probeWait, probeLength
	case !st.started: // hosts that connected together must not poll together
		q.Stream = limit - rand.N(limit-q.Wait).Truncate(time.Second)
	default:
		q.Stream = limit
	}
}

// recordPage learns from the page that ended the last poll.
func (st *streamState) recordPage(page client.Page) {
	p := st.last
	st.started = st.started || p.keepAlives > 0
	st.dropped = st.dropped && p.endedEarly()
	if !isProbe(p.query) || len(page.Items) > 0 || p.keepAlives == 0 || p.endedEarly() {
		return
	}
	st.proven, st.started = p.lasted-p.firstAfter > probeWait/2, false
	if !st.proven { // the keep-alive came with the page
		st.setLimit(maxPollWait)
	}
}

// recordFailure follows a failed poll. If that had to wait for its failure, the way to the relay may have changed.
func (st *streamState) recordFailure() {
	st.proven, st.started = st.proven && st.last.lasted < st.last.query.Wait, false
}

// recordCut shortens later polls, because the last one failed although the relay is up. It reports whether a
// proxy's limit explains the failure, which it does if the two previous cuts came after the same time.
func (st *streamState) recordCut() (explained bool) {
	p := st.last
	if (p.lasted - st.cutAfter).Abs() > cutTolerance {
		st.sameCuts = 0
	}
	st.cutAfter = p.lasted
	st.sameCuts++
	passed, silent := p.lasted, p.lasted-p.lastAfter > p.query.Wait+pollGrace
	if silent { // the proxy's limit came before the next keep-alive, and the rest was this host's timeout
		passed = p.lastAfter
	}
	switch {
	case p.query.Stream > 0 && p.lasted >= p.query.Wait:
		st.setLimit(max((passed * 3 / 4).Truncate(time.Second), maxPollWait))
	case silent && st.dropped: // a single drop may come from a change of network
		st.setLimit(max((p.query.Wait / 2).Truncate(time.Second), minPollWait))
	}
	st.dropped = st.dropped || silent
	return st.sameCuts > 2
}

func (st *streamState) setLimit(limit time.Duration) {
	st.limit, st.limitUntil = limit, time.Now().Add(streamLimitLife)
}

// endedEarly reports whether the poll ended before its time. A relay may decline to stream it.
func (p pollRecord) endedEarly() bool {
	length := p.query.Wait
	if p.keepAlives > 0 {
		length = p.query.Stream
	}
	return p.lasted < length-min(length, maxPollWait)/10
}
