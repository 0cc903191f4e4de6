package relay

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// MaxForget is the maximum number of hosts in one call of [Control.ForgetHosts].
const MaxForget = 100

// forgottenHost is the value of state.PolicyForgotten. It keeps the key subject to
// a block or a purge of its account.
type forgottenHost struct {
	Account string `json:"account,omitempty"`
	// Routine is set if the host has left, or the sweep forgot it and it had no approval to lose. Such
	// a removal refuses no host, and hosts can cause any number, so pruneDepartures applies to it.
	Routine bool `json:"routine,omitempty"`
}

// Reasons why a host was not forgotten.
const (
	ProblemNotEnrolled = "not enrolled"
	ProblemRevoked     = "it is revoked, and a revocation is permanent"
	ProblemHasMail     = "its queue has mail: hold and discard the items, or let them expire"
	ProblemSeen        = "it has been seen since"
	problemUnobserved  = "it may have been seen since: the count began again at a restore, a new epoch or a clock change"
)

// HostOutcome reports whether an action was applied to a host.
type HostOutcome struct {
	Key     wire.PublicKey `json:"key,omitzero"`
	Name    string         `json:"name"`
	Done    bool           `json:"done"`
	Problem string         `json:"problem,omitempty"`
}

// ForgetHosts removes live enrolments with empty queues in one transaction. Their keys
// may enrol again and then continue with their sequence numbers, dedup rows and denials.
// Unless idleSince is zero, it skips the hosts that were seen since its
// [Control.AbsenceCutoff]. A former key selects its host.
// For a host that has left, it removes what [Relay.Leave] kept.
func (r *Control) ForgetHosts(ctx context.Context, keys []wire.PublicKey, idleSince time.Time, act Action) (list []HostOutcome, err error) {
	if len(keys) == 0 || len(keys) > MaxForget {
		return nil, fmt.Errorf("%w: specify 1 to %d hosts per request, got %d", ErrBadAction, MaxForget, len(keys))
	}
	return r.forgetChosen(ctx, act, false, func(tx *txn) ([]wire.PublicKey, time.Time, error) {
		cutoff, err := r.AbsenceCutoff(tx, idleSince)
		return keys, cutoff, err
	})
}

// forgetChosen forgets the hosts that choose returns, in the same transaction.
func (r *Control) forgetChosen(ctx context.Context, act Action, bySweep bool, choose func(*txn) (keys []wire.PublicKey, idleSince time.Time, err error)) (list []HostOutcome, err error) {
	err = r.runAdminAction(ctx, "forget", act, func(tx *txn, entry *actionEntry) (bool, error) {
		keys, idleSince, err := choose(tx)
		if err != nil {
			return false, err
		}
		list = make([]HostOutcome, len(keys))
		var logged hostsEntry
		for i, key := range keys {
			o, err := tx.forgetHost(key, idleSince, bySweep)
			if err != nil {
				return false, fmt.Errorf("forget %s: %w", key.Fingerprint(), err)
			}
			list[i] = o
			if o.Done {
				logged.Hosts = append(logged.Hosts, hostEntry{o.Key, o.Key.Fingerprint(), o.Name})
			}
		}
		entry.Change = logged
		return len(logged.Hosts) > 0, nil
	})
	if err != nil {
		return nil, err
	}
	return list, nil
}

func (tx *txn) forgetHost(key wire.PublicKey, idleSince time.Time, bySweep bool) (o HostOutcome, err error) {
	if key, err = CurrentKey(tx, key); err != nil {
		return o, err
	}
	e, err := lastEnrolment(tx, key)
	o = HostOutcome{Key: key, Name: e.Name}
	if errors.Is(err, store.ErrNotFound) {
		o.Problem = ProblemNotEnrolled
		return o, nil
	}
	if err != nil {
		return o, err
	}
	if o.Problem, err = tx.r.forgetProblem(tx, e, idleSince); err != nil || o.Problem != "" {
		return o, err
	}
	admission, err := readAdmission(tx, key)
	if err != nil {
		return o, err
	}
	h := forgottenHost{Account: e.Account, Routine: bySweep && admission.State != StateApproved}
	o.Done = true
	return o, tx.removeHost(e, h, bySweep)
}

