package host

import (
	"cmp"
	"context"
	"errors"
	"fmt"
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
// It has no lock. Only the goroutine that opens or continues a session writes its fields. Once a pass
// has put it in the sessionHolder, the dispatcher, its jobs and the long poll read it at the same time,
// so a change requires a copy. Copies share the client, the encKeyCache and the transport, which has
// the state that outlives a session. A command opens a session of its own.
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

// relayCaller returns the signer of the session's requests. Its key stays the same after a
// rotation, because the session's sequence numbers mean other items in the new key's queue.
func (s *session) relayCaller() client.Caller {
	return client.Caller{Host: s.self.Name(), Key: s.hostKey}
}

// Timeouts for the relay's info request, normally and after the relay was unreachable.
const (
	infoTimeout            = 15 * time.Second
	infoTimeoutAfterOutage = 4 * time.Second
)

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
	r, err := hostdb.Load(ctx, rt.db, hostdb.LoadRelay, url)
	if err != nil {
		return nil, err
	}
	// A new process skips the wait for a fix that happens elsewhere, so that daemon --once works
	// right after an approval, or after another host has left.
	fixedElsewhere := r.State == hostdb.RelayPending || r.Cause.IsConflict()
	if first := !rt.triedRelay.Swap(true); first && fixedElsewhere {
		urgent = true
	}
	// Ignore a backoff that has more than its full duration left, because the clock has been
	// corrected since it began.
	if left := r.HoldUntil - rt.now().UnixMilli(); !urgent && left > 0 && left <= longestBackoff(r.Holds).Milliseconds() {
		return nil, &relayError{state: r.State, detail: r.Detail, cause: r.Cause, backingOff: true}
	}
	s := &session{env: rt.env, transport: rt, url: url, client: c, hostKey: rt.self.Keyring().Key, opened: rt.now(),
		continued: rt.now(), knownKeys: newEncKeyCache()}
	doubts := rt.sessions.doubtCount()
	if err := s.checkKey(); err != nil {
		return nil, err
	}
	caller := s.relayCaller()
	// Use a shorter timeout once the relay is known to be down. Otherwise a hanging relay
	// would delay every round as much as the first. A daemon has no rounds, and must not give up
	// early on a relay that a whole fleet is reconnecting to: its next request would queue again.
	timeout := infoTimeout
	if r.State == hostdb.RelayDown && !rt.isDaemon.Load() {
		timeout = infoTimeoutAfterOutage
	}
	infoCtx, cancel := context.WithTimeout(ctx, timeouts.Of(timeout))
	defer cancel()
	info, err := c.Info(infoCtx, &caller)
	if statusOf(err) == http.StatusNotFound && r.Key.IsZero() && r.Expected == "" {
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
	if err := s.detectRestore(ctx, r, info); err != nil {
		return nil, err
	}
	if info.You, err = s.ensureRotated(ctx, r, info.You); err == nil {
		err = s.ensureEnrolled(ctx, info.You)
	}
	if err := cmp.Or(s.followMove(ctx, info.Move, err == nil), err); err != nil {
		return nil, err
	}
	if err := s.detectClone(ctx, info.You); err != nil {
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
	if err := s.confirmRotations(ctx); err != nil {
		return nil, err
	}
	if err := s.publishEncKey(ctx, info.You); err != nil {
		return nil, err
	}
	if err := s.confirmSenderList(ctx, info.You); err != nil {
		return nil, err
	}
	if err := s.syncPeers(ctx, s.newEpoch || s.enrolled); err != nil {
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

// ifRepublishing calls do if the host has published its records before, and must do so again.
func (s *session) ifRepublishing(ctx context.Context, do func(*session) error) error {
	r, err := hostdb.Load(ctx, s.db, hostdb.LoadRelay, s.url)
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
	s := *previous
	s.continued, s.enrolled, s.pairing = rt.now(), false, false
	if err := s.checkKey(); err != nil {
		return nil, err
	}
	if err := s.syncPeers(ctx, false); err != nil || !rt.hasCurrentInfo(&s) {
		return nil, err
	}
	rt.sessions.set(&s)
	return &s, nil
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
	err := rt.db.Write(ctx, func(t *tx) error {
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

// ensureRotated sends the relay any pending key rotations and returns its updated record of
// this host, or nil if it has none. A relay that has forgotten the host has been restored.
// It must get the rotations that it lacks before the host enrols, or the mail and the name would
// stay with an old key. before is the stored state from before the request for you.
func (s *session) ensureRotated(ctx context.Context, before *hostdb.Relay, you *client.You) (*client.You, error) {
	sent, err := s.sendRotations(ctx, you != nil)
	if err != nil {
		return nil, err
	}
	r, err := hostdb.Load(ctx, s.db, hostdb.LoadRelay, s.url)
	if err != nil {
		return nil, err
	}
	// Another process may have enrolled or sent a rotation since you was fetched.
	justEnrolled := r.Enrolled != "" && r.Enrolled != before.Enrolled
	mayBeKnown := justEnrolled || len(s.self.Keyring().Rotations) > 0
	mayBeStale := you == nil && mayBeKnown
	if sent.accepted || mayBeStale {
		info, err := s.client.Info(ctx, new(s.relayCaller()))
		if err != nil {
			return nil, s.translateError(err)
		}
		you = info.You
	}
	if err := s.checkKey(); err != nil || you != nil {
		return you, err
	}
	if err := s.checkNotLeft(ctx); err != nil {
		return nil, err
	}
	restored, err := hostdb.ReadValue(ctx, s.db, func(t *tx) (bool, error) {
		l, err := hostdb.LoadLink(t, s.url)
		if err != nil {
			return false, err
		}
		token, err := hostdb.LoadSession(t, s.url)
		return l.Enrolled && !s.isExplainedByToken(token, before, t.Now), err
	})
	if err != nil || !restored {
		return nil, err
	}
	if denied, err := s.detectDenial(ctx); err != nil || denied {
		return nil, err
	}
	if len(sent.unexplained) > 0 { // the old key was enrolled in this store, and its successor is not
		if err := s.db.Write(ctx, func(t *tx) error { return s.recordLostKey(t, sent.unexplained[0]) }); err != nil {
			return nil, err
		}
	}
	if err := s.recoverFromRestore(ctx, s.epoch, "the relay lost or ended this host's enrolment"); err != nil {
		return nil, err
	}
	return s.ensureRotated(ctx, before, nil) // recurses once, because recoverFromRestore cleared Link.Enrolled
}

// detectDenial reports whether a denial explains why the relay's info left out this host, and if so
// makes the host enrol again. A session that ended early is no such explanation: the relay may have
// gone back to a snapshot.
func (s *session) detectDenial(ctx context.Context) (bool, error) {
	refusal, err := s.probeAccess(ctx)
	if refusal == nil || refusal.Code != codeDenied { // without a refusal, another process may have enrolled after a restore
		return false, err
	}
	return true, s.db.Write(ctx, func(t *tx) error { return hostdb.ForgetEnrolment(t, s.url) })
}

// probeAccess returns the relay's refusal of a pull, or nil if it serves this host. The response of a
// busy or failing relay is an error, because it does not show whether the host has access.
func (s *session) probeAccess(ctx context.Context) (*client.StatusError, error) {
	err := s.client.PullNothing(ctx, s.relayCaller(), s.epoch)
	status, responded := errors.AsType[*client.StatusError](err)
	if responded && status.Status < http.StatusInternalServerError && !client.CauseOf(err).Busy {
		return status, nil
	}
	return nil, s.translateError(err)
}

// isExplainedByToken reports whether the lack of a valid token explains why a hosted relay does not
// know this host. It does not if the relay accepted a new token and still refused the host, whose
// former key may be in the way after a restore.
func (s *session) isExplainedByToken(token hostdb.Session, r *hostdb.Relay, now int64) bool {
	if token.Ends <= 0 {
		return false
	}
	tokenAccepted := token.Reason == "" || r.Cause.IsConflict()
	if r.State == hostdb.RelayEnrolFailed && tokenAccepted && len(s.self.Keyring().Rotations) > 0 {
		return false
	}
	return token.Expired(now, r.State) || hostdb.IsRefusal(r.State)
}

// enrolmentID returns the relay key, epoch and host key for which an enrolment is valid.
func (s *session) enrolmentID() string {
	return s.relayKey.String() + " " + s.epoch + " " + s.self.PublicKey().String()
}

// ensureEnrolled enrols this host unless the relay knows it under this name and key.
func (s *session) ensureEnrolled(ctx context.Context, you *client.You) error {
	r, err := hostdb.Load(ctx, s.db, hostdb.LoadRelay, s.url)
	if err != nil {
		return err
	}
	want := s.enrolmentID()
	if you != nil && you.Key == s.self.PublicKey() && you.Host == s.self.Name() { // 0.5.x hosts compare the spelling
		if r.Enrolled != want {
			s.transport.dropInvite(s.url) // the response to the enrolment may have been lost
			if err := s.db.Write(ctx, func(t *tx) error { return hostdb.SetEnrolled(t, s.url, want) }); err != nil {
				return err
			}
		}
		return s.renewToken(ctx)
	}
	expired, cred, err := s.enrolWithNewToken(ctx)
	if err != nil {
		return err
	}
	s.enrolled = true
	return s.db.Write(ctx, func(t *tx) error {
		row := newSessionRow(cred, s.now())
		if err := s.saveSession(t, row); err != nil {
			return err
		}
		if cred != nil {
			s.renewAt = time.UnixMilli(row.RenewAt)
		}
		if r.Enrolled == want && !expired {
			if err := hostdb.Audit(t, "relay.enrolment_lost", s.url); err != nil {
				return err
			}
		}
		// A relay that did not know this host also lacks its encryption key and sender list.
		if err := hostdb.SetNewlyEnrolled(t, s.url, want); err != nil || expired {
			return err
		}
		return hostdb.Audit(t, "relay.enrolled", s.url)
	})
}
