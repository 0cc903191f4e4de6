package relay

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/storeio"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// State rows index the approved keys that have not enrolled, so that an action by name need
// not read every approval. A restore adds such keys, so the index holds for one epoch.
const (
	approvedKeysRow  = "approved-keys/" // followed by a folded name
	approvedIndexRow = "approved-index" // the epoch in which the index is complete
)

// Applicants returns the pending keys with a name, and the approved ones that have not enrolled.
func (r *Relay) Applicants(v store.Reader, name string) ([]JoinRequest, error) {
	list, err := r.Pending(v)
	if err != nil {
		return nil, err
	}
	list = slices.DeleteFunc(list, func(j JoinRequest) bool { return !strings.EqualFold(j.Name, name) })
	approved := func(j JoinRequest) bool { return j.State == StateApproved && strings.EqualFold(j.Name, name) }
	if _, indexed, err := approvalsIndexed(v); err != nil {
		return nil, err
	} else if !indexed {
		err := r.DecisionsMatching(v, wire.PublicKey{}, approved, func(j JoinRequest) bool { list = append(list, j); return true })
		return list, err
	}
	keys, err := storeio.StateJSON[[]wire.PublicKey](v, approvedKeysRow+wire.FoldName(name))
	for _, key := range keys {
		a, err := readAdmission(v, key)
		_, errEnrolment := v.Enrolment(key)
		if err := cmp.Or(err, ignoreNotFound(errEnrolment)); err != nil {
			return nil, err
		}
		if errEnrolment != nil && approved(a.joinRequest(key)) {
			list = append(list, a.joinRequest(key))
		}
	}
	return list, err
}

func approvalsIndexed(v store.Reader) (epoch string, indexed bool, err error) {
	in, err := v.Info()
	if err != nil {
		return "", false, err
	}
	indexedIn, err := storeio.StateJSON[string](v, approvedIndexRow)
	return in.Epoch, indexedIn == in.Epoch, err
}

// indexApprovals completes the index if the store has a new epoch.
func (r *Relay) indexApprovals(ctx context.Context) error {
	var epoch string
	var indexed bool
	var list []JoinRequest
	err := r.store.View(ctx, func(v store.Reader) (err error) {
		if epoch, indexed, err = approvalsIndexed(v); indexed || err != nil {
			return err
		}
		named := func(j JoinRequest) bool { return j.State == StateApproved && j.Name != "" }
		return r.DecisionsMatching(v, wire.PublicKey{}, named, func(j JoinRequest) bool { list = append(list, j); return true })
	})
	for err == nil && !indexed {
		batch := list[:min(len(list), r.batchSize(MaxItems))]
		list = list[len(batch):]
		indexed = len(list) == 0
		err = r.update(ctx, func(c *txn) error {
			for _, j := range batch {
				if err := c.addKeyToRow(approvedKeysRow+wire.FoldName(j.Name), j.Key); err != nil {
					return err
				}
			}
			if !indexed {
				return nil
			}
			return storeio.SetStateJSON(c, approvedIndexRow, epoch)
		})
	}
	return err
}
