package merge

import (
	"errors"
	"slices"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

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
