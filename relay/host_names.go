package relay

import (
	"errors"
	"fmt"
	"slices"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// A rename overwrites the name in an enrolment, so state rows keep the former names, in
// both directions. The enrolment of a rotated key keeps its last name itself.

// maxFormerNames bounds both kinds of row. A full row never drops an entry, so that a
// thief cannot push out the name that the operator knows.
const maxFormerNames = 100

// resolveName returns the only live host with a name or, if there are several, the one in
// the caller's verified account, as v1 requires. A name with more than Limits.PerName hosts
// is always ambiguous.
func (r *Relay) resolveName(v store.Reader, caller Caller, name string, none, ambiguous error) (store.Enrolment, error) {
	if !wire.ValidHostName(name) {
		return store.Enrolment{}, none
	}
	perName := int(r.limits.Load().PerName)
	list, err := v.LiveByName(name, perName+1)
	if err != nil {
		return store.Enrolment{}, err
	}
	switch n := len(list); {
	case n == 0:
		return store.Enrolment{}, none
	case n == 1:
		return list[0], nil
	case n > perName, caller.Account == "":
		return store.Enrolment{}, ambiguous
	}
	e, err := v.LiveInAccount(caller.Account, name)
	if errors.Is(err, store.ErrNotFound) {
		return e, ambiguous
	}
	return e, err
}

// FormerNames returns the names that a key had before it was renamed, oldest first and in
// lower case.
func FormerNames(v store.Reader, key wire.PublicKey) ([]string, error) {
	return store.StateJSON[[]string](v, state.FormerNames+key.String())
}

// RenamedKeys returns the keys that had a name before they were renamed.
func RenamedKeys(v store.Reader, name string) ([]wire.PublicKey, error) {
	return store.StateJSON[[]wire.PublicKey](v, state.RenamedKeys+wire.FoldName(name))
}

// nameWasUsed reports whether an enrolled or revoked key has or had a name.
func nameWasUsed(v store.Reader, name string) (used bool, err error) {
	err = v.Enrolments(&store.Enrolment{Name: name}, func(e store.Enrolment) bool {
		used = wire.FoldName(e.Name) == wire.FoldName(name)
		return false
	})
	if err != nil || used {
		return used, err
	}
	renamed, err := RenamedKeys(v, name)
	return len(renamed) > 0, err
}

// recordRename keeps the name of an enrolment that is about to get newName.
func (tx *txn) recordRename(was store.Enrolment, newName string) error {
	name := wire.FoldName(was.Name)
	if name == "" || name == wire.FoldName(newName) {
		return nil
	}
	names, err := FormerNames(tx, was.Key)
	switch {
	case err != nil || slices.Contains(names, name):
		return err
	case len(names) == maxFormerNames:
		return newError(Forbidden, "DENIED", fmt.Sprintf("this key has reached the limit of %d renames: keep the name %s", maxFormerNames, was.Name))
	case !tx.Room():
		return store.ErrFull
	}
	if err := store.SetStateJSON(tx, state.FormerNames+was.Key.String(), append(names, name)); err != nil {
		return err
	}
	return tx.addKeyToRow(state.RenamedKeys+name, was.Key)
}

// addKeyToRow adds a key to a state row that lists the keys with some name.
func (tx *txn) addKeyToRow(row string, key wire.PublicKey) error {
	keys, err := store.StateJSON[[]wire.PublicKey](tx, row)
	if err != nil || slices.Contains(keys, key) || len(keys) == maxFormerNames { // then the name is ambiguous without this key too
		return err
	}
	return store.SetStateJSON(tx, row, append(keys, key))
}

func (tx *txn) removeKeyFromRow(row string, key wire.PublicKey) error {
	keys, err := store.StateJSON[[]wire.PublicKey](tx, row)
	switch i := slices.Index(keys, key); {
	case err != nil || i < 0:
		return err
	case len(keys) == 1:
		return tx.SetState(row, nil)
	default:
		return store.SetStateJSON(tx, row, slices.Delete(keys, i, i+1))
	}
}

// removeFormerNames removes what recordRename has stored for a key.
func (tx *txn) removeFormerNames(key wire.PublicKey) error {
	names, err := FormerNames(tx, key)
	if err != nil {
		return err
	}
	for _, name := range names {
		if err := tx.removeKeyFromRow(state.RenamedKeys+name, key); err != nil {
			return err
		}
	}
	return tx.SetState(state.FormerNames+key.String(), nil)
}
