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

// publishedFromLiveKeys returns the published links that lead on from keys which
// are live in the backup and unknown to the replaced store, as when a relay ran
// empty before its restore. They must be applied like recorded rotations: the host
// cannot repeat a rotation once the merge has revoked the key it leads to.
func (c *carry) publishedFromLiveKeys() (links []store.Rotation, err error) {
	if c.schema < 7 {
		return nil, nil
	}
	next := map[wire.PublicKey]store.Rotation{}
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
		next[r.key(0)] = rotationRow(r)
		return nil
	}, "SELECT "+rotationColumns+" FROM published_rotations WHERE old_pubkey NOT IN (SELECT host_pubkey FROM enrolments) ORDER BY rowid")
	if err != nil {
		return nil, err
	}
	seen := map[wire.PublicKey]bool{}
	for _, key := range live {
		for !seen[key] {
			seen[key] = true
			link, ok := next[key]
			if ok {
				links = append(links, link)
			} else if link, err = c.from.RecordedRotation(key); errors.Is(err, store.ErrNotFound) {
				break
			} else if err != nil {
				return nil, err
			}
			key = link.New
		}
	}
	return links, nil
}
