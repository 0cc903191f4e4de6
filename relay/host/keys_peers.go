package host

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/agentmbx/agentmbx/relay/client"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// maxLookUps limits the requests for one group of peers in one pass.
const maxLookUps = 20

// lookUpRotations asks the relay whether any peer has rotated its key, or was revoked or stolen, if that is due
// or force is set. The relay is not trusted: rotatePeer verifies each record against the pinned key.
func (s *session) lookUpRotations(ctx context.Context, force bool) error {
	schedule := &s.transport.peers
	digest, err := s.db.ReadValue(ctx, hostdb.PeersDigest)
	watched := watchedPeers{peers: s.enrolmentID() + " " + digest}
	if err != nil || !s.published.features.Rotations || !schedule.startLookup(s.now(), watched.peers, force) {
		return err
	}
	lookUp := s.client.LookUpPeers
	if !s.published.olderRelay && s.isDaemon.Load() {
		lookUp = s.client.WatchPeers
	}
	var tags []string
	for page, tries := 0, 0; ; {
		var keys, former []wire.PublicKey
		err := s.db.Read(ctx, func(t *hostdb.Tx) (err error) {
			keys, former, err = hostdb.LookupKeys(t)
			return err
		})
		if err != nil {
			return err
		}
		keys, former = hostdb.PageOf(keys, page, client.MaxRotationKeys), hostdb.PageOf(former, page, client.MaxFormerKeys)
		if len(keys)+len(former) == 0 {
			if tags = slices.Compact(tags); len(tags) == 1 {
				watched.tag = tags[0]
			}
			schedule.finishLookup(watched)
			return nil
		}
		got, err := lookUp(ctx, s.relayCaller(), keys, former)
		if err != nil { // not fatal, because mail for other peers can still be sent
			s.log.Warn("cannot look up key rotations: mail with a peer that changed its key may be delayed", "relay", s.url, "err", err)
			if cause := client.CauseOf(err); cause.AsksForPause() {
				schedule.postpone(s.now(), cause.After)
			} else {
				s.transport.sessions.doubtInfo()
			}
			return ctx.Err()
		}
		tags = append(tags, got.PeersTag)
		if len(got.Records) > 0 {
			if _, err := applyAll(ctx, s.db, got.Records, s.transport.host.rotatePeer); err != nil {
				return err
			}
		}
		if got.Stolen != nil {
			if err := s.pauseStolen(ctx, got.Stolen); err != nil {
				return err
			}
		}
		for _, key := range got.Revoked {
			if err := s.transport.host.recordRevocation(ctx, key); err != nil {
				return err
			}
		}
		tries++
		if !got.More || tries == maxLookUps {
			page, tries = page+1, 0
		}
	}
}

// requestRotationLookup makes the next tick look up rotations. It is called when a peer
// seems to have a new key.
func (rt *relayTransport) requestRotationLookup() {
	rt.peers.requestLookup()
	rt.sessions.markStale()
}

// Rotate implements lan.Node. It applies signed key rotations from peers.
func (h *Host) Rotate(ctx context.Context, records [][]byte) (results []string, err error) {
	results, err = applyAll(ctx, h.db, records, h.rotatePeer)
	if err == nil {
		_, err = h.retryQuarantine(ctx) // mail may have arrived before the rotation record
	}
	h.requestTick()
	return results, err
}

// rotatePeer pins a peer's new keys if its pinned key signed the rotation record. The old
// key is kept to verify mail that it signed.
func (h *Host) rotatePeer(t *hostdb.Tx, record []byte) (string, error) {
	r, err := wire.ParseRotation(record)
	if errors.Is(err, wire.ErrBadSignature) {
		return hostdb.BadSignature, nil
	}
	if err != nil {
		return "rejected:malformed", nil
	}
	p, err := hostdb.FindPeer(t, wire.FoldName(r.Host))
	switch {
	case err != nil:
		return "", err
	case p == nil:
		return hostdb.NotPaired, nil
	case p.Key == r.NewPub:
		return "rotated", nil
	case p.Key != r.OldPub:
		return "rejected:not the paired key", nil
	case p.IsJob(): // with another key, it would no longer count as one
		return "rejected:a job cannot rotate its key", nil
	}
	taken, err := hostdb.IsKeyTaken(t, r.NewPub, p.HostID)
	if err != nil {
		return "", err
	}
	if taken || r.NewPub == h.Key() {
		return "rejected:the new key is known already", nil
	}
	if err := hostdb.RotatePeer(t, p, r); err != nil {
		return "", err
	}
	return "rotated", hostdb.Audit(t, "peer.rotated", fmt.Sprintf("%s: %s to %s", p.Name, p.Key.Fingerprint(), r.NewPub.Fingerprint()))
}