// removeHost replaces a live enrolment or a departure, and the host's records, with h.
func (tx *txn) removeHost(e Departure, h forgottenHost, bySweep bool) error {
	// Departures are pruned in the order of these times. If the sweep renewed those of the hosts that
	// left long ago, they would push out the ones that left recently.
	leftAt, forgottenAt := tx.r.now(), tx.r.now()
	if bySweep && e.hasLeft() {
		leftAt = e.LeftAt
	}
	if h.Routine {
		forgottenAt = leftAt
	}
	if h.Routine || e.hasLeft() { // a revocation record counts its departures by these rows, including removed ones
		if err := tx.SetPolicy(store.Policy{Kind: state.PolicyLeft, Subject: e.Key.String(), ChangedAt: leftAt}); err != nil {
			return err
		}
	}
	if err := tx.removeHostRecords(e.Key, func(k state.PolicyKind) bool { return k.Forget == state.Remove }); err != nil {
		return err
	}
	if e.hasLeft() {
		// Only the end of an enrolment deletes its published rotations. They stay if peers may need
		// them to verify the mail that it sent.
		if sent, err := hasSentMail(tx, e.Key); err != nil {
			return err
		} else if sent {
			return tx.markForgotten(e.Key, h, forgottenAt)
		}
		e.Account = "" // in which another host may have the name by now
		if err := tx.PutEnrolment(e.Enrolment); err != nil {
			return err
		}
	}
	return tx.endEnrolment(e.Key, h, forgottenAt)
}

// endEnrolment removes a live enrolment, so that no restore brings it back.
func (tx *txn) endEnrolment(key wire.PublicKey, h forgottenHost, at time.Time) error {
	if err := tx.RemoveEnrolment(key); err != nil {
		return err
	}
	return tx.markForgotten(key, h, at)
}

func (tx *txn) markForgotten(key wire.PublicKey, h forgottenHost, at time.Time) error {
	value, err := json.Marshal(h)
	if err != nil {
		return err
	}
	if err := tx.SetPolicy(store.Policy{Kind: state.PolicyForgotten, Subject: key.String(), Value: value, ChangedAt: at}); err != nil {
		return err
	}
	return tx.emitEffect(Effect{Kind: Forgotten, Host: key})
}

func (r *Relay) forgetProblem(v store.Reader, e Departure, idleSince time.Time) (problem string, err error) {
	if !e.Live() {
		return ProblemRevoked, nil
	}
	if idleSince.Equal(beforeAnyHost) {
		return problemUnobserved, nil
	}
	if !idleSince.IsZero() {
		if idle, err := r.absentSince(v, e, idleSince); err != nil || !idle {
			return ProblemSeen, err
		}
	}
	if u, err := v.QueueUsage(e.Key); err != nil || u.Items > 0 {
		return ProblemHasMail, err
	}
	return "", nil
}

// absentSince is [Relay.IdleSince] that also accepts a host that has left, which has no last-seen time.
// Its policies show when it left, rotated its key or was approved again.
func (r *Relay) absentSince(v store.Reader, e Departure, since time.Time) (bool, error) {
	if !e.hasLeft() {
		return r.IdleSince(v, e.Enrolment, since)
	}
	policies, err := v.PoliciesOf(e.Key.String())
	changed := slices.ContainsFunc(policies, func(p store.Policy) bool { return !p.ChangedAt.Before(since) })
	return !changed, err
}

// removeHostRecords removes the selected policies, the former names and the state rows of a key.
func (tx *txn) removeHostRecords(key wire.PublicKey, selects func(state.PolicyKind) bool) error {
	errPolicies := tx.removePolicies(key, selects)
	errNames := tx.removeFormerNames(key)
	errState := tx.removeHostState(key)
	return cmp.Or(errPolicies, errNames, errState)
}

// clearForgotten removes the record of a forgotten key that is enrolled again.
func (tx *txn) clearForgotten(key wire.PublicKey) error {
	if _, forgotten, err := readPolicy[forgottenHost](tx, state.PolicyForgotten, key.String()); err != nil || !forgotten {
		return err
	}
	_, left, err := readPolicy[departedHost](tx, state.PolicyLeft, key.String())
	if left {
		err = tx.removePolicy(state.PolicyLeft, key.String())
	}
	if err != nil {
		return err
	}
	return tx.removePolicy(state.PolicyForgotten, key.String())
}

// accountOfKey returns the account of an enrolled or forgotten key.
func accountOfKey(v store.Reader, key wire.PublicKey) (account string, forgotten bool, err error) {
	e, err := v.Enrolment(key)
	if ignoreNotFound(err) != nil {
		return "", false, err
	}
	enrolled := err == nil
	was, forgotten, err := readPolicy[forgottenHost](v, state.PolicyForgotten, key.String())
	if enrolled {
		return e.Account, forgotten, err
	}
	return was.Account, forgotten, err
}
