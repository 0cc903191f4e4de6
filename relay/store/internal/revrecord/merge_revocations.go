package merge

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
func (m *merger) mergeRevocations() error {
	rotatedAt := map[wire.PublicKey][]time.Time{}
	for _, a := range m.accessSources() {
		for _, r := range a.Rotations {
			rotatedAt[r.Old] = append(rotatedAt[r.Old], r.At)
		}
	}
	known := m.own.revokedByKey()
	for _, a := range m.accessSources() {
		for _, e := range a.Revoked {
			if _, ok := known[e.Key]; ok {
				continue
			}
			if slices.ContainsFunc(rotatedAt[e.Key], e.RevokedAt.Equal) {
				m.retired[e.Key] = e
				continue
			}
			if err := m.applyRevocation(e); err != nil {
				return err
			}
		}
	}
	return nil
}

func (m *merger) applyRevocation(e store.Enrolment) error {
	was, err := m.tx.Enrolment(e.Key)
	switch {
	case errors.Is(err, store.ErrNotFound):
		err = m.putRevoked(e)
	case err != nil:
		return err
	case was.Live():
		_, err = m.tx.Revoke(e.Key, e.RevokedAt)
	default:
		return nil
	}
	m.result.Revocations++
	return err
}

// putRevoked records a revoked host that the backup does not know. The backup may
// still have data of a purged key, if its host was forgotten at the time.
func (m *merger) putRevoked(e store.Enrolment) error {
	if e.Purged() {
		e.AuthorizedBy = store.AuthorizedPurging
	}
	return m.tx.PutRevoked(e)
}

// mergeRotations applies the rotations that the backup lacks. It combines all sources
// first, so that each chain is applied from its start even if its links come from different
// sources.
func (m *merger) mergeRotations() error {
	var todo []store.Rotation
	seen := map[wire.PublicKey]bool{}
	for _, r := range m.own.Rotations {
		seen[r.Old] = true
	}
	for _, a := range slices.Backward(m.accessSources()) { // if two disagree, the newer one wins
		for _, r := range a.Rotations {
			if !seen[r.Old] {
				todo, seen[r.Old] = append(todo, r), true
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
		m.result.Rotations++
	}
	return nil
}

// applyRotation applies one rotation to the restored store. It enrols the new key only if
// the old key is live there, because a restore does not merge enrolments.
func (m *merger) applyRotation(r store.Rotation) error {
	was, err := m.tx.Enrolment(r.Old)
	switch {
	case errors.Is(err, store.ErrNotFound):
		retired, ok := m.retired[r.Old]
		if !ok {
			retired = store.Enrolment{Key: r.Old, Name: r.Name, EnrolledAt: r.At, RevokedAt: r.At}
		}
		if err := m.putRevoked(retired); err != nil {
			return err
		}
		if err := m.tx.MoveLists(r.Old, r.New); err != nil { // other hosts' sender lists may name it
			return err
		}
		return m.tx.RecordRotation(r)
	case err != nil:
		return err
	case !was.Live(): // the old key was revoked, not rotated
		return m.tx.RecordRotation(r)
	}
	current, err := m.tx.CurrentKey(r.New) // the backup may have later links of the chain
	if err != nil {
		return err
	}
	if current == r.Old { // a cycle, from stores that disagree
		current = r.New
	}
	_, err = m.tx.RotateInto(current, r)
	if errors.Is(err, store.ErrNameTaken) { // RotateInto has only revoked the old key
		m.addWarning("kept the rotation of %s to %s and moved its mail, but the name %q is taken in its account: the host must enrol again",
			r.Old.Fingerprint(), r.New.Fingerprint(), was.Name)
		err = m.rotateWithoutEnrolling(current, r, was)
	}
	return err
}

// rotateWithoutEnrolling completes a rotation but leaves the new key's enrolment unchanged.
func (m *merger) rotateWithoutEnrolling(current wire.PublicKey, r store.Rotation, was store.Enrolment) error {
	account, err := m.tx.AccountOf(current)
	if err != nil {
		return err
	}
	if _, err := m.tx.MoveQueue(r.Old, current, was.Account, account); err != nil {
		return err
	}
	if err := m.tx.MoveLists(r.Old, current); err != nil {
		return err
	}
	return m.tx.RecordRotation(r)
}

// mergePublishedRotations merges the links that hosts published after the backup.
func (m *merger) mergePublishedRotations() error {
	for _, a := range m.accessSources() {
		for _, p := range a.Published {
			if err := m.tx.PublishRotations(p.Publisher, []store.Rotation{p.Rotation}); err != nil {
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
func (m *merger) publishedFromLiveKeys(recorded []store.Rotation) (links []store.Rotation, err error) {
	all := slices.Clone(recorded)
	for _, a := range m.accessSources() {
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
		e, err := m.tx.Enrolment(r.Old)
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

// hasSuccessor reports whether key has been rotated.
func (m *merger) hasSuccessor(key wire.PublicKey) (bool, error) {
	return m.tx.Conn.Exists("SELECT 1 FROM rotations WHERE old_pubkey = ?", key)
}
