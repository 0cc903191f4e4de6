package host

import (
	"errors"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/agentmbx/agentmbx/relay/client"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
)

// relayBackoff holds a daemon's delays after failures at the relay. Each kind of request has its own,
// so that a refused push does not delay pulls and acks. They are not stored, so a command tries at once.
// The dispatcher, its jobs and the long poll use it. Each delay has its own lock.
type relayBackoff struct {
	open client.Backoff // of opening a session
	pull client.Backoff // of pulls and acks
	push client.Backoff

	openFailure atomic.Pointer[relayError] // the cause of the delay in open
}

// outageOf returns err if it shows that the relay is down or busy, and otherwise nil. A refusal of this
// host has a stored backoff instead; see relayError.hold.
func outageOf(err error) *relayError {
	failure, ok := errors.AsType[*relayError](err)
	if !ok || failure.backingOff || failure.hold || failure.wait > 0 {
		return nil
	}
	if failure.status == 0 && failure.state != hostdb.RelayDown && failure.state != hostdb.RelayBadResponse {
		return nil
	}
	return failure
}

// recordOpen records the result of opening a session.
func (b *relayBackoff) recordOpen(err error) {
	if failure := outageOf(err); failure != nil {
		b.openFailure.Store(failure)
		b.open.Fail(failure.retry)
	} else if err == nil {
		b.open.Reset()
	}
}

// recordPull records the result of reading the queue. A relay that asks for a pause does not get
// requests for a new session instead.
func (b *relayBackoff) recordPull(err error) {
	if failure := outageOf(err); failure != nil {
		b.pull.Fail(failure.retry)
		if failure.retry.AsksForPause() {
			b.recordOpen(failure)
		}
	} else if err == nil {
		b.pull.Reset()
	}
}

// recordPush records a refusal that would apply to any push. Other failures delay only their rows.
func (b *relayBackoff) recordPush(err error) {
	failure := outageOf(err)
	if failure == nil {
		return
	}
	if failure.status == http.StatusServiceUnavailable || failure.retry.AsksForPause() {
		b.push.Fail(failure.retry)
	}
}

// pendingFailure returns the failure whose delay forbids opening a session now, or nil.
func (b *relayBackoff) pendingFailure() *relayError {
	if b.open.Remaining() == 0 {
		return nil
	}
	failure := *b.openFailure.Load()
	failure.backingOff = true
	return &failure
}

// untilReconnect returns how long a daemon without a session, and without mail to send, must wait.
func (b *relayBackoff) untilReconnect() time.Duration {
	return max(b.open.Remaining(), b.pull.Remaining())
}

func (b *relayBackoff) each(do func(*client.Backoff)) {
	do(&b.open)
	do(&b.pull)
	do(&b.push)
}
