package sqlite

import (
	"math"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// forgotten removes the enrolments that were forgotten after the backup. Their queued
// items stay until they expire or the host enrols again.
func (c *carry) forgotten() error {
	var keys []wire.PublicKey
	var failed error
	if err := c.t.Policies(store.PolicyForgotten, "", func(p store.Policy) bool {
		key, err := wire.ParsePublicKey(p.Subject)
		if err != nil {
			return true
		}
		e, err := c.t.reader.Enrolment(key)
		if err == nil && e.Live() && !e.EnrolledAt.After(p.ChangedAt) {
			keys = append(keys, key)
		} else if err != store.ErrNotFound {
			failed = err
		}
		return failed == nil
	}); err != nil {
		return err
	}
	for _, key := range keys {
		if failed == nil {
			failed = c.t.RemoveEnrolment(key)
		}
	}
	return failed
}

// purged marks the keys that were purged after the backup, so that the relay removes
// their data again. The items that they sent go at once, before a host can pull them.
func (c *carry) purged() error {
	if err := c.t.counters.flush(); err != nil { // once, not for each key
		return err
	}
	senders, targets := map[wire.PublicKey]bool{}, map[wire.PublicKey]bool{}
	for _, a := range c.sources() {
		for _, e := range a.Revoked {
			if !store.Enrolment(e).Purged() || senders[e.Key] {
				continue
			}
			senders[e.Key] = true
			if err := c.markPurging(e.Key); err != nil {
				return err
			}
			if err := c.t.reader.SharesOf(e.Key, wire.PublicKey{}, func(target wire.PublicKey, _ store.Usage) bool {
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
