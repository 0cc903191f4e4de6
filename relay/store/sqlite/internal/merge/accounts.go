package merge

import (
	"encoding/json"
	"errors"
	"math"

	"github.com/agentmbx/agentmbx/relay/display"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// forgotten removes the enrolments of forgotten and rejected keys. Their queued items
// stay until they expire or the host enrols again.
func (c *carry) forgotten() error {
	var keys []wire.PublicKey
	if err := c.t.Conn.Query(func(r tables.Row) error {
		if key, err := wire.ParsePublicKey(r.Text(0)); err == nil {
			keys = append(keys, key)
		}
		return nil
	}, "SELECT subject FROM policies WHERE kind = ? AND value IS NOT NULL OR kind = ? AND value ->> 'state' = ?",
		store.PolicyForgotten, store.PolicyAdmission, store.AdmissionRejected); err != nil {
		return err
	}
	for _, key := range keys {
		if err := c.t.RemoveEnrolment(key); err != nil && !errors.Is(err, store.ErrNotFound) {
			return err
		}
	}
	return nil
}

// purged marks the keys that were purged after the backup, so that the relay removes
// their data again. The items that they sent go at once, before a host can pull them.
func (c *carry) purged() error {
	if err := c.t.FlushCounters(); err != nil { // once, not for each key
		return err
	}
	senders, targets := map[wire.PublicKey]bool{}, map[wire.PublicKey]bool{}
	for _, a := range c.sources() {
		for _, e := range a.Revoked {
			if !e.Purged() || senders[e.Key] {
				continue
			}
			senders[e.Key] = true
			if err := c.markPurging(e.Key); err != nil {
				return err
			}
			if err := c.t.Reader.SharesOf(e.Key, wire.PublicKey{}, func(target wire.PublicKey, _ store.Usage) bool {
				targets[target] = true
				return true
			}); err != nil {
				return err
			}
		}
	}
	for target := range targets {
		items, err := c.t.QueueItems(target, 0, math.MaxInt)
		if err != nil {
			return err
		}
		for _, it := range items {
			if !senders[it.Sender] {
				continue
			}
			if err := c.t.Drop(it); err != nil {
				return err
			}
		}
	}
	return nil
}

// markPurging skips a key that the backup has as purged, unless an older access record
// has brought its rotation back.
func (c *carry) markPurging(key wire.PublicKey) error {
	e, err := c.t.Enrolment(key)
	if err != nil {
		return err
	}
	rotated, err := c.rotatedAway(key)
	if err != nil || e.AuthorizedBy == store.AuthorizedPurged && !rotated {
		return err
	}
	return c.t.MarkPurging(key, e.Account, c.r.At)
}

// policies keeps the newest change of each policy. In a tie the later source wins.
func (c *carry) policies() error {
	for _, a := range c.sources() {
		for _, p := range a.Policies {
			if err := c.t.Conn.Run(tables.InsertPolicy+"changed_at = excluded.changed_at WHERE excluded.changed_at >= changed_at",
				p.Kind, p.Subject, tables.Optional(p.Value), p.ChangedAt); err != nil {
				return err
			}
		}
	}
	return nil
}

// invites closes each open invite whose latest state did not come from an intact
// replaced store. A backup or an access record may predate its last use or its revocation.
func (c *carry) invites() error {
	current := map[string]string{}
	if c.current != nil && c.r.Salvage == nil {
		for _, p := range c.current.Policies {
			if p.Kind == store.PolicyInvite {
				current[p.Subject] = p.Value
			}
		}
	}
	var unconfirmed []store.Policy
	err := c.t.Policies(store.PolicyInvite, "", func(p store.Policy) bool {
		if current[p.Subject] != string(p.Value) {
			unconfirmed = append(unconfirmed, p)
		}
		return true
	})
	if err != nil {
		return err
	}
	closed := 0
	for _, p := range unconfirmed {
		var invite store.Invite
		if json.Unmarshal(p.Value, &invite) != nil || invite.State(c.r.At) != store.InviteOpen {
			continue // a malformed invite admits nobody
		}
		invite.Ended, p.ChangedAt = store.InviteClosed, c.r.At
		if p.Value, err = json.Marshal(invite); err != nil {
			return err
		}
		if err := c.t.SetPolicy(p); err != nil {
			return err
		}
		closed++
	}
	if closed > 0 {
		c.warn("closed %s that may have been used or revoked since the backup: create new ones with agentmbx relay admin invites create",
			display.Plural(closed, "open invite"))
	}
	return nil
}
