package relay

import (
	"context"
	"encoding/json"
	"errors"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/capability"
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

// maxListedChanges is how many pending changes have their subjects listed.
const maxListedChanges = 64

// pendingAccess is the value of the accessState row.
type pendingAccess struct {
	AccessChange
	// Subjects has one entry for each of the latest changes, oldest first. Earlier releases
	// drop it, and so does a change that has no single subject.
	Subjects []string `json:"subjects,omitempty"`
}

func readPendingAccess(r store.Reader) (a pendingAccess, err error) {
	b, err := r.State(accessState)
	if errors.Is(err, store.ErrNotFound) {
		return a, nil
	}
	if err == nil && json.Unmarshal(b, &a) != nil {
		a = pendingAccess{AccessChange: AccessChange{Count: 1}} // a malformed row counts as one change, which forces a new copy
	}
	return a, err
}

// PendingAccessChange returns the changes that have not been copied off-site, or the
// zero value if there are none.
func PendingAccessChange(r store.Reader) (AccessChange, error) {
	a, err := readPendingAccess(r)
	return a.AccessChange, err
}

// PendingAccessSubjects returns the host keys and the subjects of policies that the pending
// changes concern. It returns false if they are not all known.
func PendingAccessSubjects(r store.Reader) (subjects []string, complete bool, err error) {
	a, err := readPendingAccess(r)
	return a.Subjects, int64(len(a.Subjects)) >= a.Count, err
}

// AccessCopied records that the changes counted in copied are now off-site. at is when
// copied was read. Later changes stay pending.
func (r *Relay) AccessCopied(ctx context.Context, copied AccessChange, at time.Time) error {
	return r.store.Update(ctx, func(tx store.Tx) error {
		a, err := readPendingAccess(tx)
		if err != nil {
			return err
		}
		if a.Count <= copied.Count {
			return tx.SetState(accessState, nil)
		}
		a.Count, a.Since = a.Count-copied.Count, at
		return a.save(tx)
	})
}

func (a pendingAccess) save(tx store.Tx) error {
	a.Subjects = a.Subjects[max(len(a.Subjects)-int(min(a.Count, maxListedChanges)), 0):]
	return storeio.SetStateJSON(tx, accessState, a)
}

// countAccessChange counts an access change for each subject if err, the result of the write,
// is nil. Without a subject, it counts one change that requires a full copy.
func (c *txn) countAccessChange(err error, subjects ...string) error {
	if err != nil {
		return err
	}
	a, err := readPendingAccess(c.Tx)
	if err != nil {
		return err
	}
	if a.Count == 0 {
		a.Since = c.r.now()
	}
	a.Count, a.Subjects = a.Count+int64(max(len(subjects), 1)), append(a.Subjects, subjects...)
	if len(subjects) == 0 {
		a.Subjects = nil
	}
	return a.save(c)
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
	var former []wire.PublicKey // the copy may have omitted the rotations of a live host
	if err == nil {
		former, err = c.RotatedFrom(key, maxListedChanges)
	}
	subjects := []string{key.String()}
	for _, k := range former {
		subjects = append(subjects, k.String())
	}
	return true, c.countAccessChange(err, subjects...)
}

func (c *txn) Rotate(r store.Rotation) (int64, error) { return c.rotateInto(r.New, r) }

func (c *txn) rotateInto(current wire.PublicKey, r store.Rotation) (moved int64, err error) {
	var late store.LateRotationTx
	if current == r.New {
		moved, err = c.Tx.Rotate(r)
	} else if late, err = capability.Require[store.LateRotationTx](c); err == nil {
		moved, err = late.RotateInto(current, r)
	}
	if err == nil {
		err = errors.Join(c.setIndexed(current, false), c.movePolicies(r.Old, current))
	}
	return moved, c.countAccessChange(err, r.Old.String())
}

// Every copy of changes includes the recent denials, so they need no subject of their own.

func (c *txn) AddDenial(d store.Denial) error { return c.countAccessChange(c.Tx.AddDenial(d), "") }
func (c *txn) RemoveDenial(id int64) error    { return c.countAccessChange(c.Tx.RemoveDenial(id), "") }
