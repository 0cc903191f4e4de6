package host

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"net/http"
	"time"

	"github.com/agentmbx/agentmbx/relay/client"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/host/internal/pace"
	"github.com/agentmbx/agentmbx/relay/internal/timeouts"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// session is the state of one contact with a relay, after its key has been checked against
// the pin and this host is enrolled. Its methods are the steps of the protocol.
//
// It has no lock, because each goroutine has its own: the sessionHolder stores and returns copies, and
// a command opens a session for itself. Copies share the client, the encKeyCache and the transport,
// which has the state that outlives a session.
type session struct {
	*env
	transport *relayTransport

	url       string
	client    *client.Client
	relayKey  wire.PublicKey
	hostKey   wire.PrivateKey // this host's key when the session was opened
	epoch     string
	v1        bool
	published publishedInfo
	stamp     infoStamp
	knownKeys encKeyCache

	opened    time.Time
	continued time.Time // when it was opened or last continued
	renewAt   time.Time // when to renew the token; zero without a token

	newEpoch bool // the epoch differs from that of the previous session
	hasChain bool // a lookup has shown that the relay has all of this host's rotations
	enrolled bool // the host enrolled during this pass
	pairing  bool // a recent link awaits a request or a reply
}

// clone returns a copy of s, or nil if s is nil.
func (s *session) clone() *session {
	if s == nil {
		return nil
	}
	return new(*s)
}

// relayCaller returns the signer of the session's requests. Its key stays the same after a
// rotation, because the session's sequence numbers mean other items in the new key's queue.
func (s *session) relayCaller() client.Caller {
	return client.Caller{Host: s.self.Name(), Key: s.hostKey}
}

// openSession fetches the relay's info and verifies its key. It then updates the epoch,
// rotations, enrolment, encryption key, pairings, sender list and groups as needed. It returns a
// *relayError if the relay cannot be used. If urgent is set, it ignores an earlier failure's backoff.
//
// If the host is enrolled and only has to publish its records again, as after a restore, openSession
// first calls beforePublishing, unless that is nil.
func (rt *relayTransport) openSession(ctx context.Context, url string, urgent bool, beforePublishing func(*session) error) (*session, error) {
	defer rt.takeTurn(ctx)()
	c, err := rt.clientFor(url)
	if err != nil { // config.json was edited to hold an invalid URL
		return nil, &relayError{state: hostdb.RelayUnavailable, detail: err.Error()}
	}
	r, err := rt.db.Load(ctx, hostdb.LoadRelay, url)
	if err != nil {
		return nil, err
	}
	firstAttempt := !rt.triedRelay.Swap(true)
	if !urgent && isBackingOff(r, firstAttempt, rt.now()) {
		return nil, &relayError{state: r.State, detail: r.Detail, cause: r.Cause, backingOff: true}
	}

	s := &session{env: rt.env, transport: rt, url: url, client: c, hostKey: rt.self.Keyring().Key, opened: rt.now(),
		continued: rt.now(), knownKeys: encKeyCache{}}
	doubts := rt.sessions.doubtCount()
	if err := s.checkKey(); err != nil {
		return nil, err
	}
	info, err := s.fetchInfo(ctx, r)
	expectsKey := !r.Key.IsZero() || r.Expected != ""
	if statusOf(err) == http.StatusNotFound && !expectsKey {
		s.v1 = true
		return s, s.openV1(ctx, r)
	}
	if err != nil {
		return nil, s.translateError(err)
	}
	if err := rt.checkRelayKey(ctx, r, info.RelayKey); err != nil {
		return nil, err
	}
	s.relayKey, s.epoch, s.newEpoch = info.RelayKey, info.Epoch, r.Epoch != info.Epoch
	s.published = newPublishedInfo(info)
	s.stamp = s.stampInfo(info, doubts)
	rt.budget.SetLimit(cmp.Or(info.PushesPerMinute, pace.DefaultRelayLimit))

	if info.You, err = s.establishAccess(ctx, r, info); err != nil {
		return nil, err
	}
	if err := s.resendAfterOutage(ctx, info.StartID); err != nil {
		return nil, err
	}
	if beforePublishing != nil && !s.enrolled {
		if err := s.ifRepublishing(ctx, beforePublishing); err != nil {
			return nil, err
		}
	}
	if err := s.syncRecords(ctx, info.You); err != nil {
		return nil, err
	}

	if !hostdb.IsWorking(r.State) && r.State != "" {
		if err := rt.db.Write(ctx, hostdb.RetrySessionFaults); err != nil {
			return nil, err
		}
	}
	return s, rt.updateLink(ctx, url, func(l *hostdb.Link) {
		setLimits(l, info)
		l.Enrolled = true
	})
}

