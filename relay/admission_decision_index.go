package relay

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// State rows index the approved and rejected keys that have not enrolled, so that admin
// commands need not read the approvals of enrolled hosts. Access never depends on the index.
// Readers verify each entry, and read all decisions while the index is incomplete.

// decisionIndex is the value of state.DecisionIndex.
type decisionIndex struct {
	// Version is the epoch and the IDs of the last approval and rejection in the relay log.
	// Restores and earlier releases do not update the index, but they change one of these.
	Version  string         `json:"version"`
	After    wire.PublicKey `json:"after,omitzero"` // where the rebuild continues
	Complete bool           `json:"complete"`
}

// readDecisionIndex returns the state of the index. An outdated index counts as not started.
func readDecisionIndex(v store.Reader) (decisionIndex, error) {
	in, err := v.Info()
	approvals, errApprovals := v.Log("approve", 0, 1)
	rejections, errRejections := v.Log("reject", 0, 1)
	index, errIndex := store.StateJSON[decisionIndex](v, state.DecisionIndex)
	version := in.Epoch
	for _, entry := range append(approvals, rejections...) {
		version += fmt.Sprint("/", entry.ID)
	}
	if index.Version != version {
		index = decisionIndex{Version: version}
	}
	return index, cmp.Or(err, errApprovals, errRejections, errIndex)
}

// logDecision logs an approval or a rejection without outdating the index.
func (tx *txn) logDecision(entry actionEntry) error {
	index, errRead := readDecisionIndex(tx)
	errLog := store.AppendLog(tx, entry.at, entry.op, entry)
	if err := cmp.Or(errRead, errLog); err != nil {
		return err
	}
	next, errRead := readDecisionIndex(tx)
	index.Version = next.Version
	errSave := store.SetStateJSON(tx, state.DecisionIndex, index)
	return cmp.Or(errRead, errSave)
}

func (j JoinRequest) searchTerms() []string {
	return []string{j.State, j.Fingerprint, j.State + ":" + wire.FoldName(j.Name)}
}

// setIndexed adds a key's decision, if it has one, to the index or removes it.
func (tx *txn) setIndexed(key wire.PublicKey, indexed bool) error {
	a, err := readAdmission(tx, key)
	if a.State == "" {
		return err
	}
	var value []byte
	if indexed {
		value = []byte("true")
	}
	for _, term := range a.joinRequest(key).searchTerms() {
		errRow := tx.SetState(state.Decision+term+"/"+key.String(), value)
		err = cmp.Or(err, errRow)
	}
	return err
}

// FindDecisions is like [Relay.Decisions] for the decisions whose state or fingerprint is one of
// terms, which must be distinct. The order is defined only for a single term.
func (r *Control) FindDecisions(v store.Reader, terms []string, after wire.PublicKey, each func(JoinRequest) bool) error {
	matches := func(j JoinRequest) bool {
		return slices.ContainsFunc(j.searchTerms(), func(term string) bool { return slices.Contains(terms, term) })
	}
	index, err := readDecisionIndex(v)
	if err != nil {
		return err
	}
	if !index.Complete {
		return scanDecisions(v, after, matches, each)
	}
	for _, term := range terms {
		more, err := listIndexed(v, term, after, func(j JoinRequest) bool { return !matches(j) || each(j) })
		if err != nil || !more {
			return err
		}
	}
	return nil
}

// listIndexed calls each for the decisions that the index lists under a term, unless their
// keys have enrolled. more is false if each returned false.
func listIndexed(v store.Reader, term string, after wire.PublicKey, each func(JoinRequest) bool) (more bool, err error) {
	prefix := state.Decision + term + "/"
	cursor := prefix + keyCursor(after)
	for {
		names, err := v.StateNames(prefix, cursor, MaxItems)
		if err != nil {
			return false, err
		}
		for _, name := range names {
			cursor = name
			key, errKey := wire.ParsePublicKey(name[len(prefix):])
			a, errAdmission := readAdmission(v, key)
			_, errEnrolment := v.Enrolment(key)
			if err := cmp.Or(errKey, errAdmission, ignoreNotFound(errEnrolment)); err != nil {
				return false, err
			}
			enrolled := errEnrolment == nil
			if enrolled || a.State == "" {
				continue
			}
			if !each(a.joinRequest(key)) {
				return false, nil
			}
		}
		if len(names) != MaxItems {
			return true, nil
		}
	}
}

// rebuildDecisionIndex does one batch of the work on an incomplete index: it removes the old
// rows, and then adds the decisions in order. It waits while the disk is full.
func (r *Relay) rebuildDecisionIndex(ctx context.Context) (more bool, err error) {
	var index, next decisionIndex
	var old []string
	var keys []wire.PublicKey
	err = r.store.View(ctx, func(v store.Reader) (err error) {
		if index, err = readDecisionIndex(v); err != nil {
			return err
		}
		next = index
		more = !index.Complete
		if !more {
			return nil
		}
		if index.After.IsZero() {
			old, err = v.StateNames(state.Decision, state.Decision, r.batchSize(MaxItems))
			if err != nil || len(old) == r.batchSize(MaxItems) {
				return err
			}
		}
		read := 0
		next.Complete = true
		return listAdmissions(v, state.PolicyAdmission, index.After, MaxItems, nil, func(j JoinRequest, e store.Enrolment) bool {
			read++
			if e.Key.IsZero() {
				keys = append(keys, j.Key)
			}
			next.After, next.Complete = j.Key, read < MaxItems && len(keys) < r.batchSize(MaxItems)
			return next.Complete
		})
	})
	if err != nil || !more {
		return false, err
	}
	err = r.update(ctx, func(tx *txn) error {
		current, err := readDecisionIndex(tx)
		more = tx.Room()
		if err != nil || !more || current != index { // another writer came first
			return err
		}
		var errs []error
		for _, name := range old {
			errs = append(errs, tx.SetState(name, nil))
		}
		for _, key := range keys {
			errs = append(errs, tx.setIndexed(key, true))
		}
		if next.Complete {
			more = false
			next.After = wire.PublicKey{} // the key may be purged later
		}
		errs = append(errs, store.SetStateJSON(tx, state.DecisionIndex, next))
		return cmp.Or(errs...)
	})
	return more && err == nil, err
}

// Applicants returns the pending keys with a name, and the approved ones that have neither enrolled nor left.
func (r *Control) Applicants(v store.Reader, name string) ([]JoinRequest, error) {
	list, err := r.Pending(v)
	if err != nil {
		return nil, err
	}
	list = slices.DeleteFunc(list, func(j JoinRequest) bool { return !strings.EqualFold(j.Name, name) })
	var errLeft error
	err = r.FindDecisions(v, []string{StateApproved + ":" + wire.FoldName(name)}, wire.PublicKey{}, func(j JoinRequest) bool {
		var left bool
		if _, left, errLeft = ReadDeparture(v, j.Key); !left {
			list = append(list, j)
		}
		return errLeft == nil && len(list) < maxFormerNames
	})
	return list, cmp.Or(err, errLeft)
}
