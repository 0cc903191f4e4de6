package host

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/relayclient"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// relayError is a relay that can't be used in this pass, or not to the end: the
// state to show and why. With hold the relay is left alone for a while.
type relayError struct {
	state, detail string
	cause         cause
	hold          bool
	wait          time.Duration // left alone for so long, however often
	reason        string        // the relay's code of a refused token
	backingOff    bool          // still left alone for what went wrong before
	pushOnly      bool          // the relay responds, and only pushes fail
	rateLimited   bool          // an enrolment got 429
}

func (e *relayError) Error() string { return e.state + ": " + e.detail }

// session is a relay in use: its pinned key is verified, this host is enrolled.
type session struct {
	*env
	transport *relayTransport

	url      string
	client   *relayclient.Client
	relayKey wire.PublicKey // the relay's
	hostKey  wire.PublicKey // this host's, when it was opened
	epoch    string
	limits   relayclient.Limits
	features relayclient.Features
	v1       bool
	opened   time.Time
	enrolled bool      // in this pass
	renewAt  time.Time // when to look for the next token, zero without one
}

// How long a relay may take to say who it is, at first and after it has been silent.
const (
	infoTimeout            = 15 * time.Second
	infoTimeoutAfterOutage = 4 * time.Second
)

// openSession asks the relay who it is and whom it knows, and puts right what
// is not: epoch, rotations, enrolment, sealing key, sender list. A *trouble
// says why there is no session.
func (rt *relayTransport) openSession(ctx context.Context, url string) (*session, error) {
	c, err := rt.clientFor(url)
	if err != nil { // somebody wrote it into config.json
		return nil, &relayError{state: relayUnavailable, detail: err.Error()}
	}
	r, err := lookUp(ctx, rt.db, loadRelay, url)
	if err != nil {
		return nil, err
	}
	// A new process asks for approval at once, so that daemon --once works right after it.
	if first := !rt.triedRelay.Swap(true); first && r.state == relayPending {
		r.holdUntil = 0
	}
	// More than the whole wait is left when a wrong clock was set right since.
	if left := r.holdUntil - rt.now().UnixMilli(); left > 0 && left <= refusalBackoff(max(r.holds, 1)).Milliseconds() {
		return nil, &relayError{state: r.state, detail: r.detail, cause: r.cause, backingOff: true}
	}
	s := &session{env: rt.env, transport: rt, url: url, client: c, hostKey: rt.self.publicKey(), opened: rt.now()}
	caller := rt.relayCaller()
	// The LAN has its turn after the relay: one that hangs may not cost each tick
	// as long as the first.
	timeout := infoTimeout
	if r.state == relayDown {
		timeout = infoTimeoutAfterOutage
	}
	infoCtx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	info, err := c.Info(infoCtx, &caller)
	if statusOf(err) == http.StatusNotFound && r.key.IsZero() && r.expected == "" {
		s.v1 = true
		return s, s.openV1(ctx, r)
	}
	if err != nil {
		return nil, s.translateError(err)
	}
	if err := rt.checkRelayKey(ctx, r, info.RelayKey); err != nil {
		return nil, err
	}
	s.relayKey, s.epoch, s.limits, s.features = info.RelayKey, info.Epoch, info.Limits, info.Features
	if err := s.detectRestore(ctx, r, info); err != nil {
		return nil, err
	}
	if info.You, err = s.ensureRotated(ctx, r.state, info.You); err != nil {
		return nil, err
	}
	if err := s.ensureEnrolled(ctx, info.You); err != nil {
		return nil, err
	}
	if err := s.publishEncKey(ctx, info.You); err != nil {
		return nil, err
	}
	if err := s.lookUpRotations(ctx, r.epoch != s.epoch || s.enrolled); err != nil {
		return nil, err
	}
	if err := s.publishSenderList(ctx); err != nil {
		return nil, err
	}
	if !worked(r.state) && r.state != "" {
		if err := rt.db.write(ctx, func(t *tx) error { return afterOutage(t, url) }); err != nil {
			return nil, err
		}
	}
	return s, rt.updateLink(ctx, url, func(l *link) {
		l.setLimits(info)
		l.enrolled = true
	})
}

// translateError turns a call's error into trouble. A relay that no longer knows this
// host is asked again in the next pass; one that took it a moment ago and then
// refused it is left alone for a while.
func (s *session) translateError(err error) error {
	var status *relayclient.StatusError
	switch {
	case errors.Is(err, context.Canceled):
		return err
	case errors.As(err, &status) && status.Status == http.StatusUnauthorized:
		if err := s.db.write(context.Background(), func(t *tx) error { return forgetEnrolment(t, s.url) }); err != nil {
			return err
		}
		switch {
		case status.Code == codeDenied:
			return &relayError{state: relayDenied, hold: true, detail: status.Error()}
		case status.Code == codeSessionExpired && !s.enrolled:
			return &relayError{state: relayOver, detail: "the account token for this session has expired"}
		case !s.enrolled:
			return &relayError{state: relayUnavailable, detail: "a signed request was rejected: " + status.Error(), cause: causeOf(err)}
		}
		if d := s.now().Sub(status.Date); !status.Date.IsZero() && (d > wire.HopSkew || d < -wire.HopSkew) {
			return &relayError{state: relaySkew, hold: true,
				detail: fmt.Sprintf("the relay's clock differs from this host's by %s: correct the clock that is wrong", d.Abs().Round(time.Second))}
		}
		return &relayError{state: relayRefused, hold: true, detail: "a signed request was rejected right after enrolment: " + status.Error(), cause: causeOf(err)}
	case errors.As(err, &status):
		return &relayError{state: relayUnavailable, detail: status.Error(), cause: causeOf(err)}
	case errors.Is(err, relayclient.ErrUnreachable):
		return &relayError{state: relayDown, detail: err.Error(), cause: causeOf(err)}
	case errors.Is(err, relayclient.ErrBadAnswer):
		return &relayError{state: relayBadAnswer, detail: err.Error()}
	}
	return err
}