// isBackingOff reports whether the backoff that an earlier failure stored in r forbids a new session.
// firstAttempt is set if this process has not tried to open one yet.
func isBackingOff(r *hostdb.Relay, firstAttempt bool, now time.Time) bool {
	// A new process skips the wait for a fix that happens elsewhere, so that daemon --once works
	// right after an approval, or after another host has left.
	fixedElsewhere := r.State == hostdb.RelayPending || r.Cause.IsConflict()
	if firstAttempt && fixedElsewhere {
		return false
	}
	left := r.HoldUntil - now.UnixMilli()
	if left > longestBackoff(r.Holds).Milliseconds() { // the clock was set back after the backoff began
		return false
	}
	return left > 0
}

// Timeouts for the relay's info request, normally and after the relay was unreachable.
const (
	infoTimeout            = 15 * time.Second
	infoTimeoutAfterOutage = 4 * time.Second
)

// fetchInfo requests the relay's info, and returns the client's error as it is.
func (s *session) fetchInfo(ctx context.Context, r *hostdb.Relay) (client.Info, error) {
	// Use a shorter timeout once the relay is known to be down. Otherwise a hanging relay
	// would delay every round as much as the first. A daemon has no rounds, and must not give up
	// early on a relay that a whole fleet is reconnecting to: its next request would queue again.
	timeout := infoTimeout
	if r.State == hostdb.RelayDown && !s.isDaemon.Load() {
		timeout = infoTimeoutAfterOutage
	}
	ctx, cancel := context.WithTimeout(ctx, timeouts.Of(timeout))
	defer cancel()
	return s.client.Info(ctx, new(s.relayCaller()))
}

// establishAccess gets this host enrolled under its current key, also after the relay was restored or
// has moved. It returns the relay's record of the host from before any new enrolment, or nil if it had none.
func (s *session) establishAccess(ctx context.Context, r *hostdb.Relay, info client.Info) (*client.You, error) {
	if err := s.detectRestore(ctx, r, info); err != nil {
		return nil, err
	}
	you, accessErr := s.ensureRotated(ctx, r, info.You)
	if accessErr == nil {
		accessErr = s.ensureEnrolled(ctx, you)
	}
	// A host that has no access here may have it at the relay's new URL.
	if err := s.followMove(ctx, info.Move, accessErr == nil); err != nil {
		return nil, err
	}
	if accessErr != nil {
		return nil, accessErr
	}
	return you, s.detectClone(ctx, you)
}

// syncRecords publishes the host's records that the relay lacks, according to you, and updates the peers'.
func (s *session) syncRecords(ctx context.Context, you *client.You) error {
	if err := s.confirmRotations(ctx); err != nil {
		return err
	}
	if err := s.publishEncKey(ctx, you); err != nil {
		return err
	}
	if err := s.confirmSenderList(ctx, you); err != nil {
		return err
	}
	return s.syncPeers(ctx, s.newEpoch || s.enrolled)
}

// ifRepublishing calls do if the host has published its records before, and must do so again.
func (s *session) ifRepublishing(ctx context.Context, do func(*session) error) error {
	r, err := s.db.Load(ctx, hostdb.LoadRelay, s.url)
	if err != nil || r.AdFor != "" || r.AdAt == 0 {
		return err
	}
	return do(s)
}

