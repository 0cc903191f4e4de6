package host

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/host/relayclient"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Errors of JoinLink.
var (
	ErrLinkRefused = errors.New("not paired")
	ErrOtherRelay  = errors.New("the link is for another relay")
)

// refusalTexts explains the results in a reply and the codes of a relay's refusal.
var refusalTexts = map[string]string{
	wire.PairTaken:       "the inviting host already has a peer with this host's name or key",
	wire.PairExpired:     "the link had expired or was cancelled when the inviting host got the request",
	wire.CodeLinkExpired: "the link has expired or was cancelled",
	wire.CodeLinkUsed:    "another host has used the link",
	wire.CodeLinkUnknown: "the relay does not know the link",
}

func linkRefusal(reason, inviter string) error {
	step := "run agentmbx pair on " + inviter + " for a new link"
	switch reason {
	case wire.PairTaken:
		step = "remove that peer there with agentmbx peers remove NAME, then " + step
	case wire.CodeLinkUnknown: // as after a restore of the relay or a rotation
		step = "try again after the daemon of " + inviter + " has run, or " + step
	}
	return fmt.Errorf("%w: %s: %s", ErrLinkRefused, refusalTexts[reason], step)
}

// JoinLink does whatever is missing of these: it pins the key of the link's relay, enrols, and
// pairs with the link's host if there is one. Until that host replies, confirmed is false, and
// the daemon undoes the pairing if the reply is a refusal. JoinLink is safe to repeat.
func (h *Host) JoinLink(ctx context.Context, link wire.Link) (confirmed bool, err error) {
	// These checks come first, so that a useless link does not spend its invite.
	if other := link.Host; other != nil {
		if other.Key == h.Key() {
			return false, fmt.Errorf("%w: this host made the link: run agentmbx join on the other machine", ErrLinkRefused)
		}
		if !h.now().Before(other.Expires) {
			return false, linkRefusal(wire.CodeLinkExpired, other.Name)
		}
		if _, err := hostdb.ReadValue(ctx, h.db, func(t *tx) (bool, error) { return h.checkLinkedPeer(t, other.Name, other.Key) }); err != nil {
			return false, fmt.Errorf("cannot pair with %s: %w", other.Name, err)
		}
	}
	if err := h.useRelayOf(ctx, link); err != nil {
		return false, err
	}
	s, err := h.relay.connectNow(ctx)
	if err != nil || link.Host == nil {
		return false, err
	}
	join := hostdb.PairJoin{PairLink: h.pairLinkOf(link.Host)}
	result, err := s.requestPairing(ctx, join.LinkKey)
	status, _ := errors.AsType[*relayclient.StatusError](err)
	switch {
	case status != nil && refusalTexts[status.Code] != "":
		return false, linkRefusal(status.Code, join.Host)
	case statusOf(err) == http.StatusNotFound:
		return false, errOldRelay
	case err != nil:
		return false, err
	case result != "" && result != wire.PairAccepted:
		if err := h.endJoin(ctx, join.LinkKey, result); err != nil {
			return false, err
		}
		return false, linkRefusal(result, join.Host)
	}
	err = h.changePairings(ctx, func(t *tx, p *hostdb.Pairings) error {
		paired, err := h.checkLinkedPeer(t, join.Host, join.HostKey)
		if err == nil && !paired {
			join.PairedAt, err = t.Now, h.addPeer(t, join.Host, join.HostKey, "", "")
		}
		join.PairedAt = cmp.Or(join.PairedAt, p.RemoveJoin(join.Host).PairedAt)
		p.Joins = append(p.Joins, join)
		return err
	})
	if err == nil && result != "" {
		err = h.endJoin(ctx, join.LinkKey, result)
	}
	if err != nil {
		return false, err
	}
	h.requestTick()
	return result != "", s.admitNewPeers(ctx)
}

// requestPairing sends this host's request for a link, and returns the result in the inviting
// host's reply, or "" if there is none yet. A reply to another host yields wire.CodeLinkUsed.
func (s *session) requestPairing(ctx context.Context, link wire.LinkKey) (result string, err error) {
	reply, err := s.client.RequestPairing(ctx, s.relayCaller(), link)
	if err != nil || reply.IsZero() {
		return "", err
	}
	if !link.VerifyReply(reply) {
		return "", errForgedPairing
	}
	wasOwnKey := func(record []byte) bool {
		r, err := wire.ParseRotation(record)
		return err == nil && r.OldPub == reply.Request.HostKey
	}
	if reply.Request.HostKey != s.self.PublicKey() && !slices.ContainsFunc(s.self.Keyring().Rotations, wasOwnKey) {
		return wire.CodeLinkUsed, nil
	}
	return reply.Result, nil
}

// syncJoin repeats the request for a link that this host has used, until there is a reply.
func (s *session) syncJoin(ctx context.Context, join hostdb.PairJoin) error {
	peer, err := hostdb.ReadValue(ctx, s.db, func(t *tx) (*hostdb.Peer, error) { return hostdb.PeerWithKey(t, join.HostKey) })
	if err != nil {
		return err
	}
	result := ""
	if peer != nil && !join.HasEnded(s.now().UnixMilli()) {
		if result, err = s.requestPairing(ctx, join.LinkKey); err != nil || result == "" {
			return err
		}
	}
	return s.transport.host.endJoin(ctx, join.LinkKey, result)
}

// endJoin applies the result in a verified reply. If result is "", there will be no reply. The
// pairing then stays, because the other host may have accepted it, and a relay must not be
// able to end it by withholding the reply.
func (h *Host) endJoin(ctx context.Context, link wire.LinkKey, result string) error {
	return h.changePairings(ctx, func(t *tx, p *hostdb.Pairings) error {
		i := slices.IndexFunc(p.Joins, func(j hostdb.PairJoin) bool { return j.LinkKey == link })
		if i < 0 {
			return nil
		}
		pairedAt := p.Joins[i].PairedAt
		p.Joins = slices.Delete(p.Joins, i, i+1)
		peer, err := hostdb.PeerWithKey(t, link.HostKey)
		switch {
		case err != nil || peer == nil:
			return err
		case result == wire.PairAccepted: // the relay may have refused mail until now
			return hostdb.RetryPeer(t, peer.HostID)
		case result == "":
			return h.storeAlert(t, "owner", "Pairing not confirmed: "+peer.Name,
				"This host got no reply to its pairing request. If mail to "+peer.Name+" is not confirmed, pair again with a new link.\n")
		case peer.PairedAt != pairedAt:
			return nil // the pairing does not depend on this link
		}
		if _, err := h.dropPeer(t, peer, "peer.unpaired"); err != nil {
			return err
		}
		if err := hostdb.Audit(t, "peer.refused", "by "+peer.Name+": "+refusalTexts[result]); err != nil {
			return err
		}
		return h.storeAlert(t, "owner", "Pairing refused: "+peer.Name, linkRefusal(result, peer.Name).Error()+".\n")
	})
}
