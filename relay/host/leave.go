package host

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/group"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Departure is the result of [Host.Leave], or the plan for it.
type Departure struct {
	Peers       []string `json:"peers"`
	NotNotified []string `json:"not_notified"` // their owners must remove this host
	Members     int      `json:"members"`      // of this host's group, which loses its introducer
	Unacked     int64    `json:"unacked"`      // mail from other hosts, which stays readable in the home
	Abandoned

	Relay       string `json:"relay,omitempty"`       // the relay's URL
	Enrolment   string `json:"enrolment,omitempty"`   // such as EnrolmentEnded; "" in a plan or without a relay
	Problem     string `json:"problem,omitempty"`     // the cause of EnrolmentFailed
	Quarantined int    `json:"quarantined,omitempty"` // fetched items that this host could not accept
}

// ErrCannotNotify is returned by [Host.Leave] if the relay is unusable.
var ErrCannotNotify = errors.New("cannot notify the peers")

// PlanLeave returns what [Host.Leave] would give up, apart from mail that it has yet to fetch.
func (h *Host) PlanLeave(ctx context.Context) (Departure, error) {
	return h.db.ReadValue(ctx, h.planDeparture)
}

func (h *Host) planDeparture(t *hostdb.Tx) (d Departure, err error) {
	peers, errPeers := hostdb.AllPeers(t)
	g, errGroups := hostdb.LoadGroups(t)
	queued, atRelay, errMail := hostdb.CountOnItsWay(t)
	notAcked, errAcks := hostdb.CountNotAcked(t)
	d = Departure{Peers: []string{}, NotNotified: []string{}, Members: len(g.Own.Members), Abandoned: Abandoned{int(queued), int(atRelay), notAcked}}
	for _, p := range peers {
		d.Peers = append(d.Peers, p.Name)
	}
	d.Unacked, err = hostdb.CountUnacked(t)
	left, errLeft := hostdb.LoadLeft(t)
	d.Relay = cmp.Or(h.relayURL(), left.Relay)
	return d, errors.Join(errPeers, errGroups, errMail, errAcks, errLeft, err)
}

// Leave notifies every peer, ends the enrolment, removes the peers, and stops using the relay. It first
// fetches the mail that waits there, and sends its receipts and its requests to stop tasks. It acks nothing, and deletes no mail or file.
// If the relay is unusable, it returns ErrCannotNotify and removes nothing, unless force is set. If only
// the enrolment cannot be ended, the result says so, and a later call tries again.
func (h *Host) Leave(ctx context.Context, force bool) (Departure, error) {
	plan, err := h.PlanLeave(ctx)
	if err != nil {
		return Departure{}, err
	}
	h.relay.leaving.Store(true)
	exit := &relayExit{Host: h, url: plan.Relay}
	hasPeers := len(plan.Peers) > 0
	d, err := exit.depart(ctx, hasPeers, force)
	if err != nil && hasPeers {
		err = errors.Join(err, h.undoLeave(context.WithoutCancel(ctx)))
	}
	if err != nil || exit.url == "" {
		return d, err
	}
	if d.Enrolment != EnrolmentEnded && exit.session != nil {
		_, err := h.relay.connectTo(ctx, exit.url) // publishes the empty sender list
		if err != nil && !errors.Is(err, errLeft) {
			h.log.Warn("the relay accepts mail for this host until its operator revokes it", "err", err)
		}
	}
	return d, h.UnsetRelay()
}

// depart removes the peers last, so that it can still accept the mail that arrives meanwhile.
func (x *relayExit) depart(ctx context.Context, hasPeers, force bool) (d Departure, err error) {
	if hasPeers {
		err = x.notifyPeers(ctx, force)
	} else {
		err = x.open(ctx)
	}
	if err != nil {
		return d, err
	}
	outcome, problem := x.endEnrolment(ctx)
	if outcome == EnrolmentEnded {
		if err := x.db.Write(ctx, func(t *hostdb.Tx) error { return hostdb.EndEnrolment(t, x.url) }); err != nil {
			return d, err
		}
	}
	d, err = x.removeAllPeers(ctx, x.notified)
	d.Enrolment, d.Quarantined = outcome, x.fetched.Quarantined
	if problem != nil {
		d.Problem = problem.Error()
	}
	return d, err
}