// continueSession replaces the current session with a fresh one that has the same info. It makes
// only the requests that are due, which is usually none. It returns nil if the info is not
// current, and the caller must then open a session.
func (rt *relayTransport) continueSession(ctx context.Context, previous *session) (*session, error) {
	if !rt.hasCurrentInfo(previous) {
		return nil, nil
	}
	defer rt.takeTurn(ctx)()
	s := previous.clone()
	s.continued, s.enrolled, s.pairing = rt.now(), false, false
	if err := s.checkKey(); err != nil {
		return nil, err
	}
	if err := s.syncPeers(ctx, false); err != nil || !rt.hasCurrentInfo(s) {
		return nil, err
	}
	rt.sessions.set(s)
	return s, nil
}

// syncPeers updates the pairings, the peers' keys, the sender list and the groups, and acks
// any receipts that wait for that. If lookUp is set, it looks up the keys even if that is not due.
func (s *session) syncPeers(ctx context.Context, lookUp bool) error {
	if err := s.syncPairings(ctx); err != nil {
		return err
	}
	if err := s.lookUpRotations(ctx, lookUp); err != nil {
		return err
	}
	if err := s.publishSenderList(ctx); err != nil {
		return err
	}
	if err := s.syncGroups(ctx); err != nil {
		return err
	}
	return s.ackReceipts(ctx)
}

// checkRelayKey compares the key that a relay presents with the pinned or expected one, and
// pins it on first use. r may be stale, so it serves only to skip the write. The
// transaction reloads it, in case the operator has set another key meanwhile.
func (rt *relayTransport) checkRelayKey(ctx context.Context, r *hostdb.Relay, served wire.PublicKey) error {
	if r.Expected == "" && r.Served == "" && served == r.Key && !r.PinIsInherited {
		return nil
	}
	fp, mismatch := served.Fingerprint(), ""
	err := rt.db.Write(ctx, func(t *hostdb.Tx) error {
		r, err := hostdb.EnsureRelay(t, r.URL)
		if err != nil {
			return err
		}
		want := r.Expected
		if want == "" && !r.Key.IsZero() {
			want = r.Key.Fingerprint()
		}
		if want == "" || want == fp {
			_, err := hostdb.PinRelay(t, r, served, r.Expected != "")
			return err
		}
		mismatch = fmt.Sprintf("the relay presents the key %s, not %s", fp, want)
		if r.Served == fp {
			return nil
		}
		if err := hostdb.SetServedKey(t, r.URL, fp); err != nil {
			return err
		}
		return hostdb.Audit(t, "relay.key_changed", fmt.Sprintf("%s presents the key %s, not %s", r.URL, fp, want))
	})
	if err == nil && mismatch != "" {
		err = &relayError{state: hostdb.RelayMismatch, detail: mismatch}
	}
	return err
}

// publishedInfo is a relay's version, features and limits at the start of a session. It is zero for a
// v1 relay. It is a plain value without a lock: each copy of a session has its own, and any goroutine
// that has the session may read its fields.
type publishedInfo struct {
	version    string
	olderRelay bool   // its info has no tag, so it cannot report changes in a poll
	issuer     string // see client.Info
	features   client.Features
	limits     client.Limits
	quotaBytes int64         // the most that may wait for one peer
	shareItems int64         // max_sender_items, or 0
	maxUnacked int64         // how many receipts may wait for a later ack
	maxStream  time.Duration // see client.Info
}

func newPublishedInfo(info client.Info) publishedInfo {
	shareItems := info.Served["max_sender_items"]
	return publishedInfo{
		version:    info.Version,
		olderRelay: info.Tag == "",
		issuer:     info.Issuer,
		features:   info.Features,
		limits:     info.Limits,
		quotaBytes: cmp.Or(min(info.Served["max_sender_bytes"], info.Served["max_queue_bytes"]), math.MaxInt64),
		shareItems: shareItems,
		maxUnacked: min(maxUnackedReceipts, shareItems/10, info.Served["max_queue_items"]/10),
		maxStream:  info.MaxStream,
	}
}
