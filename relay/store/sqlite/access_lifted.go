package sqlite

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/agentmbx/agentmbx/relay/store"
)

// LiftedDenial is the tombstone of a denial that was removed. A missing id does
// not prove a removal: two stores restored from one backup assign the same ids to
// different denials.
type LiftedDenial struct {
	ID     int64  `json:"id"`
	Digest string `json:"digest"` // of the denial's other fields
}

const (
	stateLifted = "lifted_denials"
	// keepLifted bounds the tombstones. Without one, a merge keeps the denial.
	keepLifted = 1000
)

func (d AccessDenial) digest() string {
	sum := sha256.Sum256(fmt.Appendf(nil, "%q %q %q %q %d %d", d.HostFP, d.ClientID, d.Reason, d.Source, d.AddedAt.UnixMilli(), d.Until.UnixMilli()))
	return hex.EncodeToString(sum[:12])
}

// withoutLifted returns the denials that no tombstone covers. A tombstone also
// covers lower ids, because a merge may have renumbered the denial before it was
// lifted. The same denial added again has a higher id.
func withoutLifted(list []AccessDenial, lifted []LiftedDenial) []AccessDenial {
	upTo := map[string]int64{}
	for _, l := range lifted {
		upTo[l.Digest] = max(upTo[l.Digest], l.ID)
	}
	return slices.DeleteFunc(slices.Clone(list), func(d AccessDenial) bool { return d.ID <= upTo[d.digest()] })
}

// liftedDenials returns the tombstones, oldest first. A list that cannot be
// decoded counts as empty, so that it never prevents an unblock or a restore.
func (r reader) liftedDenials() (list []LiftedDenial, err error) {
	value, err := r.State(stateLifted)
	if err != nil && !errors.Is(err, store.ErrNotFound) {
		return nil, err
	}
	if json.Unmarshal(value, &list) != nil {
		return nil, nil
	}
	return list, nil
}

// addLifted stores the tombstones that are not stored yet.
func (t *tx) addLifted(more ...LiftedDenial) error {
	list, err := t.liftedDenials()
	if err != nil || len(more) == 0 {
		return err
	}
	for _, l := range more {
		if !slices.Contains(list, l) {
			list = append(list, l)
		}
	}
	return t.setJSON(stateLifted, list[max(len(list)-keepLifted, 0):])
}

// RemoveDenial deletes a denial and stores its tombstone.
func (t *tx) RemoveDenial(id int64) error {
	var d AccessDenial
	ok, err := t.c.one(func(r row) { d = AccessDenial(denialOf(r)) }, "SELECT "+denialColumns+" FROM deny WHERE id = ?", id)
	if err := found(ok, err); err != nil {
		return err
	}
	if _, err := t.c.exec("DELETE FROM deny WHERE id = ?", id); err != nil {
		return err
	}
	return t.addLifted(LiftedDenial{id, d.digest()})
}
