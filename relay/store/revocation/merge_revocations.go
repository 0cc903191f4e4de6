package revocation

import (
	"errors"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// mergeRevocations keeps every revoked key revoked. It leaves a key that a rotation revoked
// to mergeRotations, which moves its mail. If one source revoked a key outright and another
// rotated it, the revocation wins.
func (m *Merger) mergeRevocations() error {
	rotatedAt := map[wire.PublicKey][]time.Time{}
	for _, rec := range m.sources() {
		for _, r := range rec.Rotations {
			rotatedAt[r.Old] = append(rotatedAt[r.Old], r.At)
		}
	}
	known := m.own.revokedByKey()
	for _, rec := range m.sources() {
		for _, e := range rec.Revoked {
			if _, ok := known[e.Key]; ok {
				continue
			}
			if slices.ContainsFunc(rotatedAt[e.Key], e.RevokedAt.Equal) {
				m.retired[e.Key] = e
				continue
			}
			if err := m.applyRevocation(store.Enrolment(e)); err != nil {
				return err
			}
		}
	}
	return nil
}

func (m *Merger) applyRevocation(e store.Enrolment) error {
	was, err := m.Tx.Enrolment(e.Key)
	switch {
	case errors.Is(err, store.ErrNotFound):
		err = m.putRevoked(e)
	case err != nil:
		return err
	case was.Live():
		_, err = m.Tx.Revoke(e.Key, e.RevokedAt)
	default:
		return nil
	}
	m.Counts.Revocations++
	return err
}

// putRevoked records a revoked host that the backup does not know. The backup may
// still have data of a purged key, if its host was forgotten at the time.
func (m *Merger) putRevoked(e store.Enrolment) error {
	if e.Purged() {
		e.AuthorizedBy = store.AuthorizedPurging
	}
	return m.Tx.PutRevoked(e)
}

// revokeEscapedKeys revokes the keys that escapedKeys finds.
func (m *Merger) revokeEscapedKeys() error {
	sources := append([]Record{m.own}, m.Records...)
	var links []Rotation
	if m.Replaced != nil && m.Replaced.LostHosts { // its rotated keys may look revoked
		links = m.Replaced.Record.Rotations
	} else if m.Replaced != nil {
		sources = append(sources, m.Replaced.Record)
	}
	for _, r := range escapedKeys(sources, links) {
		m.Warn("revoked %s, because another key of that host is revoked", r.New.Fingerprint())
		if err := m.applyRevocation(store.Enrolment{Key: r.New, Name: r.Name, EnrolledAt: r.At, RevokedAt: m.At}); err != nil {
			return err
		}
	}
	return nil
}

// mergeRotations applies the rotations that the backup lacks. It combines all sources
// first, so that each chain is applied from its start even if its links come from different
// sources.
func (m *Merger) mergeRotations() error {
	var todo []store.Rotation
	seen := map[wire.PublicKey]bool{}
	for _, r := range m.own.Rotations {
		seen[r.Old] = true
	}
	for _, rec := range slices.Backward(m.sources()) { // if two disagree, the newer one wins
		for _, r := range rec.Rotations {
			if !seen[r.Old] {
				todo, seen[r.Old] = append(todo, store.Rotation(r)), true
			}
		}
	}
	published, err := m.publishedFromLiveKeys(todo)
	if err != nil {
		return err
	}
	todo = append(todo, published...)
	leading := map[wire.PublicKey]int{} // number of pending rotations to each key
	for _, r := range todo {
		leading[r.New]++
	}
	for len(todo) > 0 {
		// Apply each chain in order. There are no cycles, because a rotated key is revoked.
		i := max(slices.IndexFunc(todo, func(r store.Rotation) bool { return leading[r.Old] == 0 }), 0)
		r := todo[i]
		todo = slices.Delete(todo, i, i+1)
		leading[r.New]--
		if err := m.applyRotation(r); err != nil {
			return err
		}
		m.Counts.Rotations++
	}
	for _, e := range m.retired { // an altered backup may have the rotation without its revocation
		if err := m.applyRevocation(store.Enrolment(e)); err != nil {
			return err
		}
	}
	return nil
}

// applyRotation applies one rotation to the restored store. It enrols the new key only if
// the old key is live there, because a restore does not merge enrolments.
func (m *Merger) applyRotation(r store.Rotation) error {
	current, err := m.Tx.CurrentKey(r.New) // the backup may have later links of the chain
	if err != nil {
		return err
	}
	if current == r.Old { // a cycle, from stores that disagree
		current = r.New
	}
	was, err := m.Tx.Enrolment(r.Old)
	switch {
	case errors.Is(err, store.ErrNotFound):
		retired, ok := m.retired[r.Old]
		if !ok {
			retired = Enrolment{Key: r.Old, Name: r.Name, EnrolledAt: r.At, RevokedAt: r.At}
		}
		if err := m.putRevoked(store.Enrolment(retired)); err != nil {
			return err
		}
		// An earlier restore may have preserved its queue, and other hosts' sender lists may name it.
		return m.rotateWithoutEnrolling(current, r, store.Enrolment(retired))
	case err != nil:
		return err
	case !was.Live(): // the old key was revoked, not rotated
		return m.Tx.RecordRotation(r)
	}
	_, err = m.Tx.RotateInto(current, r)
	if errors.Is(err, store.ErrNameTaken) { // RotateInto has only revoked the old key
		m.Warn("kept the rotation of %s to %s and moved its mail, but the name %q is taken in its account: the host must enrol again",
			r.Old.Fingerprint(), r.New.Fingerprint(), was.Name)
		err = m.rotateWithoutEnrolling(current, r, was)
	}
	return err
}

// rotateWithoutEnrolling completes a rotation but leaves the new key's enrolment unchanged.
func (m *Merger) rotateWithoutEnrolling(current wire.PublicKey, r store.Rotation, was store.Enrolment) error {
	account, err := m.Tx.AccountOf(current)
	if err != nil {
		return err
	}
	if _, err := m.Tx.MoveQueue(r.Old, current, was.Account, account); err != nil {
		return err
	}
	if err := m.Tx.MoveLists(r.Old, current); err != nil {
		return err
	}
	return m.Tx.RecordRotation(r)
}

// mergePublishedRotations merges the links that hosts published after the backup.
func (m *Merger) mergePublishedRotations() error {
	for _, rec := range m.sources() {
		for _, p := range rec.Published {
			if err := m.Tx.PublishRotations(p.Publisher, []store.Rotation{store.Rotation(p.Rotation)}); err != nil {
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
func (m *Merger) publishedFromLiveKeys(recorded []store.Rotation) (links []store.Rotation, err error) {
	all := slices.Clone(recorded)
	for _, rec := range m.sources() {
		for _, p := range rec.Published {
			if !p.OldEnrolled {
				all = append(all, store.Rotation(p.Rotation))
			}
		}
	}
	next := map[wire.PublicKey]int{} // index in all
	var live []wire.PublicKey
	for i, r := range all {
		if _, ok := next[r.Old]; ok {
			continue
		}
		e, err := m.Tx.Enrolment(r.Old)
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
