package backupjobs

import (
	"errors"

	"github.com/agentmbx/agentmbx/relay/store"
)

// describeBase gives the writer the items of the base, so that a recovery can report what an unfinished one lacks.
func (g *mailGeneration) describeBase(r store.Reader) error {
	through := mailCursor{}
	for _, part := range g.base {
		through[part.target] = part.through
	}
	return eachWaitingItem(r, func(it store.Item) {
		if it.Seq <= through[it.Target] {
			g.ExpectInBase(it)
		}
	})
}

// eachWaitingItem calls each for all queued and held items, without Wire.
func eachWaitingItem(r store.Reader, each func(store.Item)) error {
	visit := func(it store.Item) bool {
		each(it)
		return true
	}
	return errors.Join(r.Items(store.ItemMark{}, visit), r.Quarantine(nil, func(h store.HeldItem) bool { return visit(h.Item) }))
}
