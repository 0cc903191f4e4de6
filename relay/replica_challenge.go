package relay

import (
	"context"
	"errors"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/capability"
	"github.com/agentmbx/agentmbx/relay/store/storeio"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// entryChallenge is the kind of entry that holds the open challenge of a host key.
const entryChallenge = "challenge"

// issueSharedChallenge stores a challenge that any replica accepts.
func (r *Relay) issueSharedChallenge(ctx context.Context, key wire.PublicKey) (string, error) {
	text, limit := newChallengeText(), int(r.limits.Load().OpenChallenges)
	var full bool
	err := r.update(ctx, func(c *txn) error {
		tx := sharedTx(c)
		now, err := tx.Now()
		if err != nil {
			return err
		}
		if _, err := tx.PruneEntries(entryChallenge, now, storeio.PruneBatch); err != nil {
			return err
		}
		open := 0
		if _, err = tx.Entry(entryChallenge, key.String()); errors.Is(err, store.ErrNotFound) {
			open, err = tx.CountEntries(entryChallenge, limit)
		}
		// Commit the pruning even when refusing, or expired entries above a lowered limit
		// would never be removed.
		if full = open >= limit; full || err != nil {
			return err
		}
		return tx.PutEntry(store.Entry{Kind: entryChallenge, Key: key.String(), Value: []byte(text), Expires: now.Add(r.challenges.lifetime)})
	})
	if err == nil && full {
		err = errChallengesFull
	}
	if err != nil {
		return "", err
	}
	return text, nil
}

// useSharedChallenge is useChallenge for a shared store. It verifies the signature
// before it takes the write lock.
func (r *Relay) useSharedChallenge(ctx context.Context, key wire.PublicKey, signed func(challenge string) bool) (string, error) {
	text, err := storeio.View(ctx, r.store, func(v store.Reader) (string, error) { return openChallenge(v, key) })
	if err != nil {
		return "", storeError(err)
	}
	if !signed(text) {
		return "", errBadChallenge
	}
	return text, r.update(ctx, func(c *txn) error {
		current, err := openChallenge(c, key)
		if err != nil {
			return err
		}
		if current != text {
			return errBadChallenge
		}
		return sharedTx(c).RemoveEntry(entryChallenge, key.String())
	})
}

// openChallenge returns the key's unexpired challenge, or errBadChallenge.
func openChallenge(v store.Reader, key wire.PublicKey) (string, error) {
	shared, err := capability.Require[store.SharedReader](v)
	if err != nil {
		return "", err
	}
	now, err := shared.Now()
	if err != nil {
		return "", err
	}
	e, err := shared.Entry(entryChallenge, key.String())
	if errors.Is(err, store.ErrNotFound) || err == nil && !e.Expires.After(now) {
		return "", errBadChallenge
	}
	return string(e.Value), err
}
