package host

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/agentmbx/agentmbx/relay/client"
	"github.com/agentmbx/agentmbx/relay/host/internal/group"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdir"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Errors of JoinLink.
var (
	ErrLinkRefused = errors.New("not paired")
	errOtherRelay  = errors.New("the link is for another relay")
	ErrUnchecked   = errors.New("this host has already joined, but cannot check that now") // comes with ErrRelayUnusable
)

// These errors of JoinLink have the text of the error that they wrap.
var (
	// ErrRelayDown means that the relay may be restarting, overloaded or in maintenance.
	ErrRelayDown = fmt.Errorf("%w", ErrRelayUnusable)
	// ErrInviteRefused means that the invite is unknown, spent, expired or revoked.
	ErrInviteRefused = fmt.Errorf("%w", ErrNotEnrolled)
)

// The reasons to refuse a link that has worked on this host.
const (
	endedHere  = "ended here"
	endedThere = "ended there"
)

// refusalTexts explains those reasons, the results in a reply and the codes of a relay's refusal.
var refusalTexts = map[string]string{
	endedHere:            "this host has used the link, and that pairing has ended",
	endedThere:           "the inviting host no longer accepts mail from this host, so it has probably removed it",
	wire.PairTaken:       "the inviting host already has a peer with this host's name or key",
	wire.PairExpired:     "the link had expired or was cancelled when the inviting host got the request, or it has removed this host since",
	wire.CodeLinkExpired: "the link has expired or was cancelled",
	wire.CodeLinkUsed:    "another host has used the link",
	wire.CodeLinkUnknown: "the relay does not know the link",
	wire.CodeLinkBusy:    "other jobs have all the slots of the link",
}

func (e *env) linkRefusal(reason string, link hostdb.PairLink) error {
	command := "agentmbx pair"
	if link.Serial != 0 {
		command += " --group"
	}
	step := "run " + command + " on " + link.Host + " for a new link"
	if e.opts.Temporary {
		step += ", with a new invite on a private relay"
	}
	if link.Replaces != "" { // a working machine may have the name by now
		step = fmt.Sprintf("only if %s is still lost, run agentmbx pair --replace %[1]s on %s for a new link", link.Replaces, link.Host)
	}
	switch reason {
	case wire.PairTaken:
		step = fmt.Sprintf("join again with another --name; only if this machine replaces a lost %s, run agentmbx pair --replace %[1]s on %s", e.self.Name(), link.Host)
		if e.opts.Temporary {
			step = fmt.Sprintf("choose another --name; if an earlier job with this name was killed, run agentmbx peers remove %s --keep-links on %s", e.self.Name(), link.Host)
		}
	case wire.CodeLinkUnknown, endedThere: // as after a restore of the relay
		step = "try again after the daemon of " + link.Host + " has run, or " + step
	}
	return fmt.Errorf("%w: %s: %s", ErrLinkRefused, refusalTexts[reason], step)
}

// JoinLink does whatever is missing of these: it pins the key of the link's relay, enrols, and
// pairs with the link's host if there is one. Until that host replies, confirmed is false, and
// the daemon undoes the pairing if the reply is a refusal. JoinLink is safe to repeat, also after
// the link has expired. If the error matches ErrRateLimited or ErrRelayDown, repeat it after a few seconds.
func (h *Host) JoinLink(ctx context.Context, link wire.Link) (confirmed bool, err error) {
	if link.Host != nil && link.Host.Jobs != 0 {
		return false, fmt.Errorf("%w: the link is only for jobs", ErrLinkRefused)
	}
	return h.withCurrentKey(ctx, func() (bool, error) { return h.joinLink(ctx, link) })
}

func (h *Host) joinLink(ctx context.Context, link wire.Link) (confirmed bool, err error) {
	text, err := link.Text()
	if err != nil {
		return false, err
	}
	join := hostdb.PairJoin{Digest: wire.HashHex([]byte(text))}
	if link.Host != nil {
		join.PairLink, join.Uses = h.pairLinkOf(link.Host), link.Host.Uses
	}
	// This check comes first, so that a useless link does not spend its invite.
	done, err := h.db.ReadValue(ctx, func(t *hostdb.Tx) (bool, error) { return h.checkJoin(t, &join) })
	if err != nil {
		return false, err
	}
	s, err := h.connectForLink(ctx, link, done)
	if err != nil {
		return false, err
	}
	if link.Host != nil && !done {
		confirmed, err := s.startJoin(ctx, join)
		return confirmed, s.markOutage(err)
	}
	id, err := h.db.WriteValue(ctx, func(t *hostdb.Tx) (string, error) { return hostdb.MarkLinkUsed(t, join.Digest) })
	if err != nil || link.Host == nil {
		return false, err
	}
	err = s.checkStillPaired(ctx, join.PairLink, id)
	return err == nil, s.markOutage(err)
}

