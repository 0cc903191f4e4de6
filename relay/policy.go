package relay

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// readPolicy decodes a policy into a T. It returns false if there is none.
func readPolicy[T any](v store.Reader, kind, subject string) (value T, ok bool, err error) {
	p, err := v.Policy(kind, subject)
	if err != nil {
		return value, false, ignoreNotFound(err)
	}
	value, err = decodePolicy[T](p)
	return value, err == nil, err
}

// listPolicies calls each for the policies of a kind whose subject is greater than
// after, in order, until each returns false.
func listPolicies[T any](v store.Reader, kind, after string, each func(subject string, value T) bool) error {
	var malformed error
	err := v.Policies(kind, after, func(p store.Policy) bool {
		var value T
		value, malformed = decodePolicy[T](p)
		return malformed == nil && each(p.Subject, value)
	})
	return errors.Join(err, malformed)
}

func decodePolicy[T any](p store.Policy) (value T, err error) {
	if err := json.Unmarshal(p.Value, &value); err != nil {
		return value, fmt.Errorf("read the %s policy of %q: %w", p.Kind, p.Subject, err)
	}
	return value, nil
}

func (tx *txn) setPolicy(kind, subject string, value any) error {
	b, err := json.Marshal(value)
	if err != nil {
		return err
	}
	return tx.putPolicy(kind, subject, b)
}

func (tx *txn) removePolicy(kind, subject string) error { return tx.putPolicy(kind, subject, nil) }

// removePolicies removes the policies about a host key whose kinds it selects.
func (tx *txn) removePolicies(key wire.PublicKey, selects func(state.PolicyKind) bool) error {
	list, errList := tx.PoliciesOf(key.String())
	errIndex := tx.setIndexed(key, false)
	if err := cmp.Or(errList, errIndex); err != nil {
		return err
	}
	for _, p := range list {
		if !selects(state.PolicyKindOf(p.Kind)) {
			continue
		}
		if err := tx.removePolicy(p.Kind, p.Subject); err != nil {
			return err
		}
	}
	return nil
}

func (tx *txn) putPolicy(kind, subject string, value []byte) error {
	return tx.SetPolicy(store.Policy{Kind: kind, Subject: subject, Value: value, ChangedAt: tx.r.now()})
}

// movePolicies gives a rotated host's policies to its new key. A policy that the new
// key already has is kept.
func (tx *txn) movePolicies(from, to wire.PublicKey) error {
	list, err := tx.PoliciesOf(from.String())
	if err != nil {
		return err
	}
	for _, p := range list {
		_, err := tx.Policy(p.Kind, to.String())
		if errors.Is(err, store.ErrNotFound) {
			err = tx.putPolicy(p.Kind, to.String(), p.Value)
		}
		if err != nil {
			return err
		}
		if err := tx.removePolicy(p.Kind, p.Subject); err != nil {
			return err
		}
	}
	return nil
}
