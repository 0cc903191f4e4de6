package embedded

import (
	"context"
	"encoding/json"
	"errors"

	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Fence looks up the host, or the relay, that an event is fenced by.
func (o *Outbox) Fence(ctx context.Context, e evidence.Event) (found evidence.Fencing, err error) {
	key, bad := wire.ParsePublicKey(e.Fence.ID)
	if bad != nil {
		return evidence.NotFound, nil
	}
	err = o.store.View(ctx, func(r store.Reader) error {
		found, err = fencing(r, key)
		return err
	})
	if err != nil {
		return "", err
	}
	if found == evidence.Alive && e.Fence.Version != 1 {
		return evidence.StaleVersion, nil
	}
	return found, nil
}

func fencing(r store.Reader, key wire.PublicKey) (evidence.Fencing, error) {
	e, err := r.Enrolment(key)
	switch {
	case errors.Is(err, store.ErrNotFound):
		if gone, err := forgotten(r, key); gone || err != nil {
			return evidence.Alive, err
		}
		return relayFencing(r, key)
	case err != nil:
		return "", err
	case e.Live():
		return evidence.Alive, nil
	case e.Purged():
		return evidence.Tombstoned, nil
	}
	return successorFencing(r, key)
}

// forgotten reports whether the operator forgot a key. It may enrol again, so its events
// must not be tombstoned.
func forgotten(r store.Reader, key wire.PublicKey) (bool, error) {
	policies, ok := r.(store.PolicyReader)
	if !ok {
		return false, nil
	}
	_, err := policies.Policy(store.PolicyForgotten, key.String())
	if errors.Is(err, store.ErrNotFound) {
		return false, nil
	}
	return err == nil, err
}

// aboutPurged reports whether an event is fenced by a key of a purged account.
func aboutPurged(tx store.Tx, e store.Evidence) (bool, error) {
	key, err := wire.ParsePublicKey(e.ResourceID)
	if err != nil {
		return false, nil
	}
	host, _, err := known(tx, key)
	return host.Purged(), err
}

// successors is how many rotations are followed at once.
const successors = 100

// successorFencing is what a key that is not live any more was left for: the last host
// that it led to decides.
func successorFencing(r store.Reader, key wire.PublicKey) (evidence.Fencing, error) {
	for {
		next, err := r.RotatedTo(key, successors)
		if err != nil {
			return "", err
		}
		if len(next) > 0 {
			key = next[len(next)-1]
		}
		if len(next) == successors {
			continue
		}
		e, err := r.Enrolment(key)
		if err != nil && !errors.Is(err, store.ErrNotFound) {
			return "", err
		}
		if err == nil && e.Live() {
			return evidence.Alive, nil
		}
		if gone, err := forgotten(r, key); e.Live() && gone || err != nil {
			return evidence.Alive, err
		}
		return evidence.Tombstoned, nil
	}
}

// relayFencing knows the relay by its key, and by those that it had before a rekey.
func relayFencing(r store.Reader, key wire.PublicKey) (evidence.Fencing, error) {
	in, err := r.Info()
	if err != nil {
		return "", err
	}
	if in.RelayKey == key {
		return evidence.Alive, nil
	}
	lines, err := r.Log("rekey", 0, store.LogKeep)
	if err != nil {
		return "", err
	}
	for _, l := range lines {
		var did struct {
			From string `json:"from"`
		}
		if json.Unmarshal(l.Receipt, &did) == nil && did.From == key.Fingerprint() {
			return evidence.Alive, nil
		}
	}
	return evidence.NotFound, nil
}
