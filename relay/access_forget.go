package relay

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/agentmbx/agentmbx/relay/internal/staterow"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/capability"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// MaxForget is the maximum number of hosts in one call of [Relay.ForgetHosts].
const MaxForget = 100

// forgottenHost is the value of store.PolicyForgotten. It keeps the key subject to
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
// [Relay.AbsenceCutoff]. A former key selects its host.
// For a host that has left, it removes what [Relay.Leave] kept.
func (r *Relay) ForgetHosts(ctx context.Context, keys []wire.PublicKey, idleSince time.Time, act Action) (list []HostOutcome, err error) {
	if len(keys) == 0 || len(keys) > MaxForget {
		return nil, fmt.Errorf("%w: specify 1 to %d hosts per request, got %d", ErrBadAction, MaxForget, len(keys))
	}
	return r.forgetChosen(ctx, act, false, func(tx *txn) ([]wire.PublicKey, time.Time, error) {
		cutoff, err := r.AbsenceCutoff(tx, idleSince)
		return keys, cutoff, err
	})
}

// forgetChosen forgets the hosts that choose returns, in the same transaction.
func (r *Relay) forgetChosen(ctx context.Context, act Action, bySweep bool, choose func(*txn) (keys []wire.PublicKey, idleSince time.Time, err error)) (list []HostOutcome, err error) {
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
	if err := tx.Require(capability.HostRemoval); err != nil {
		return o, err
	}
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
	if o.Problem, err = tx.r.forgetProblem(tx, e.Enrolment, idleSince); err != nil || o.Problem != "" {
		return o, err
	}
	if e.hasLeft() {
		if err := tx.reinstate(e); err != nil {
			return o, err
		}
	}
	admission, errAdmission := readAdmission(tx, key)
	errRecords := tx.removeHostRecords(key, func(k staterow.PolicyKind) bool { return k.Forget == staterow.Remove })
	if err := cmp.Or(errAdmission, errRecords); err != nil {
		return o, err
	}
	h := forgottenHost{Account: e.Account, Routine: bySweep && admission.State != StateApproved}
	if h.Routine { // a revocation record counts its departures by these rows, including removed ones
		if err := tx.removePolicy(store.PolicyLeft, key.String()); err != nil {
			return o, err
		}
	}
	o.Done = true
	return o, tx.endEnrolment(key, h)
}

// endEnrolment removes a live enrolment, so that no restore brings it back.
func (tx *txn) endEnrolment(key wire.PublicKey, h forgottenHost) error {
	if err := tx.RemoveEnrolment(key); err != nil {
		return err
	}
	if err := tx.setPolicy(store.PolicyForgotten, key.String(), h); err != nil {
		return err
	}
	return tx.emitEffect(Effect{Kind: Forgotten, Host: key})
}

func (r *Relay) forgetProblem(v store.Reader, e store.Enrolment, idleSince time.Time) (problem string, err error) {
	if !e.Live() {
		return ProblemRevoked, nil
	}
	if idleSince.Equal(beforeAnyHost) {
		return problemUnobserved, nil
	}
	if !idleSince.IsZero() {
		if idle, err := r.IdleSince(v, e, idleSince); err != nil || !idle {
			return ProblemSeen, err
		}
	}
	if u, err := v.QueueUsage(e.Key); err != nil || u.Items > 0 {
		return ProblemHasMail, err
	}
	return "", nil
}

// removeHostRecords removes the selected policies, the former names and the legacy state of a key.
func (tx *txn) removeHostRecords(key wire.PublicKey, selects func(staterow.PolicyKind) bool) error {
	errPolicies := tx.removePolicies(key, selects)
	errNames := tx.removeFormerNames(key)
	errLegacy := tx.removeLegacyState(key)
	return cmp.Or(errPolicies, errNames, errLegacy)
}

// clearForgotten removes the record of a forgotten key that is enrolled again.
func (tx *txn) clearForgotten(key wire.PublicKey) error {
	if _, forgotten, err := readPolicy[forgottenHost](tx, store.PolicyForgotten, key.String()); err != nil || !forgotten {
		return err
	}
	_, left, err := readPolicy[departedHost](tx, store.PolicyLeft, key.String())
	if left {
		err = tx.removePolicy(store.PolicyLeft, key.String())
	}
	if err != nil {
		return err
	}
	return tx.removePolicy(store.PolicyForgotten, key.String())
}

// accountOfKey returns the account of an enrolled or forgotten key.
func accountOfKey(v store.Reader, key wire.PublicKey) (account string, forgotten bool, err error) {
	e, err := v.Enrolment(key)
	if ignoreNotFound(err) != nil {
		return "", false, err
	}
	enrolled := err == nil
	was, forgotten, err := readPolicy[forgottenHost](v, store.PolicyForgotten, key.String())
	if enrolled {
		return e.Account, forgotten, err
	}
	return was.Account, forgotten, err
}
