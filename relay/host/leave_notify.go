package host

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
)

// notifyPeers sends each peer the notice of this host's departure, through the relay or over the LAN.
func (x *relayExit) notifyPeers(ctx context.Context, force bool) error {
	_, err := x.Host.withCurrentKey(ctx, func() (struct{}, error) { return struct{}{}, x.notifyThroughRelay(ctx) })
	if err != nil && !force {
		return fmt.Errorf("%w: %w", ErrCannotNotify, err)
	}
	if err != nil {
		x.log.Warn("leaving without the relay: mail that waits there for this host is not counted", "err", err)
	}
	peers, err := x.db.ReadValue(ctx, hostdb.AllPeers)
	for _, p := range peers {
		if slices.Contains(x.notified, p.Name) { // if it unpaired now, it would quarantine the mail that is still at the relay
			continue
		}
		x.sendLastReceiptsOverLAN(ctx, p)
		if x.notifyOverLAN(ctx, p) {
			x.notified = append(x.notified, p.Name)
		}
	}
	return err
}

func (x *relayExit) notifyThroughRelay(ctx context.Context) error {
	if x.url == "" {
		return nil
	}
	x.relay.requestRotationLookup() // the relay refuses a notice for a former key
	if err := x.reopen(ctx); err != nil || x.session.v1 {
		return err
	}
	if err := x.fetchMail(ctx); err != nil {
		return err
	}
	paired, err := x.db.ReadValue(ctx, hostdb.AllPeers)
	if err != nil {
		return err
	}
	x.pushLastResends(ctx, paired)
	x.pushLastReceipts(ctx, paired)
	if err := x.lookUpEncKeys(ctx, paired); err != nil {
		return err
	}
	return x.pushNotices(ctx, func(Peer) bool { return true })
}

// pushNotices notifies the peers that match and are not notified yet. Their unsent requests go first
// in the same push, because a peer ignores them once it has the notice.
func (x *relayExit) pushNotices(ctx context.Context, match func(Peer) bool) error {
	peers, err := x.Peers(ctx)
	if err != nil {
		return err
	}
	peers = slices.DeleteFunc(peers, func(p Peer) bool { return !match(p) || slices.Contains(x.notified, p.Name) })
	requests, err := x.db.ReadValue(ctx, func(t *hostdb.Tx) ([]*controlMail, error) { return x.unsentRequests(t, peers) })
	if err != nil || len(peers) == 0 {
		return err
	}
	var notices []*controlMail
	for _, p := range peers {
		notices = append(notices, x.newLeaveNotice(p))
	}
	if err := x.session.pushControl(ctx, append(requests, notices...)); err != nil {
		return err
	}
	for _, m := range notices {
		switch m.fault {
		case hostdb.NoFault:
			x.notified = append(x.notified, m.peer)
		case hostdb.FaultPush, hostdb.FaultRate:
			err = errors.New(m.relayError)
		}
	}
	return err
}

// unsentRequests returns the requests for some peers that are due, and for which no command is waiting.
func (x *relayExit) unsentRequests(t *hostdb.Tx, peers []Peer) (mail []*controlMail, err error) {
	queries, _, err := hostdb.Queries(t)
	if err != nil {
		return nil, err
	}
	for _, q := range queries {
		p, err := q.Peer(t)
		if err != nil {
			return nil, err
		}
		if q.Unattended && p != nil && slices.ContainsFunc(peers, func(to Peer) bool { return to.Name == p.Name }) {
			mail = append(mail, x.newOutgoingQuery(q, p).mail)
		}
	}
	return mail, nil
}

// parallelLookups is how many encryption keys a leaving host looks up at once.
const parallelLookups = 16

// lookUpEncKeys fetches the keys for the notices in parallel, if there are many. A cancelled CI job
// has only seconds to leave, and its group may have 100 hosts.
func (x *relayExit) lookUpEncKeys(ctx context.Context, peers []*hostdb.Peer) error {
	const fewPeers = 8
	peers = slices.DeleteFunc(slices.Clone(peers), func(p *hostdb.Peer) bool { return !p.EncKey.IsZero() })
	if len(peers) <= fewPeers {
		return nil
	}
	ps, found := &pusher{session: x.session}, make([]encKeyLookup, len(peers))
	lookups, lookupCtx := errgroup.WithContext(ctx)
	lookups.SetLimit(parallelLookups)
	for i, p := range peers {
		lookups.Go(func() (err error) {
			found[i], err = ps.fetchEncKey(lookupCtx, p)
			return err
		})
	}
	if err := lookups.Wait(); err != nil {
		return err
	}
	for i, p := range peers {
		if found[i].refused == "" {
			x.session.knownKeys.put(p.Key, found[i].enc, x.now())
		}
	}
	return nil
}
