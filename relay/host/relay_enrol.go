package host

import (
	"context"
	"errors"
	"net/http"
	"time"

	"github.com/agentmbx/agentmbx/relay/client"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
)

// ensureRotated sends the relay any pending key rotations and returns its updated record of
// this host, or nil if it has none. A relay that has forgotten the host has been restored.
// It must get the rotations that it lacks before the host enrols, or the mail and the name would
// stay with an old key. before is the stored state from before the request for you.
func (s *session) ensureRotated(ctx context.Context, before *hostdb.Relay, you *client.You) (*client.You, error) {
	sent, err := s.sendRotations(ctx, you != nil)
	if err != nil {
		return nil, err
	}
	r, err := s.db.Load(ctx, hostdb.LoadRelay, s.url)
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
	restored, err := s.db.ReadValue(ctx, func(t *hostdb.Tx) (bool, error) {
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
		if err := s.db.Write(ctx, func(t *hostdb.Tx) error { return s.recordLostKey(t, sent.unexplained[0]) }); err != nil {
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
	return true, s.db.Write(ctx, func(t *hostdb.Tx) error { return hostdb.ForgetEnrolment(t, s.url) })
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
	r, err := s.db.Load(ctx, hostdb.LoadRelay, s.url)
	if err != nil {
		return err
	}
	want := s.enrolmentID()
	if you != nil && you.Key == s.self.PublicKey() && you.Host == s.self.Name() { // 0.5.x hosts compare the spelling
		if r.Enrolled != want {
			s.transport.dropInvite(s.url) // the response to the enrolment may have been lost
			if err := s.db.Write(ctx, func(t *hostdb.Tx) error { return hostdb.SetEnrolled(t, s.url, want) }); err != nil {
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
	return s.db.Write(ctx, func(t *hostdb.Tx) error {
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