// connectForLink opens a session with the link's relay. done is the result of checkJoin.
func (h *Host) connectForLink(ctx context.Context, link wire.Link, done bool) (s *session, err error) {
	err = h.useRelayOf(ctx, link)
	changedByOwner := done && errors.Is(err, errOtherRelay)
	if err == nil || changedByOwner {
		s, err = h.relay.connectNow(ctx)
	}
	if done && errors.Is(err, ErrRelayUnusable) {
		err = fmt.Errorf("%w: %w", ErrUnchecked, err)
	}
	return s, err
}

// checkJoin returns the refusals that need no relay, and reports whether the link's work is done.
// If a request is pending, it sets join.Use.
func (h *Host) checkJoin(t *hostdb.Tx, join *hostdb.PairJoin) (done bool, err error) {
	used, err := hostdb.WasLinkUsed(t, join.Digest)
	if err != nil || join.Host == "" {
		return used, err
	}
	if h.isOwnKey(join.HostKey) {
		return false, fmt.Errorf("%w: this host made the link: run agentmbx join on the other machine", ErrLinkRefused)
	}
	if join.Replaces != "" && wire.FoldName(join.Replaces) != h.self.HostID() {
		return false, fmt.Errorf("%w: the link is for a new host named %s, and this one is %s: join on the new machine, or with another --home", ErrLinkRefused, join.Replaces, h.Name())
	}
	p, errPairings := hostdb.LoadPairings(t)
	g, errGroups := hostdb.LoadGroups(t)
	if err := errors.Join(errPairings, errGroups); err != nil {
		return false, err
	}
	paired, err := h.checkLinkedPeer(t, join.Host, join.HostKey)
	taken := errors.Is(err, ErrTaken)
	if err != nil && !taken {
		return false, err
	}
	pending, isPending := p.JoinWith(join.Host)
	lacksGroup := join.Serial != 0 && g.JoinedVia(join.Host) == nil
	expired := t.Now >= join.Expires
	switch complete := paired && !lacksGroup; {
	case paired && pending.LinkKey == join.LinkKey:
		join.Use = pending.Use
		return false, nil
	case complete && used, complete && expired && !isPending:
		return true, nil
	case used && !join.IsPlain(): // a script that repeats join must not trust a removed introducer again
		return false, h.linkRefusal(endedHere, join.PairLink)
	case expired:
		return false, h.linkRefusal(wire.CodeLinkExpired, join.PairLink)
	case taken:
		return false, fmt.Errorf("cannot pair with %s: %w; see agentmbx peers, or join with another --home", join.Host, err)
	}
	return false, nil
}

// checkStillPaired returns a refusal if the link's host no longer lets this one send it mail. All
// probes for a link have the same ID, so that at most one waits at the relay.
func (s *session) checkStillPaired(ctx context.Context, link hostdb.PairLink, id string) error {
	probe := s.newControlMail(link.Host, controlProbe, "")
	probe.envelope.ID = id
	if err := s.pushControl(ctx, []*controlMail{probe}); err != nil || probe.fault != hostdb.FaultSender {
		return err
	}
	return s.linkRefusal(endedThere, link)
}

