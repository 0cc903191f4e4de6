package offsite

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay/store/revocation"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/wire"
)

const (
	// maxHistory limits the bytes of key rotations in a record. They are the only entries that
	// hosts add themselves, and must never keep a revocation out of the bucket.
	maxHistory = 12 << 20
	// rotationOverhead is roughly what a rotation adds apart from its signed document.
	rotationOverhead = 300
)

// hostHistory sums the rotations of one host.
type hostHistory struct {
	current wire.PublicKey
	bytes   int
	latest  time.Time
	omitted bool
}

// limitHistory returns a with at most limit bytes of rotations, and how many it left out. It
// keeps the shortest histories and, among similar ones, the most recent, which backups lack.
// A host whose history is omitted sends its rotations again after a restore. A revoked host
// keeps all its keys, and loses only the signed documents.
func limitHistory(a revocation.Record, limit int) (_ revocation.Record, omitted int) {
	historyOf := groupRotations(a)
	hosts := slices.Collect(maps.Values(historyOf))
	slices.SortFunc(hosts, func(a, b *hostHistory) int {
		return cmp.Or(cmp.Compare(a.bytes>>10, b.bytes>>10), b.latest.Compare(a.latest), slices.Compare(a.current[:], b.current[:]))
	})
	for _, h := range slices.Compact(hosts) {
		limit -= h.bytes
		h.omitted = limit < 0
	}
	if limit >= 0 {
		return a, 0
	}
	revoked := map[wire.PublicKey]bool{}
	for _, e := range a.Revoked {
		revoked[e.Key] = true
	}
	dropped := map[string]bool{} // former keys of live hosts
	before := len(a.Rotations) + len(a.Published)
	a.Rotations = slices.Clone(a.Rotations)
	for i, r := range a.Rotations {
		if h := historyOf[r.Old]; h.omitted && revoked[h.current] {
			a.Rotations[i].Record = []byte(backup.OmittedRotation)
		} else if h.omitted {
			dropped[r.Old.String()] = true
		}
	}
	a.Rotations = slices.DeleteFunc(a.Rotations, func(r revocation.Rotation) bool { return dropped[r.Old.String()] })
	a.Revoked = slices.DeleteFunc(slices.Clone(a.Revoked), func(e revocation.Enrolment) bool { return dropped[e.Key.String()] })
	a.Policies = slices.DeleteFunc(slices.Clone(a.Policies), func(p revocation.Policy) bool { return p.Value == "" && dropped[p.Subject] })
	a.Published = slices.DeleteFunc(slices.Clone(a.Published), func(p revocation.PublishedLink) bool { return historyOf[p.Publisher].omitted })
	return a, before - len(a.Rotations) - len(a.Published)
}

// groupRotations returns the history of each key that a's rotations name, or that published one.
func groupRotations(a revocation.Record) map[wire.PublicKey]*hostHistory {
	next, historyOf := map[wire.PublicKey]wire.PublicKey{}, map[wire.PublicKey]*hostHistory{}
	for _, r := range a.Rotations {
		next[r.Old] = r.New
	}
	add := func(key wire.PublicKey, r revocation.Rotation) {
		var path []wire.PublicKey
		for historyOf[key] == nil {
			historyOf[key], path = &hostHistory{current: key}, append(path, key)
			key = cmp.Or(next[key], key)
		}
		h := historyOf[key]
		for _, k := range path {
			historyOf[k] = h
		}
		h.bytes += len(r.Record) + rotationOverhead
		h.latest = later(h.latest, r.At)
	}
	for _, r := range a.Rotations {
		add(r.Old, r)
	}
	for _, p := range a.Published {
		add(p.Publisher, p.Rotation)
	}
	return historyOf
}

// maxWithheld limits the compressed bytes of holds and discards in a record. Ending a flood adds one for
// each message, and must never keep a revocation out of the bucket.
const maxWithheld = 5 << 20

// limitWithheld returns the policies without the holds and discards that exceed maxWithheld, and
// how many it left out. It keeps the most recent, which backups lack.
func limitWithheld(policies []revocation.Policy) (kept []revocation.Policy, omitted int, err error) {
	withheld := slices.DeleteFunc(slices.Clone(policies), func(p revocation.Policy) bool { return p.Kind != state.PolicyWithheld })
	slices.SortStableFunc(withheld, func(p, q revocation.Policy) int { return q.ChangedAt.Compare(p.ChangedAt) })
	all := len(withheld)
	for {
		zipped, err := compressJSON(withheld)
		if err != nil {
			return nil, 0, err
		}
		if len(zipped) <= maxWithheld {
			break
		}
		withheld = withheld[:int(0.9*maxWithheld/float64(len(zipped))*float64(len(withheld)))]
	}
	if len(withheld) == all {
		return policies, 0, nil
	}
	fits := map[string]bool{}
	for _, p := range withheld {
		fits[p.Subject] = true
	}
	kept = slices.DeleteFunc(slices.Clone(policies), func(p revocation.Policy) bool { return p.Kind == state.PolicyWithheld && !fits[p.Subject] })
	return kept, len(policies) - len(kept), nil
}
