package relay

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/capability"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// MaxRotationKeys is the maximum number of keys in one call of [Relay.Rotations].
const MaxRotationKeys = 100

const (
	rotationPage       = 50   // records in one lookup response
	maxPublishedRecord = 1024 // bytes; a record without unknown members has about 500

	// A record of a published chain is not parsed if it has more bytes or values than this.
	maxRotationBytes  = 8 << 10
	maxRotationValues = 32
)

var errNoChains = newError(NotFound, "NOT_FOUND", "this relay does not serve rotation chains")

// chainCursor is the progress of a lookup from one key.
type chainCursor struct {
	keys    []wire.PublicKey // visited, oldest first
	records [][]byte
}

// Rotations returns the chain of signed rotation records that starts at each key,
// grouped by key and oldest first. If more is true, the result is incomplete; call
// again with the last keys returned.
func (r *Relay) Rotations(ctx context.Context, keys []wire.PublicKey) (records [][]byte, more bool, err error) {
	records, more, _, err = r.LookUpPeers(ctx, keys, nil)
	return records, more, err
}

// LookUpPeers is like [Relay.Rotations], and also returns those of keys and former that
// belong to a revoked host. It returns no records for former.
func (r *Relay) LookUpPeers(ctx context.Context, keys, former []wire.PublicKey) (records [][]byte, more bool, revoked []wire.PublicKey, err error) {
	if max(len(keys), len(former)) > MaxRotationKeys {
		return nil, false, nil, newError(BadRequest, "BAD_BATCH", fmt.Sprintf("more than %d keys", MaxRotationKeys))
	}
	var chains []*chainCursor
	for i, key := range keys {
		if !slices.Contains(keys[:i], key) {
			chains = append(chains, &chainCursor{keys: []wire.PublicKey{key}})
		}
	}
	err = r.store.View(ctx, func(v store.Reader) (err error) {
		if more, err = r.followChains(v, chains); err == nil {
			revoked, err = revokedKeys(v, chains, former)
		}
		return err
	})
	if err != nil {
		return nil, false, nil, storeError(err)
	}
	for _, c := range chains {
		records = append(records, c.records...)
	}
	return records, more, revoked, nil
}

// revokedKeys returns the first keys of the chains that lead to a revoked host, and those
// of former that belong to one.
func revokedKeys(v store.Reader, chains []*chainCursor, former []wire.PublicKey) (list []wire.PublicKey, err error) {
	for i := range former {
		chains = append(chains, &chainCursor{keys: former[i : i+1]})
	}
	for _, c := range chains {
		revoked, err := hostRevoked(v, c.keys[len(c.keys)-1])
		if err != nil {
			return nil, err
		}
		if revoked {
			list = append(list, c.keys[0])
		}
	}
	return list, nil
}

// followChains fills one page of records. The chains take turns, so that a long chain that
// the caller rejects cannot keep the others out of every page.
func (r *Relay) followChains(v store.Reader, chains []*chainCursor) (more bool, err error) {
	found, size := 0, 0
	for queue := slices.Clone(chains); len(queue) > 0; queue = queue[1:] {
		c := queue[0]
		link, err := r.nextLink(v, c.keys[len(c.keys)-1])
		if ignoreNotFound(err) != nil {
			return false, err
		}
		if err != nil || slices.Contains(c.keys, link.New) { // the end of the chain, or a cycle
			continue
		}
		if found == rotationPage || size >= rotationPage*maxPublishedRecord { // earlier versions stored larger records
			return true, nil
		}
		c.keys, c.records = append(c.keys, link.New), append(c.records, link.Record)
		queue = append(queue, c)
		found, size = found+1, size+len(link.Record)
	}
	return false, nil
}

// nextLink returns the rotation to serve for a key, or store.ErrNotFound.
func (r *Relay) nextLink(v store.Reader, key wire.PublicKey) (store.Rotation, error) {
	links := capability.ReaderOf(v)
	link, err := links.RecordedRotation(key)
	if errors.Is(err, capability.ErrUnsupported) {
		return link, errNoChains
	}
	if !errors.Is(err, store.ErrNotFound) {
		return link, err
	}
	if link, err = links.PublishedRotation(key); err != nil {
		return link, err
	}
	// The key may have been enrolled or denied since the link was published.
	known, err := r.knowsKey(v, key)
	if known {
		return store.Rotation{}, store.ErrNotFound
	}
	return link, err
}