// startJoin sends this host's request, and stores the pairing unless that is refused.
func (s *session) startJoin(ctx context.Context, join hostdb.PairJoin) (confirmed bool, err error) {
	if s.opts.Temporary { // a member that cannot push can neither send its mail nor its notice of leaving
		if err := s.client.PushNothing(ctx, s.relayCaller()); err != nil {
			return false, err
		}
	}
	defer s.transport.takeTurn(ctx)() // the daemon would publish a sender list for the new peer too
	h := s.transport.host
	result, err := s.requestPairing(ctx, &join)
	switch code := slotRefusal(err); {
	case code != "":
		return false, s.linkRefusal(code, join.PairLink)
	case statusOf(err) == http.StatusNotFound:
		return false, errOldRelay
	case statusOf(err) == http.StatusTooManyRequests:
		return false, fmt.Errorf("%w: %w", ErrRateLimited, err)
	case err != nil:
		return false, err
	}
	refused := result != "" && result != wire.PairAccepted
	err = h.commitTrust(context.WithoutCancel(ctx), func(t *hostdb.Tx, p *hostdb.Pairings, g *group.State) error {
		if !refused {
			if err := h.saveJoin(t, p, join); err != nil || result == "" {
				return err
			}
		}
		return h.endJoin(t, p, g, join.LinkKey, result)
	})
	if err != nil {
		return false, err
	}
	if refused {
		return false, s.linkRefusal(result, join.PairLink)
	}
	h.requestTick()
	if result != "" && join.Serial != 0 {
		if err := s.fetchFirstList(ctx); err != nil {
			return true, err
		}
	}
	return result != "", s.admitNewPeers(ctx)
}

// fetchFirstList receives mail unless a daemon does, so that a new member can write to the others at once.
func (s *session) fetchFirstList(ctx context.Context) error {
	runs, err := hostdir.DaemonRuns(s.opts.Home)
	if err == nil && !runs {
		_, err = s.receiveMail(ctx, 0, &RelayReport{})
	}
	return err
}

func (h *Host) saveJoin(t *hostdb.Tx, p *hostdb.Pairings, join hostdb.PairJoin) error {
	paired, err := h.checkLinkedPeer(t, join.Host, join.HostKey)
	if err == nil && !paired {
		join.PairedAt, err = t.Now, h.addPeer(t, join.Host, join.HostKey, "", "")
	}
	join.PairedAt = cmp.Or(join.PairedAt, p.RemoveJoin(join.Host).PairedAt)
	p.Joins = append(p.Joins, join)
	return err
}

// slotRefusal returns the code with which the relay refused a request for a slot, or "".
func slotRefusal(err error) string {
	if status, ok := errors.AsType[*client.StatusError](err); ok && refusalTexts[status.Code] != "" {
		return status.Code
	}
	return ""
}

// requestPairing sends this host's request for the first free use of a link, starting at join.Use,
// which it updates. It returns the result in the inviting host's reply, or "" if there is none yet.
// If all uses have replies to other hosts, the result is wire.CodeLinkUsed.
func (s *session) requestPairing(ctx context.Context, join *hostdb.PairJoin) (result string, err error) {
	var refusal error
	uses := max(join.Uses, 1)
	for range uses {
		result, err := s.requestUse(ctx, join.ForUse(join.Use))
		if result != wire.CodeLinkUsed && slotRefusal(err) == "" {
			return result, err
		}
		refusal = cmp.Or(err, refusal)
		join.Use = (join.Use + 1) % uses
	}
	if join.IsForNewMember() && slotRefusal(refusal) != wire.CodeLinkUnknown {
		// This request only lets the introducer alert its owner, as the link may have leaked.
		if _, err := s.requestUse(ctx, join.ForUse(uses)); err != nil && slotRefusal(err) == "" {
			return "", err
		}
	}
	return wire.CodeLinkUsed, refusal
}

// requestUse is requestPairing for one use. A use that was refused to another host or name,
// because that name was taken, continues in another slot.
func (s *session) requestUse(ctx context.Context, key wire.LinkKey) (result string, err error) {
	for retry := range 1 + maxNameRetries {
		reply, err := s.sendRequest(ctx, key)
		if retry > 0 && slotRefusal(err) == wire.CodeLinkUnknown { // a host before 0.9.0 offers no retry
			return "", &client.StatusError{Status: http.StatusConflict, Code: wire.CodeLinkUsed}
		}
		if err != nil || reply.IsZero() {
			return "", err
		}
		if !key.VerifyReply(reply) {
			return "", errForgedPairing
		}
		if s.isOwnKey(reply.Request.HostKey) && wire.FoldName(reply.Request.Host) == s.self.HostID() {
			return reply.Result, nil
		}
		if reply.Result != wire.PairTaken {
			break
		}
		key = key.ForRetry()
	}
	return wire.CodeLinkUsed, nil
}

// requestGrace is how long a pairing request may still take after its context has ended.
const requestGrace = time.Second

