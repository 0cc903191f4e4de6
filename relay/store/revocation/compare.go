package revocation

import (
	"maps"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Lacks counts what old has and rec is missing: the hosts and credentials that are refused at
// the given time, and policy changes. It ignores denials that rec lifted. The result is 0 if
// rec descends from old or has merged it.
func (rec Record) Lacks(old Record, at time.Time) (n int) {
	n = rec.countMissingRevocations(old) + len(escapedKeys([]Record{rec, old}, nil))
	n += rec.countMissingDenials(old, at)
	n += len(rec.Denials) - len(withoutLifted(rec.Denials, old.Lifted))
	return n + rec.countMissingPolicies(old, at)
}

// countMissingRevocations counts the keys that only old has revoked or purged.
func (rec Record) countMissingRevocations(old Record) (n int) {
	revoked := rec.revokedByKey()
	for _, e := range old.Revoked {
		have, ok := revoked[e.Key]
		lacksPurge := e.purged() && !have.purged()
		if !ok || lacksPurge {
			n++
		}
	}
	return n
}

// countMissingDenials counts the denials in force that only old has.
func (rec Record) countMissingDenials(old Record, at time.Time) (n int) {
	if len(rec.Lifted) >= tables.KeepLifted && rec.LastDenial >= old.LastDenial {
		return 0 // a bulk unblock can push its own tombstones out of the list
	}
	denied := map[[2]string]bool{}
	for _, d := range withoutLifted(rec.Denials, rec.Lifted) { // combined records may have both
		denied[[2]string{d.HostFP, d.ClientID}] = true
	}
	for _, d := range withoutLifted(old.Denials, rec.Lifted) {
		inForce := d.Until.IsZero() || d.Until.After(at)
		if inForce && !denied[[2]string{d.HostFP, d.ClientID}] {
			n++
		}
	}
	return n
}

func (rec Record) revokedByKey() map[wire.PublicKey]Enrolment {
	revoked := make(map[wire.PublicKey]Enrolment, len(rec.Revoked))
	for _, e := range rec.Revoked {
		revoked[e.Key] = e
	}
	return revoked
}

// policyName is a policy's kind and subject.
type policyName [2]string

func (rec Record) policiesByName() map[policyName]Policy {
	have := make(map[policyName]Policy, len(rec.Policies))
	for _, p := range rec.Policies {
		have[policyName{p.Kind, p.Subject}] = p
	}
	return have
}

// countMissingPolicies counts the policies that merging old would change. It skips the holds,
// discards and departures that rec may have pruned by the given time.
func (rec Record) countMissingPolicies(old Record, at time.Time) (n int) {
	have := rec.policiesByName()
	for _, p := range old.withoutDepartures(old.departedBefore(rec.departureCutoff().Add(time.Millisecond))) {
		pruned := state.PolicyKindOf(p.Kind).Prune == state.ByAge && at.Sub(p.ChangedAt) > store.WithheldFor
		if h := have[policyName{p.Kind, p.Subject}]; !pruned && h.Value != p.Value && p.ChangedAt.After(h.ChangedAt) {
			n++
		}
	}
	return n
}

// withoutLifted returns the denials that no tombstone covers. A tombstone also
// covers lower ids, because a merge may have renumbered the denial before it was
// lifted. The same denial added again has a higher id.
func withoutLifted(list []Denial, lifted []store.LiftedDenial) []Denial {
	upTo := map[string]int64{}
	for _, l := range lifted {
		upTo[l.Digest] = max(upTo[l.Digest], l.ID)
	}
	return slices.DeleteFunc(slices.Clone(list), func(d Denial) bool { return d.ID <= upTo[d.digest()] })
}

// escapedKeys returns a rotation to each key of a revoked host that no source has revoked.
// Such a key exists if the host rotated any of its keys in a store that had lost the
// revocation. The rotations in links are followed too.
func escapedKeys(sources []Record, links []Rotation) []Rotation {
	rotationsOf := map[wire.PublicKey][]Rotation{} // by old and by new key
	revoked := map[wire.PublicKey]bool{}
	for _, rec := range sources {
		links = slices.Concat(links, rec.Rotations)
		for _, e := range rec.Revoked {
			revoked[e.Key] = true
		}
	}
	for _, r := range links {
		rotationsOf[r.Old], rotationsOf[r.New] = append(rotationsOf[r.Old], r), append(rotationsOf[r.New], r)
	}
	var todo []wire.PublicKey
	for _, rec := range sources {
		for _, e := range rec.withoutRotated() {
			// A source that has lost the rotation still has its time.
			if !slices.ContainsFunc(rotationsOf[e.Key], func(r Rotation) bool { return r.Old == e.Key && r.At.Equal(e.RevokedAt) }) {
				todo = append(todo, e.Key)
			}
		}
	}
	escaped := map[wire.PublicKey]Rotation{}
	for ; len(todo) > 0; todo = todo[1:] {
		for _, r := range rotationsOf[todo[0]] {
			todo = append(todo, r.Old, r.New)
			if !revoked[r.New] {
				escaped[r.New] = r
			}
		}
		delete(rotationsOf, todo[0])
	}
	return slices.SortedFunc(maps.Values(escaped), func(a, b Rotation) int { return a.At.Compare(b.At) })
}

// withoutRotated returns the revoked keys that have no successor in rec.
func (rec Record) withoutRotated() []Enrolment {
	rotated := make(map[wire.PublicKey]bool, len(rec.Rotations))
	for _, r := range rec.Rotations {
		rotated[r.Old] = true
	}
	return slices.DeleteFunc(slices.Clone(rec.Revoked), func(e Enrolment) bool { return rotated[e.Key] })
}
