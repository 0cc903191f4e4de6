package merge

import (
	"maps"
	"slices"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// revokeEscapedKeys revokes the keys that escapedKeys finds.
func (m *merger) revokeEscapedKeys() error {
	sources := append([]Access{m.own}, m.records...)
	var links []store.Rotation
	if m.replacedAccess != nil && m.opts.Salvage.Lost("enrolments", "rotations") { // its rotated keys may look revoked
		links = m.replacedAccess.Rotations
	} else if m.replacedAccess != nil {
		sources = append(sources, *m.replacedAccess)
	}
	for _, r := range escapedKeys(sources, links) {
		m.addWarning("revoked %s, because another key of that host is revoked", r.New.Fingerprint())
		if err := m.applyRevocation(store.Enrolment{Key: r.New, Name: r.Name, EnrolledAt: r.At, RevokedAt: m.opts.At}); err != nil {
			return err
		}
	}
	return nil
}

// escapedKeys returns a rotation to each key of a revoked host that no source has revoked.
// Such a key exists if the host rotated any of its keys in a store that had lost the
// revocation. The rotations in links are followed too.
func escapedKeys(sources []Access, links []store.Rotation) []store.Rotation {
	rotationsOf := map[wire.PublicKey][]store.Rotation{} // by old and by new key
	revoked := map[wire.PublicKey]bool{}
	for _, a := range sources {
		links = slices.Concat(links, a.Rotations)
		for _, e := range a.Revoked {
			revoked[e.Key] = true
		}
	}
	for _, r := range links {
		rotationsOf[r.Old], rotationsOf[r.New] = append(rotationsOf[r.Old], r), append(rotationsOf[r.New], r)
	}
	var todo []wire.PublicKey
	for _, a := range sources {
		for _, e := range a.withoutRotated() {
			// A source that has lost the rotation still has its time.
			if !slices.ContainsFunc(rotationsOf[e.Key], func(r store.Rotation) bool { return r.Old == e.Key && r.At.Equal(e.RevokedAt) }) {
				todo = append(todo, e.Key)
			}
		}
	}
	escaped := map[wire.PublicKey]store.Rotation{}
	for ; len(todo) > 0; todo = todo[1:] {
		for _, r := range rotationsOf[todo[0]] {
			if todo = append(todo, r.Old, r.New); !revoked[r.New] {
				escaped[r.New] = r
			}
		}
		delete(rotationsOf, todo[0])
	}
	return slices.SortedFunc(maps.Values(escaped), func(a, b store.Rotation) int { return a.At.Compare(b.At) })
}

// withoutRotated returns the revoked keys that have no successor in a.
func (a Access) withoutRotated() []store.Enrolment {
	rotated := make(map[wire.PublicKey]bool, len(a.Rotations))
	for _, r := range a.Rotations {
		rotated[r.Old] = true
	}
	return slices.DeleteFunc(slices.Clone(a.Revoked), func(e store.Enrolment) bool { return rotated[e.Key] })
}
