package merge

import (
	"errors"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// revocations keeps every revoked key revoked. A key that was revoked by its
// rotation is left to rotations, which moves its mail. If one source revoked a key
// outright and another rotated it, the revocation wins.
func (c *carry) revocations() error {
	rotatedAt := map[wire.PublicKey][]time.Time{}
	for _, a := range c.sources() {
		for _, r := range a.Rotations {
			rotatedAt[r.Old] = append(rotatedAt[r.Old], r.At)
		}
	}
	for _, a := range c.sources() {
		for _, e := range a.Revoked {
			if slices.ContainsFunc(rotatedAt[e.Key], e.RevokedAt.Equal) {
				c.retired[e.Key] = e
				continue
			}
			if err := c.revoke(e); err != nil {
				return err
			}
		}
	}
	return nil
}

func (c *carry) revoke(e store.Enrolment) error {
	was, err := c.t.Enrolment(e.Key)
	switch {
	case errors.Is(err, store.ErrNotFound):
		err = c.putRevoked(e)
	case err != nil:
		return err
	case was.Live():
		_, err = c.t.Revoke(e.Key, e.RevokedAt)
	default:
		return nil
	}
	c.done.Revocations++
	return err
}

// putRevoked records a revoked host that the backup does not know. The backup may
// still have data of a purged key, if its host was forgotten at the time.
func (c *carry) putRevoked(e store.Enrolment) error {
	if e.Purged() {
		e.AuthorizedBy = store.AuthorizedPurging
	}
	return c.t.PutRevoked(e)
}

// rotations applies those that the backup does not know. The sources are taken
// together, so that each chain is applied from its start whichever has its links.
func (c *carry) rotations() error {
	var todo []store.Rotation
	seen := map[wire.PublicKey]bool{}
	for _, a := range slices.Backward(c.sources()) { // if two disagree, the newer one wins
		for _, r := range a.Rotations {
			known, err := c.rotatedAway(r.Old)
			if err != nil {
				return err
			}
			if !known && !seen[r.Old] {
				todo, seen[r.Old] = append(todo, r), true
			}
		}
	}
	published, err := c.publishedFromLiveKeys(todo)
	if err != nil {
		return err
	}
	todo = append(todo, published...)
	leading := map[wire.PublicKey]int{} // how many of them still lead to a key
	for _, r := range todo {
		leading[r.New]++
	}
	for len(todo) > 0 {
		// A circle cannot be: a key that was rotated away is revoked.
		i := max(slices.IndexFunc(todo, func(r store.Rotation) bool { return leading[r.Old] == 0 }), 0)
		r := todo[i]
		todo = slices.Delete(todo, i, i+1)
		leading[r.New]--
		if err := c.rotate(r); err != nil {
			return err
		}
		c.done.Rotations++
	}
	return nil
}

// rotate brings one rotation into the restored store, as far as that knows the
// host. The new key is enrolled only in place of an old key that was live: no
// enrolment is carried.
func (c *carry) rotate(r store.Rotation) error {
	was, err := c.t.Enrolment(r.Old)
	switch {
	case errors.Is(err, store.ErrNotFound):
		then, ok := c.retired[r.Old]
		if !ok {
			then = store.Enrolment{Key: r.Old, Name: r.Name, EnrolledAt: r.At, RevokedAt: r.At}
		}
		if err := c.putRevoked(then); err != nil {
			return err
		}
		if err := c.t.MoveLists(r.Old, r.New); err != nil { // others may have named it
			return err
		}
		return c.t.RecordRotation(r)
	case err != nil:
		return err
	case !was.Live(): // it ended in another way
		c.cutOff = append(c.cutOff, r.New)
		return c.t.RecordRotation(r)
	}
	err = c.attempt(func() error { _, err := c.t.Rotate(r); return err })
	if errors.Is(err, store.ErrNameTaken) {
		c.warn("kept the rotation of %s to %s and moved its mail, but the name %q is taken in its account: the host must enrol again",
			r.Old.Fingerprint(), r.New.Fingerprint(), was.Name)
		err = c.followUnenrolled(r, was)
	}
	return err
}

// approvals removes each approval that a rotation took from a revoked key, so that the
// revocation wins on a relay that requires approval too.
func (c *carry) approvals() error {
	for _, key := range c.cutOff {
		key, err := c.t.CurrentKey(key)
		if err != nil {
			return err
		}
		n, err := c.t.Conn.Exec(`UPDATE policies SET value = NULL, changed_at = max(?, changed_at + 1)
			WHERE subject = ? AND kind = ? AND value ->> 'state' = ?`, c.r.At, key.String(), store.PolicyAdmission, store.AdmissionApproved)
		if err != nil {
			return err
		}
		if n > 0 {
			c.warn("removed the approval of %s, because an earlier key of that host is revoked", key.Fingerprint())
		}
	}
	return nil
}

// followUnenrolled is a rotation that leaves the new key's enrolment as it is.
func (c *carry) followUnenrolled(r store.Rotation, was store.Enrolment) error {
	account, err := c.t.AccountOf(r.New)
	if err != nil {
		return err
	}
	if _, err := c.t.Revoke(r.Old, r.At); err != nil {
		return err
	}
	if _, err := c.t.MoveQueue(r.Old, r.New, was.Account, account); err != nil {
		return err
	}
	if err := c.t.MoveLists(r.Old, r.New); err != nil {
		return err
	}
	return c.t.RecordRotation(r)
}

// publishedRotations merges the links that hosts published after the backup.
func (c *carry) publishedRotations() error {
	for _, a := range c.sources() {
		for _, p := range a.Published {
			if err := c.t.PublishRotations(p.Publisher, []store.Rotation{p.Rotation}); err != nil {
				return err
			}
		}
	}
	return nil
}

// publishedFromLiveKeys returns the published links in the chains of keys that are
// live in the backup. A source has such links if its store did not know the host,
// as when it started empty. They must be applied like recorded rotations: the host
// cannot repeat a rotation once the merge has revoked the key it leads to.
func (c *carry) publishedFromLiveKeys(recorded []store.Rotation) (links []store.Rotation, err error) {
	all := slices.Clone(recorded)
	for _, a := range c.sources() {
		for _, p := range a.Published {
			if !p.OldEnrolled {
				all = append(all, p.Rotation)
			}
		}
	}
	next := map[wire.PublicKey]int{} // index in all
	var live []wire.PublicKey
	for i, r := range all {
		if _, ok := next[r.Old]; ok {
			continue
		}
		e, err := c.t.Enrolment(r.Old)
		if err != nil && !errors.Is(err, store.ErrNotFound) {
			return nil, err
		}
		if err == nil {
			if !e.Live() {
				continue
			}
			live = append(live, e.Key)
		}
		next[r.Old] = i
	}
	for _, key := range live {
		for i, ok := next[key]; ok; i, ok = next[all[i].New] {
			delete(next, all[i].Old)
			if i >= len(recorded) {
				links = append(links, all[i])
			}
		}
	}
	return links, nil
}

// rotatedAway reports whether a key has a successor.
func (c *carry) rotatedAway(key wire.PublicKey) (bool, error) {
	return c.t.Conn.Exists("SELECT 1 FROM rotations WHERE old_pubkey = ?", key)
}
