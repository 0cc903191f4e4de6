package tables

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/agentmbx/agentmbx/relay/store"
)

// Tombstone records that a denial was removed. Its JSON is a stored format.
type Tombstone struct {
	ID     int64  `json:"id"`
	Digest string `json:"digest"`
}

const (
	// StateLifted names the state entry that holds the tombstones.
	StateLifted = "lifted_denials"
	// KeepLifted bounds the tombstones. Without one, a merge keeps the denial.
	KeepLifted = 1000
)

// LiftedDenials returns the tombstones, oldest first. A list that cannot be
// decoded counts as empty, so that it never prevents an unblock or a restore.
func (r Reader) LiftedDenials() (list []Tombstone, err error) {
	value, err := r.State(StateLifted)
	if err != nil && !errors.Is(err, store.ErrNotFound) {
		return nil, err
	}
	if json.Unmarshal(value, &list) != nil {
		return nil, nil
	}
	return list, nil
}

// AddLifted stores the tombstones that are not stored yet.
func (t *Tx) AddLifted(more ...Tombstone) error {
	list, err := t.LiftedDenials()
	if err != nil || len(more) == 0 {
		return err
	}
	for _, l := range more {
		if !slices.Contains(list, l) {
			list = append(list, l)
		}
	}
	return t.SetJSON(StateLifted, list[max(len(list)-KeepLifted, 0):])
}

// RemoveDenial deletes a denial and stores its tombstone.
func (t *Tx) RemoveDenial(id int64) error {
	d, err := findOne(t.Conn, DenialOf, "SELECT "+DenialColumns+" FROM deny WHERE id = ?", id)
	if err != nil {
		return err
	}
	if err := t.Conn.Run("DELETE FROM deny WHERE id = ?", id); err != nil {
		return err
	}
	return t.AddLifted(Tombstone{id, DenialDigest(d)})
}

// DenialDigest identifies a denial by all its fields but the ID.
func DenialDigest(d store.Denial) string {
	sum := sha256.Sum256(fmt.Appendf(nil, "%q %q %q %q %d %d", d.HostFP, d.ClientID, d.Reason, d.Source, d.AddedAt.UnixMilli(), d.Until.UnixMilli()))
	return hex.EncodeToString(sum[:12])
}