// forgetEnrolment makes the next session enrol and publish its records again.
func forgetEnrolment(t *tx, url string) error {
	return t.exec("UPDATE relays SET enrolled = '', ad_for = '', senders_for = '' WHERE url = ?", url)
}

// checkRelayKey compares the key that a relay shows with the one it must have.
// One that is not known yet is pinned. What the owner said meanwhile counts: r
// is only good enough to see that nothing has to be done.
func (rt *relayTransport) checkRelayKey(ctx context.Context, r *relayRow, served wire.PublicKey) error {
	if r.expected == "" && r.served == "" && served == r.key {
		return nil
	}
	fp, mismatch := served.Fingerprint(), ""
	err := rt.db.write(ctx, func(t *tx) error {
		r, err := ensureRelay(t, r.url)
		if err != nil {
			return err
		}
		want := r.expected
		if want == "" && !r.key.IsZero() {
			want = r.key.Fingerprint()
		}
		if want == "" || want == fp {
			_, err := pinRelay(t, r, served, r.expected != "")
			return err
		}
		mismatch = fmt.Sprintf("the relay presents the key %s, not %s", fp, want)
		if r.served == fp {
			return nil
		}
		if err := t.exec("UPDATE relays SET served = ? WHERE url = ?", fp, r.url); err != nil {
			return err
		}
		return audit(t, "relay.key_changed", fmt.Sprintf("%s presents the key %s, not %s", r.url, fp, want))
	})
	if err == nil && mismatch != "" {
		err = &relayError{state: relayMismatch, detail: mismatch}
	}
	return err
}

// ensureRotated brings the relay up to this host's current key, and returns how
// it then knows the host. A relay that knew the host and no longer does has been
// restored: it gets all rotations again before the host enrols, or the mail and
// the name would stay with an old key. state is that of the last pass.
func (s *session) ensureRotated(ctx context.Context, state string, you *relayclient.You) (*relayclient.You, error) {
	rotated, err := s.sendRotations(ctx)
	if err != nil {
		return nil, err
	}
	if rotated {
		info, err := s.client.Info(ctx, new(s.relayCaller()))
		if err != nil {
			return nil, s.translateError(err)
		}
		you = info.You
	}
	if you != nil {
		return you, nil
	}
	restored, err := readValue(ctx, s.db, func(t *tx) (bool, error) {
		l, err := loadLink(t, s.url)
		if err != nil {
			return false, err
		}
		// An expired token explains it too, unless enrolling with a new one has failed.
		token, err := loadSession(t, s.url)
		return l.enrolled && (!token.over(t.now, state) || state == relayEnrolFailed), err
	})
	if err != nil || !restored {
		return nil, err
	}
	if err := s.recoverFromRestore(ctx, s.epoch, "the relay lost this host's enrolment"); err != nil {
		return nil, err
	}
	return s.ensureRotated(ctx, state, nil) // once: recoverFromRestore has cleared link.enrolled
}

// enrolmentID names what an enrolment holds for.
func (s *session) enrolmentID() string {
	return s.relayKey.String() + " " + s.epoch + " " + s.self.publicKey().String()
}

// ensureEnrolled enrols this host unless the relay knows it under this name and key.
func (s *session) ensureEnrolled(ctx context.Context, you *relayclient.You) error {
	r, err := lookUp(ctx, s.db, loadRelay, s.url)
	if err != nil {
		return err
	}
	want := s.enrolmentID()
	if you != nil && you.Key == s.self.publicKey() && wire.FoldName(you.Host) == s.self.hostID() {
		if r.enrolled != want {
			s.transport.dropInvite(s.url) // the response to the enrolment may have been lost
			if err := s.db.exec(ctx, "UPDATE relays SET enrolled = ? WHERE url = ?", want, s.url); err != nil {
				return err
			}
		}
		return s.renewToken(ctx)
	}
	over, cred, err := s.enrolWithNewToken(ctx)
	if err != nil {
		return err
	}
	s.enrolled = true
	return s.db.write(ctx, func(t *tx) error {
		row := newSessionRow(cred, s.now())
		if err := row.store(t, s.url); err != nil {
			return err
		}
		if cred != nil {
			s.renewAt = time.UnixMilli(row.renewAt)
		}
		if r.enrolled == want && !over {
			if err := audit(t, "relay.enrolment_lost", s.url); err != nil {
				return err
			}
		}
		// A relay that did not know this host has lost its key and its list, too.
		if err := t.exec("UPDATE relays SET enrolled = ?, ad_for = '', senders_for = '' WHERE url = ?", want, s.url); err != nil || over {
			return err
		}
		return audit(t, "relay.enrolled", s.url)
	})
}