// sendRequest sends one request. If ctx ends meanwhile, it still awaits the response for a moment,
// because the other host would accept a request of which this one had no record.
func (s *session) sendRequest(ctx context.Context, key wire.LinkKey) (wire.PairReply, error) {
	if err := ctx.Err(); err != nil {
		return wire.PairReply{}, err
	}
	requestCtx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	defer context.AfterFunc(ctx, func() { time.AfterFunc(requestGrace, cancel) })()
	reply, err := s.client.RequestPairing(requestCtx, s.relayCaller(), key)
	if err != nil && requestCtx.Err() != nil {
		return reply, ctx.Err()
	}
	return reply, err
}

// syncJoin repeats the request for a link that this host has used, until there is a reply.
func (s *session) syncJoin(ctx context.Context, join hostdb.PairJoin) error {
	peer, err := s.db.ReadValue(ctx, func(t *hostdb.Tx) (*hostdb.Peer, error) { return hostdb.PeerWithKey(t, join.HostKey) })
	if err != nil {
		return err
	}
	result := ""
	if peer != nil && !join.HasEnded(s.now().UnixMilli()) {
		if result, err = s.requestPairing(ctx, &join); err != nil || result == "" {
			return err
		}
	}
	h := s.transport.host
	return h.commitTrust(ctx, func(t *hostdb.Tx, p *hostdb.Pairings, g *group.State) error {
		return h.endJoin(t, p, g, join.LinkKey, result)
	})
}

// endJoin applies the result in a verified reply. If result is "", there will be no reply. The
// pairing then stays, because the other host may have accepted it, and a relay must not be
// able to end it by withholding the reply.
func (h *Host) endJoin(t *hostdb.Tx, p *hostdb.Pairings, g *group.State, link wire.LinkKey, result string) error {
	if result == wire.PairTaken {
		if err := hostdb.SetFact(t, hostdb.RefusedNameFact, h.Name()); err != nil {
			return err
		}
	}
	if pending, _ := p.JoinWith(link.Host); pending.LinkKey != link {
		return nil
	}
	join := p.RemoveJoin(link.Host)
	peer, err := hostdb.PeerWithKey(t, link.HostKey)
	if err != nil || peer == nil {
		return err
	}
	if result == wire.PairAccepted || result == "" {
		if err := hostdb.MarkDirect(t, peer.HostID, join.Saved); err != nil {
			return err
		}
		if join.Serial != 0 {
			startMembership(t, g, join)
		}
	}
	switch {
	case result == wire.PairAccepted: // the relay may have refused mail until now
		_, err := hostdb.MarkLinkUsed(t, join.Digest)
		return errors.Join(err, hostdb.SetFact(t, hostdb.RefusedNameFact, ""), hostdb.RetryPeer(t, peer.HostID))
	case result == "":
		return h.storeAlert(t, "owner", "Pairing not confirmed: "+peer.Name,
			"This host got no reply to its pairing request. If mail to "+peer.Name+" is not confirmed, pair again with a new link.\n")
	case peer.PairedAt == join.PairedAt:
		if _, err := h.dropPeer(t, peer, "peer.unpaired"); err != nil {
			return err
		}
	case join.Serial == 0:
		return nil // the pairing does not depend on this link
	}
	if err := hostdb.Audit(t, "peer.refused", "by "+peer.Name+": "+refusalTexts[result]); err != nil {
		return err
	}
	return h.storeAlert(t, "owner", "Pairing refused: "+peer.Name, h.linkRefusal(result, join.PairLink).Error()+".\n")
}

// Rename gives another name to a host that a link or its relay has refused because its name was taken.
// For any other host, it returns ErrExists.
func (h *Host) Rename(ctx context.Context, name string) error {
	if err := checkHostName(name); err != nil {
		return err
	}
	refused, errFact := h.db.Load(ctx, hostdb.Fact, hostdb.RefusedNameFact)
	hasPeers, errPeers := h.db.ReadValue(ctx, hostdb.AnyPeers)
	r, errRelay := h.db.Load(ctx, hostdb.LoadRelay, h.relayURL())
	if err := errors.Join(errFact, errPeers, errRelay); err != nil {
		return err
	}
	taken := refused != "" || r.Cause == hostdb.CauseNameTaken
	if !taken || hasPeers || len(h.self.Keyring().Rotations) > 0 { // a rotation record has the name
		return ErrExists
	}
	return h.self.SetName(name)
}