// knowsKey reports whether a key is enrolled, revoked or denied, or has left. Only a recorded
// rotation may give such a key a successor.
func (r *Relay) knowsKey(v store.Reader, key wire.PublicKey) (bool, error) {
	_, err := lastEnrolment(v, key)
	if errors.Is(err, store.ErrNotFound) {
		_, err = v.Denied(key.Fingerprint(), "", r.now())
	}
	return err == nil, ignoreNotFound(err)
}

// PublishRotations verifies the caller's rotation chain, given oldest first, and stores
// the records whose old keys this relay does not know. [Relay.Rotations] returns them,
// but they grant no access. It also retires an earlier key that a restore left live, if
// [Relay.Rotate] cannot. A call counts against the push rate limit.
func (r *Relay) PublishRotations(ctx context.Context, from Caller, records [][]byte) error {
	if len(records) == 0 || len(records) > store.MaxPublishedRotations {
		return newError(BadRequest, "BAD_BATCH", fmt.Sprintf("a chain has 1 to %d rotations", store.MaxPublishedRotations))
	}
	if !r.allowHost(from) {
		refusal := *errHostRate
		refusal.RetryAfter = r.pushRate.ResetsIn(string(from.Key[:]), r.now())
		return &refusal
	}
	chain, err := parseChain(records, from.Key)
	if err != nil {
		return newError(BadRequest, "BAD_ROTATION", err.Error())
	}
	return r.updateAs(ctx, from, func(tx *txn) error {
		if supported, err := tx.Supports(capability.RotationPublishing); !supported {
			return cmp.Or[error](err, errNoChains)
		}
		if err := r.closeChainGaps(tx, chain); err != nil {
			return err
		}
		var links []store.Rotation
		for _, rot := range chain {
			known, err := r.knowsKey(tx, rot.OldPub)
			if err != nil {
				return err
			}
			if !known && len(rot.Doc) <= maxPublishedRecord {
				links = append(links, store.Rotation{Old: rot.OldPub, New: rot.NewPub, Name: rot.Host, Record: rot.Doc, At: r.now()})
			}
		}
		if len(links) == 0 {
			return nil
		}
		return tx.PublishRotations(from.Key, links)
	})
}

// parseChain verifies that records lead to key without a gap or a repeated key.
func parseChain(records [][]byte, key wire.PublicKey) ([]wire.Rotation, error) {
	chain := make([]wire.Rotation, len(records))
	seen := map[wire.PublicKey]bool{}
	for i, record := range slices.Backward(records) {
		seen[key] = true
		if len(record) > maxRotationBytes || bytes.Count(record, []byte(",")) > maxRotationValues {
			return nil, fmt.Errorf("rotation %d is too large", i+1)
		}
		rot, err := wire.ParseRotation(record)
		switch {
		case err != nil:
			return nil, fmt.Errorf("rotation %d: %w", i+1, err)
		case rot.NewPub != key:
			return nil, fmt.Errorf("rotation %d does not lead to the caller's key", i+1)
		case seen[rot.OldPub]:
			return nil, fmt.Errorf("rotation %d starts a cycle", i+1)
		}
		rot.Rec = nil // Doc has a copy
		chain[i], key = rot, rot.OldPub
	}
	return chain, nil
}

// closeChainGaps applies the rotations of a verified chain that lead from a live key to a
// retired one, and those that continue from there. A restore leaves such a gap if the backup
// has an early key of a host, and the merged store knew only its later keys.
//
// [Relay.Rotate] must refuse these rotations: anyone with a retired key could use it to attach
// their own enrolment to the host. Here the host's current key has signed the request.
func (r *Relay) closeChainGaps(tx *txn, chain []wire.Rotation) error {
	if supported, err := tx.Supports(capability.LateRotation); !supported {
		return err
	}
	var reached wire.PublicKey
	for i, rot := range chain {
		old, err := tx.Enrolment(rot.OldPub)
		if ignoreNotFound(err) != nil {
			return err
		}
		if err != nil || !old.Live() || len(rot.Doc) > maxPublishedRecord {
			continue
		}
		current, err := tx.CurrentKey(rot.NewPub)
		if err != nil {
			return err
		}
		isGap := slices.ContainsFunc(chain[i+1:], func(later wire.Rotation) bool { return later.NewPub == current })
		continues := rot.OldPub == reached && rot.NewPub == current
		if !isGap && !continues {
			continue
		}
		direct := rot
		direct.NewPub = current
		_, err = r.planRotation(tx, direct)
		if _, refused := errors.AsType[*Error](err); refused {
			continue // the host reports its refused rotation, and publishes the chain again daily
		}
		if err != nil {
			return err
		}
		if _, err := r.applyRotation(tx, rot, old.Name, current); err != nil {
			return err
		}
		reached = current
	}
	return nil
}
