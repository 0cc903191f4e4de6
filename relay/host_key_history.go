package relay

import (
	"errors"
	"math"
	"slices"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// CurrentKey returns the key that the host of a former key has now, or key itself. From a
// key that is not enrolled, it also follows the rotations that hosts have published, which
// [store.Reader.CurrentKey] does not.
func CurrentKey(v store.Reader, key wire.PublicKey) (wire.PublicKey, error) {
	for seen := map[wire.PublicKey]bool{}; !seen[key]; {
		seen[key] = true
		current, err := v.CurrentKey(key)
		if err != nil {
			return key, err
		}
		if _, err := lastEnrolment(v, current); !errors.Is(err, store.ErrNotFound) {
			return current, err
		}
		if key, err = publishedSuccessor(v, current); err != nil {
			return current, ignoreNotFound(err)
		}
		if len(seen) == 1 {
			prefetchLaterKeys(v, key)
		}
	}
	return key, nil
}

// prefetchLaterKeys fetches what CurrentKey and HostKeys read along a published chain from key.
func prefetchLaterKeys(v store.Reader, key wire.PublicKey) {
	v.Prefetch(func() {
		later, _ := v.LaterKeys(key, store.MaxPublishedRotations)
		for _, k := range append(later, key) {
			_, _ = v.PublishedRotation(k)
			prefetchLastEnrolment(v, k)
			if current, err := v.CurrentKey(k); err == nil {
				_, _ = v.RotatedFrom(current, math.MaxInt)
			}
		}
	})
}

// publishedSuccessor returns the new key of a published rotation, or store.ErrNotFound.
// Both keys have signed the record, so a host cannot link itself to another host.
func publishedSuccessor(v store.Reader, key wire.PublicKey) (wire.PublicKey, error) {
	link, err := v.PublishedRotation(key)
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
		last, err := v.CurrentKey(todo[0])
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
		lineage := slices.Insert(former, 0, last)
		store.PrefetchEach(v, lineage, func(k wire.PublicKey) { _, _ = publishedSuccessor(v, k) })
		for _, k := range lineage {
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

// rotatedKeys returns the current key of key's host, then its former keys.
func (tx *txn) rotatedKeys(key wire.PublicKey) ([]wire.PublicKey, error) {
	current, err := tx.CurrentKey(key)
	if err != nil {
		return nil, err
	}
	former, err := tx.RotatedFrom(current, math.MaxInt)
	return slices.Insert(former, 0, current), err
}

// hostRevoked reports whether the host that has or had key is revoked. A rotation revokes
// its old key too, so only the host's last key counts.
func hostRevoked(v store.Reader, key wire.PublicKey) (bool, error) {
	key, err := v.CurrentKey(key)
	if err != nil {
		return false, err
	}
	e, err := v.Enrolment(key)
	if err != nil || e.Live() {
		return false, ignoreNotFound(err)
	}
	// The TypeScript relay kept no rotations, so a key that it revoked may have a successor.
	imports, err := v.Log("import", 0, 1)
	if err != nil {
		return false, err
	}
	return len(imports) == 0 || e.RevokedAt.After(imports[0].At), nil
}

// explainInactiveKey returns why a key is not live, and the key that it was rotated to, if
// any. The reason is "" for a key that an imported store had revoked, which may have had a successor.
func explainInactiveKey(v store.Reader, key wire.PublicKey) (reason string, successor wire.PublicKey, err error) {
	later, err := v.RotatedTo(key, 1)
	if err != nil {
		return "", successor, err
	}
	if len(later) > 0 {
		return wire.ReasonKeyRotated, later[0], nil
	}
	if published, err := publishedSuccessor(v, key); !errors.Is(err, store.ErrNotFound) {
		return wire.ReasonKeyRotated, published, err
	}
	if _, err := v.Enrolment(key); err != nil {
		return wire.ReasonKeyUnknown, successor, ignoreNotFound(err)
	}
	revoked, err := hostRevoked(v, key)
	if revoked {
		reason = wire.ReasonKeyRevoked
	}
	return reason, successor, err
}
