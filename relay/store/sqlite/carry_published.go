package sqlite

import (
	"errors"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// publishedRotations merges the links that hosts published after the backup.
func (c *carry) publishedRotations() error {
	return c.from.c.query(func(r row) error {
		return c.t.PublishRotations(r.key(5), []store.Rotation{rotationRow(r)})
	}, "SELECT "+rotationColumns+", publisher FROM published_rotations ORDER BY rowid")
}

// publishedFromLiveKeys returns the published links in the chains of keys that are
// live in the backup. The replaced store has such links if it did not know the host,
// as when it started empty. They must be applied like recorded rotations: the host
// cannot repeat a rotation once the merge has revoked the key it leads to.
func (c *carry) publishedFromLiveKeys() (links []store.Rotation, err error) {
	if c.schema < 7 {
		return nil, nil
	}
	next, published := map[wire.PublicKey]store.Rotation{}, map[wire.PublicKey]bool{}
	var live []wire.PublicKey
	err = c.from.c.query(func(r row) error {
		e, err := c.t.Enrolment(r.key(0))
		switch {
		case errors.Is(err, store.ErrNotFound):
		case err != nil || !e.Live():
			return err
		default:
			live = append(live, e.Key)
		}
		next[r.key(0)], published[r.key(0)] = rotationRow(r), r.int(5) == 1
		return nil
	}, "SELECT "+rotationColumns+", 1 FROM published_rotations WHERE old_pubkey NOT IN (SELECT host_pubkey FROM enrolments)"+
		" UNION ALL SELECT "+rotationColumns+", 0 FROM rotations")
	for _, key := range live {
		for link, ok := next[key]; ok; link, ok = next[link.New] {
			delete(next, link.Old)
			if published[link.Old] {
				links = append(links, link)
			}
		}
	}
	return links, err
}
