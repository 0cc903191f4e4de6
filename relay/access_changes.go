package relay

import (
	"context"
	"encoding/json"
	"errors"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/storeio"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// accessState names the state row that holds an AccessChange.
const accessState = "access-change"

// AccessChange counts the revocations, denials, key rotations and policy changes that
// have not been copied off-site. It is stored in the transaction that makes them.
type AccessChange struct {
	Count int64     `json:"count"`
	Since time.Time `json:"since"` // time of the oldest change
}

// PendingAccessChange returns the changes that have not been copied off-site, or the
// zero value if there are none.
func PendingAccessChange(r store.Reader) (a AccessChange, err error) {
	b, err := r.State(accessState)
	if errors.Is(err, store.ErrNotFound) {
		return a, nil
	}
	if err == nil && json.Unmarshal(b, &a) != nil {
		a = AccessChange{Count: 1} // a malformed row counts as one change, which forces a new copy
	}
	return a, err
}

// AccessCopied records that the changes counted in copied are now off-site. at is when
// copied was read. Later changes stay pending.
func (r *Relay) AccessCopied(ctx context.Context, copied AccessChange, at time.Time) error {
	return r.store.Update(ctx, func(tx store.Tx) error {
		a, err := PendingAccessChange(tx)
		if err != nil {
			return err
		}
		if a.Count <= copied.Count {
			return tx.SetState(accessState, nil)
		}
		return storeio.SetStateJSON(tx, accessState, AccessChange{a.Count - copied.Count, at})
	})
}

// countAccessChange counts an access change if err, the result of the write, is nil.
func (c *txn) countAccessChange(err error) error {
	if err != nil {
		return err
	}
	a, err := PendingAccessChange(c.Tx)
	if err != nil {
		return err
	}
	if a.Count++; a.Count == 1 {
		a.Since = c.r.now()
	}
	return storeio.SetStateJSON(c, accessState, a)
}

// These methods shadow those of store.Tx, so that every access change is counted.

func (c *txn) Revoke(key wire.PublicKey, at time.Time) (bool, error) {
	wasLive, err := c.Tx.Revoke(key, at)
	if !wasLive {
		return false, err
	}
	if err == nil {
		_, err = c.endReview(key)
	}
	return true, c.countAccessChange(err)
}

func (c *txn) Rotate(r store.Rotation) (int64, error) {
	moved, err := c.Tx.Rotate(r)
	if err == nil {
		err = c.movePolicies(r.Old, r.New)
	}
	return moved, c.countAccessChange(err)
}

func (c *txn) AddDenial(d store.Denial) error { return c.countAccessChange(c.Tx.AddDenial(d)) }
func (c *txn) RemoveDenial(id int64) error    { return c.countAccessChange(c.Tx.RemoveDenial(id)) }
