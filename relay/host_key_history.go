package relay

import (
	"errors"
	"math"
	"slices"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/capability"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// CurrentKey returns the key that the host of a former key has now, or key itself. From a
// key that is not enrolled, it also follows the rotations that hosts have published.
func CurrentKey(v store.Reader, key wire.PublicKey) (wire.PublicKey, error) {
	for seen := map[wire.PublicKey]bool{}; !seen[key]; {
		seen[key] = true
		current, err := currentKey(v, key)
		if err != nil {
			return key, err
		}
		if _, err := v.Enrolment(current); !errors.Is(err, store.ErrNotFound) {
			return current, err
		}
		if key, err = publishedSuccessor(v, current); err != nil {
			return current, ignoreNotFound(err)
		}
	}
	return key, nil
}

// publishedSuccessor returns the new key of a published rotation, or store.ErrNotFound.
// Both keys have signed the record, so a host cannot link itself to another host.
func publishedSuccessor(v store.Reader, key wire.PublicKey) (wire.PublicKey, error) {
	links, err := capability.Optional[store.RotationReader](v)
	if err != nil {
		return key, err
	}
	if links == nil {
		return key, store.ErrNotFound
	}
	link, err := links.PublishedRotation(key)
	return link.New, err
}

// HostKeys returns the keys of the host that has or had key, the current one first. They
// include every key that descends from one of them by a recorded or published rotation.
// The zero key has none.
func HostKeys(v store.Reader, key wire.PublicKey) (keys []wire.PublicKey, err error) {
	if key.IsZero() {
		return nil, nil
	}
	current, err := CurrentKey(v, key)
	if err != nil {
		return nil, err
	}
	seen := map[wire.PublicKey]bool{}
	for todo := []wire.PublicKey{current, key}; len(todo) > 0; todo = todo[1:] {
		last, err := currentKey(v, todo[0])
		if err != nil {
			return nil, err
		}
		if seen[last] {
			continue
		}
		seen[last] = true
		former, err := v.RotatedFrom(last, math.MaxInt)
		if err != nil {
			return nil, err
		}
		for _, k := range slices.Insert(former, 0, last) {
			keys = append(keys, k)
			if next, err := publishedSuccessor(v, k); err == nil {
				todo = append(todo, next)
			} else if ignoreNotFound(err) != nil {
				return nil, err
			}
		}
	}
	return keys, nil
}