func (h *Host) removeAllPeers(ctx context.Context, notified []string) (d Departure, err error) {
	if _, _, err := h.CancelPairing(ctx); err != nil {
		return d, err
	}
	err = h.commitTrust(ctx, func(t *hostdb.Tx, p *hostdb.Pairings, g *group.State) (err error) {
		if d, err = h.planDeparture(t); err != nil {
			return err
		}
		p.Joins = nil
		peers, err := hostdb.AllPeers(t)
		if err != nil {
			return err
		}
		for _, peer := range peers {
			origin, err := hostdb.OriginOf(t, peer)
			if err != nil {
				return err
			}
			getsNewList := g.JoinedVia(origin.Introducer) != nil && slices.Contains(notified, origin.Introducer)
			if !getsNewList && !slices.Contains(notified, peer.Name) {
				d.NotNotified = append(d.NotNotified, peer.Name)
			}
			if _, err := h.dropPeer(t, peer, "peer.removed"); err != nil {
				return err
			}
		}
		if err := (hostdb.Left{Relay: d.Relay, Unpaired: true}).Save(t); err != nil {
			return err
		}
		return hostdb.Audit(t, "host.left", "")
	})
	return d, err
}

// newLeaveNotice returns mail for a peer's owner, which hosts of every version can deliver.
func (h *Host) newLeaveNotice(p Peer) *controlMail {
	m := h.newControlMail(p.Name, controlLeave, fmt.Sprintf("%s has left, and receives no more mail.\nIf it is still a peer with that key, run: agentmbx peers remove %s\n",
		describeHost(h.Name(), h.Key()), h.Name()))
	m.envelope.To, m.envelope.Kind, m.envelope.Subject = []string{"owner@" + p.Name}, "alert", h.Name()+" has left"
	if p.Member {
		m.envelope.Body += "It was your group's introducer. The members stay paired, but their list can no longer change: see docs/hosts/groups.md.\n"
	}
	return m
}

// applyLeave removes the sender of a verified notice. It ignores one that a former key signed,
// or that is older than the pairing.
func (h *Host) applyLeave(t *hostdb.Tx, from *hostdb.Peer, notice wire.Envelope) error {
	origin, err := hostdb.OriginOf(t, from)
	if err != nil {
		return err
	}
	sent, badTime := wire.ParseTime(notice.TS)
	if badTime != nil || sent.UnixMilli() < origin.Since || notice.Sig.Key != from.Key.Fingerprint() {
		return nil
	}
	if err := closeRoutineNotice(t, from, origin, notice); err != nil {
		return err
	}
	return h.forgetPeer(t, from, hostdb.PeerLeft)
}

// briefMembership is the time within which a member's departure is routine, as a CI job's is.
const briefMembership = 24 * time.Hour

// closeRoutineNotice acks the notice of a job, and of a host that was a peer only as a member of a group,
// and only briefly. Mail that it had not confirmed causes its own alerts.
func closeRoutineNotice(t *hostdb.Tx, from *hostdb.Peer, origin hostdb.Origin, notice wire.Envelope) error {
	g, err := hostdb.LoadGroups(t)
	if err != nil {
		return err
	}
	_, isOwnMember := g.Own.Named(from.HostID)
	isMember := isOwnMember || origin.Introducer != ""
	isBrief := t.Now-from.PairedAt < briefMembership.Milliseconds()
	note := "closed automatically: it was a member for less than a day"
	if from.IsJob() {
		note = "closed automatically: it was a job"
	} else if !isMember || !isBrief || g.JoinedVia(from.Name) != nil {
		return nil
	}
	id, _, err := hostdb.LocalMessageID(t, notice.ID, from.HostID)
	if err != nil {
		return err
	}
	return hostdb.SetDeliveryState(t, id, "owner", StateAcked, note, "")
}
