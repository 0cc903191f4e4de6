package relay

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// AccessChange counts the revocations, denials, key rotations and policy changes that
// have not been copied off-site. It is stored in the transaction that makes them.
type AccessChange struct {
	Count int64     `json:"count"`
	Since time.Time `json:"since"` // time of the oldest change
	// Routine counts those that take no access away, such as a rotation or a new invite.
	Routine int64 `json:"routine,omitempty"`
}

// HasRevocation reports whether any of the changes takes access away.
func (c AccessChange) HasRevocation() bool { return c.Count > c.Routine }

// maxListedChanges is how many pending changes have their subjects listed.
const maxListedChanges = 64

// pendingAccess is the value of the state.AccessChange row.
type pendingAccess struct {
	AccessChange
	// Subjects has one entry for each of the latest changes, oldest first. Earlier releases
	// drop it, and so does a change that has no single subject.
	Subjects []string `json:"subjects,omitempty"`
}

func readPendingAccess(r store.Reader) (a pendingAccess, err error) {
	b, err := r.State(state.AccessChange)
	if errors.Is(err, store.ErrNotFound) {
		return a, nil
	}
	if err != nil {
		return a, err
	}
	if json.Unmarshal(b, &a) != nil || a.Count < 1 {
		a = pendingAccess{AccessChange: AccessChange{Count: 1}} // a malformed row counts as one change, which forces a new copy
	}
	return a, nil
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
func (r *Control) AccessCopied(ctx context.Context, copied AccessChange, at time.Time) error {
	return r.store.Update(ctx, func(tx store.Tx) error {
		a, err := readPendingAccess(tx)
		if err != nil {
			return err
		}
		if a.Count <= copied.Count {
			return tx.SetState(state.AccessChange, nil)
		}
		a.Count, a.Routine, a.Since = a.Count-copied.Count, max(a.Routine-copied.Routine, 0), at
		return a.save(tx)
	})
}

func (p pendingAccess) save(tx store.Tx) error {
	p.Subjects = p.Subjects[max(len(p.Subjects)-int(min(p.Count, maxListedChanges)), 0):]
	return store.SetStateJSON(tx, state.AccessChange, p)
}

// countAccessChange counts an access change for each subject. Without a subject, it counts one
// change that requires a full copy.
func (tx *txn) countAccessChange(subjects ...string) error {
	a, err := readPendingAccess(tx)
	if err != nil {
		return err
	}
	a.add(tx.r.now(), subjects)
	return a.save(tx)
}

// countRoutineChange is countAccessChange for changes that take no access away.
func (tx *txn) countRoutineChange(subjects ...string) error {
	a, err := readPendingAccess(tx)
	if err != nil {
		return err
	}
	a.Routine += a.add(tx.r.now(), subjects)
	return a.save(tx)
}

// add returns how many changes it has counted.
func (p *pendingAccess) add(now time.Time, subjects []string) int64 {
	if p.Count == 0 {
		p.Since = now
	}
	if len(subjects) == 0 {
		p.Subjects = nil
	} else {
		p.Subjects = append(p.Subjects, subjects...)
	}
	n := int64(max(len(subjects), 1))
	p.Count += n
	return n
}

// takesAccessAway reports whether p blocks, rejects or revokes something, or sets who may enrol.
func takesAccessAway(p store.Policy) bool {
	var value struct{ State, Ended string }
	switch {
	case p.Value == nil:
		return false
	case p.Kind == state.PolicyAdmission:
		return json.Unmarshal(p.Value, &value) != nil || value.State == store.AdmissionRejected
	case p.Kind == state.PolicyInvite:
		return json.Unmarshal(p.Value, &value) != nil || value.Ended == store.InviteRevoked
	}
	return slices.Contains([]string{state.PolicyAccount, state.PolicyAuthority, state.PolicyStolen, state.PolicyTokenRevoked}, p.Kind)
}

// The methods below shadow those of store.Tx, so that every access change is counted.

func (tx *txn) Revoke(key wire.PublicKey, at time.Time) (wasLive bool, err error) {
	if wasLive, err = tx.Tx.Revoke(key, at); err != nil || !wasLive {
		return wasLive, err
	}
	if _, err := tx.endReview(key); err != nil {
		return true, err
	}
	former, err := tx.RotatedFrom(key, maxListedChanges) // the copy may have omitted the rotations of a live host
	if err != nil {
		return true, err
	}
	subjects := []string{key.String()}
	for _, k := range former {
		subjects = append(subjects, k.String())
	}
	return true, tx.countAccessChange(subjects...)
}

func (tx *txn) Rotate(r store.Rotation) (moved int64, err error) { return tx.RotateInto(r.New, r) }

// RotateInto also gives the host's policies to current.
func (tx *txn) RotateInto(current wire.PublicKey, r store.Rotation) (moved int64, err error) {
	if current == r.New {
		moved, err = tx.Tx.Rotate(r)
	} else {
		moved, err = tx.Tx.RotateInto(current, r)
	}
	if err != nil {
		return moved, err
	}
	errIndex := tx.setIndexed(current, false)
	errSignIns := tx.moveSignIns(r.Old, current)
	errPolicies := tx.movePolicies(r.Old, current)
	if err := errors.Join(errIndex, errSignIns, errPolicies); err != nil {
		return moved, err
	}
	return moved, tx.countRoutineChange(r.Old.String())
}

func (tx *txn) PublishRotations(host wire.PublicKey, links []store.Rotation) error {
	if err := tx.Tx.PublishRotations(host, links); err != nil {
		return err
	}
	return tx.countRoutineChange(host.String())
}

func (tx *txn) SetPolicy(p store.Policy) error {
	if err := tx.Tx.SetPolicy(p); err != nil {
		return err
	}
	if takesAccessAway(p) {
		return tx.countAccessChange(p.Subject)
	}
	return tx.countRoutineChange(p.Subject)
}

func (tx *txn) MarkPurging(key wire.PublicKey, account string, at time.Time) error {
	if err := tx.Tx.MarkPurging(key, account, at); err != nil {
		return err
	}
	return tx.countAccessChange()
}

func (tx *txn) FinishPurge(key wire.PublicKey) error {
	if err := tx.Tx.FinishPurge(key); err != nil {
		return err
	}
	return tx.countRoutineChange()
}

// denialSubject is the subject of a change to the deny list. Every copy of changes includes
// the recent denials, so they need no subject of their own.
const denialSubject = ""

func (tx *txn) AddDenial(d store.Denial) error {
	if err := tx.Tx.AddDenial(d); err != nil {
		return err
	}
	return tx.countAccessChange(denialSubject)
}

func (tx *txn) RemoveDenial(id int64) error {
	if err := tx.Tx.RemoveDenial(id); err != nil {
		return err
	}
	return tx.countRoutineChange(denialSubject)
}
