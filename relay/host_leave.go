package relay

import (
	"cmp"
	"context"
	"errors"
	"strconv"
	"strings"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/wire"
)

var (
	errHasMail     = newError(Conflict, wire.CodeHasMail, "this host's queue has mail: pull and ack it first")
	errHasHeldMail = newError(Conflict, wire.CodeHasHeldMail, "the relay holds mail for this host, which its operator must release or discard")
)

// LeaveCandidates is [Relay.Candidates] for the requests of a host that is leaving, which need no session.
func (r *Relay) LeaveCandidates(ctx context.Context, h SignedHeaders) ([]Candidate, error) {
	list, err := r.Candidates(ctx, h)
	for i := range list {
		if errors.Is(list[i].refusal, errSessionExpired) {
			list[i].refusal = nil
		}
	}
	return list, err
}

// LeaveChallenge returns a challenge for [Relay.Leave]: one from [Relay.Challenge], with the time.
func (r *Relay) LeaveChallenge(ctx context.Context, caller Caller) (string, error) {
	challenge, err := r.Challenge(ctx, caller.Name, caller.Key.String())
	if err != nil {
		return "", err
	}
	return challenge + "." + strconv.FormatInt(r.now().UnixMilli(), 10), nil
}

// parseLeaveChallenge removes the time, which the caller has signed. It refuses a challenge from
// before this relay started, because a database that went back to a snapshot has lost its use.
func (r *Relay) parseLeaveChallenge(text string) (string, error) {
	challenge, at, _ := strings.Cut(text, ".")
	issued, err := strconv.ParseInt(at, 10, 64)
	if err != nil {
		return "", errBadChallenge
	}
	started := r.started.UnixMilli()
	if issued < started && started <= r.now().UnixMilli() { // unless the clock was set back
		return "", errBadChallenge
	}
	return challenge, nil
}

// Leave ends the caller's enrolment, unless its queue has mail. Unlike [Control.ForgetHosts], it keeps
// the operator's decisions about the host. It uses up the challenge, which is from
// [Relay.LeaveChallenge], so that the request cannot be replayed.
func (r *Relay) Leave(ctx context.Context, caller Caller, challenge string) error {
	challenge, err := r.parseLeaveChallenge(challenge)
	if err != nil {
		return err
	}
	if _, err := r.useChallenge(ctx, caller.Key, func(open string) bool { return open == challenge }); err != nil {
		return err
	}
	var refusal error // returned after the commit, which uses up a shared challenge
	err = r.update(ctx, func(tx *txn) error {
		refusal = nil
		e, err := tx.checkMayLeave(caller.Key)
		if err == nil && r.Shared() {
			err = tx.consumeSharedChallenge(e.Key, challenge)
		}
		if err != nil {
			return err
		}
		tx.Prefetch(func() {
			_, _ = tx.Queue(e.Key)
			_, _ = ReadWatch(tx, e.Key)
		})
		switch q, err := tx.Queue(e.Key); {
		case err != nil:
			return err
		case q.Items > q.Held.Items:
			refusal = errHasMail
		case q.Items > 0:
			refusal = errHasHeldMail
		default:
			return tx.leave(e, Action{Actor: "host", Reason: "the host has left"})
		}
		return nil
	})
	return cmp.Or(err, refusal)
}

// checkMayLeave is recheckCaller without the session. It returns the key's enrolment.
func (tx *txn) checkMayLeave(key wire.PublicKey) (store.Enrolment, error) {
	e, err := liveEnrolment(tx, key, errUnauthenticated)
	if err != nil {
		return e, err
	}
	if err := tx.r.checkAccess(tx, e, tx.r.now()); !errors.Is(err, errSessionExpired) {
		return e, err
	}
	// Even after the issuer's denial has expired, a new host with this name must revoke this one.
	denied, err := issuerDenied(tx, e, tx.r.now())
	if denied {
		return e, errSessionExpired
	}
	return e, err
}

func (tx *txn) leave(e store.Enrolment, act Action) error {
	// The log keeps each kind separately, so hosts that leave cannot displace other entries.
	entry := newActionEntry("leave", act.Actor, act.Reason, tx.r.now())
	entry.Host = &hostEntry{e.Key, e.Key.Fingerprint(), e.Name}
	if err := tx.endWatch(e.Key); err != nil {
		return err
	}
	if err := tx.removeJobApproval(e); err != nil {
		return err
	}
	if err := tx.recordDeparture(Departure{e, entry.at}); err != nil {
		return err
	}
	errState := tx.removeHostState(e.Key)
	errSlots := tx.saveSlots(state.Pairing+e.Key.String(), nil)
	errLog := tx.logAction(entry)
	return cmp.Or(errState, errSlots, errLog)
}
