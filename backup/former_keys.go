package backup

import (
	"slices"
	"time"
)

// A [Folder] lists the backups of the relay's former keys as another relay's, so that retention and
// the health checks neither count nor remove them. Only what is shown to the operator adopts them.

// AdoptFormer returns a copy of list in which a folder's backups from before a rekey are the relay's
// own. former has the fingerprints of its former keys.
//
// All entries with FormerKey come last. Numbers restart under each key, so the keys are ordered by the
// times of their newest backups, and each key's entries keep their order.
func AdoptFormer(list []Entry, former []string) []Entry {
	list = slices.Clone(list)
	newest := map[string]time.Time{}
	for i, e := range list {
		if e.isOfFormerKey(former) {
			list[i] = *e.asOwn
			list[i].FormerKey = true
		}
		if m := e.Receipt; m.At.After(newest[m.Fingerprint]) {
			newest[m.Fingerprint] = m.At
		}
	}
	slices.SortStableFunc(list, func(a, b Entry) int {
		switch {
		case a.FormerKey && b.FormerKey:
			return newest[b.Receipt.Fingerprint].Compare(newest[a.Receipt.Fingerprint])
		case a.FormerKey:
			return 1
		case b.FormerKey:
			return -1
		}
		return 0
	})
	return list
}

func (e Entry) isOfFormerKey(former []string) bool {
	return e.asOwn != nil && slices.Contains(former, e.Receipt.Fingerprint)
}

// ExplainFormer returns a folder's plan with the backups from before a rekey last, and says why they are kept.
func ExplainFormer(plan []Decision, former []string) []Decision {
	var current, earlier []Decision
	for _, d := range plan {
		if d.entry.isOfFormerKey(former) {
			d.Why = "from before a rekey: only agentmbx relay backups prune --old-keys removes it"
			earlier = append(earlier, d)
		} else {
			current = append(current, d)
		}
	}
	slices.SortStableFunc(earlier, func(a, b Decision) int { return b.entry.Receipt.At.Compare(a.entry.Receipt.At) })
	return append(current, earlier...)
}
