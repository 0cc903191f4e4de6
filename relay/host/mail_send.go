package host

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/doctor"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Draft is a message to send. From is a local mailbox, or "" for "owner". Each entry of To
// is name@host, a bare name, role:NAME, or * for everyone. A bare name means the local
// mailbox of that name if there is one, and otherwise that mailbox on every peer that has
// it. A job gets only mail for name@host.
type Draft struct {
	From       string
	To         []string
	Subject    string
	Body       string
	Kind       string // "" means "message"
	Thread     string // "" means the thread of ReplyTo, or else a new thread
	ReplyTo    string
	NeedsReply bool
	Refs       []string
	Tags       []string

	// AwaitReply asks for a reply, and keeps it from the mailbox's workers for [Agent.WaitForReply].
	AwaitReply bool

	// ReserveFor, if not empty, reserves the replies for this client, as [Agent.ReserveReplies] does.
	ReserveFor string

	// Failed marks a reply as the report of a task that failed.
	Failed bool

	// MustFit refuses a message that is too large for the relay with ErrBadMail, unless all
	// its hosts have a LAN address. Otherwise it is queued with a warning.
	MustFit bool

	// MustFitRelay is like MustFit, but ignores LAN addresses, which may be out of reach.
	MustFitRelay bool

	// KnownHostsOnly sends the message with a warning where Send would return ErrNoMemberList.
	KnownHostsOnly bool
}

// ErrNoMemberList is returned for recipients that depend on the members of a group that this
// host is still joining.
var ErrNoMemberList = errors.New("no member list has arrived")

// Sent is the result of Send.
type Sent struct {
	ID    string   `json:"id"`
	Local []string `json:"local"` // local mailboxes, to which it is already delivered
	Hosts []string `json:"hosts"` // peers for which it is queued

	// Warnings lists known problems, such as a delay or a revoked peer. The message is queued regardless.
	Warnings []string `json:"warnings,omitempty"`

	// Repeated means that [Agent.Reply] sent nothing. The other fields describe the earlier reply.
	Repeated bool `json:"repeated,omitempty"`

	// NotSent means that [Agent.Reply] only acked the message, because its sender is no longer paired.
	// ID is then empty, and Warnings has the reason.
	NotSent bool `json:"not_sent,omitempty"`
}

// Send stores a message and queues it for each destination host. If it returns nil, the
// message is durable. The error matches ErrBadMail for an invalid draft, ErrNoPeer for
// a host that is not paired, and ErrNoMemberList if a group's members would be left out.
func (h *Host) Send(ctx context.Context, d Draft) (s Sent, err error) {
	d.From = cmp.Or(d.From, "owner")
	if !wire.ValidAgentName(d.From) {
		return Sent{}, fmt.Errorf("%w: from %q: %w", ErrBadMail, d.From, ErrBadName)
	}
	if len(d.To) == 0 {
		return Sent{}, fmt.Errorf("%w: no recipients", ErrBadMail)
	}
	if err := d.CheckLimits(); err != nil {
		return Sent{}, err
	}
	s, err = h.db.WriteValue(ctx, func(t *hostdb.Tx) (Sent, error) { return h.queueMessage(t, d) })
	if err == nil {
		h.requestTick()
	}
	return s, err
}

func (h *Host) queueMessage(t *hostdb.Tx, d Draft) (Sent, error) {
	plan, err := h.planRoutes(t, d)
	if err != nil {
		return Sent{}, err
	}
	e := h.composeEnvelope(t, d, plan)
	if e.ID, err = newMessageID(t, plan.hosts); err != nil {
		return Sent{}, err
	}
	if e.Thread == "" && d.ReplyTo != "" {
		if e.Thread, err = hostdb.ThreadOf(t, d.ReplyTo); err != nil {
			return Sent{}, err
		}
	}
	e.Thread = cmp.Or(e.Thread, e.ID)
	if d.AwaitReply || d.ReserveFor != "" {
		if err := h.Agent(d.From).leaseReplies(t, e.ID, d.ReserveFor); err != nil {
			return Sent{}, err
		}
	}
	// Signing also validates the envelope. The stored copy has a plaintext body.
	opened, err := wire.SignEnvelope(e, h.self.Keyring().Key, h.Name())
	if shape, ok := errors.AsType[*wire.ShapeError](err); ok {
		return Sent{}, explainShapeError(shape)
	}
	if err != nil {
		return Sent{}, err
	}
	if err := hostdb.EnsureMailbox(t, d.From); err != nil {
		return Sent{}, err
	}
	if err := h.storeMessage(t, e.ID, e, opened, "", plan.local, false); err != nil {
		return Sent{}, err
	}
	s := Sent{ID: e.ID, Local: plan.local, Hosts: []string{}, Warnings: plan.warnings}
	for _, box := range plan.local {
		if isNew, err := hostdb.IsNewMailbox(t, box); err != nil {
			return Sent{}, err
		} else if isNew {
			s.Warnings = append(s.Warnings, box+" is a "+newMailboxNote)
		}
	}
	for _, p := range plan.hosts {
		if err := hostdb.QueueMail(t, e.ID, p.HostID, plan.recipients[p.HostID]); err != nil {
			return Sent{}, err
		}
		s.Hosts = append(s.Hosts, p.Name)
		if p.Paused {
			s.Warnings = append(s.Warnings, describePaused(p.Known()))
		} else if p.Revoked {
			s.Warnings = append(s.Warnings, describeRevoked(p.Name))
		}
	}
	for _, name := range plan.unmatched {
		if len(plan.hosts) == 0 {
			s.Warnings = append(s.Warnings, "no mailbox here matches "+name+", and no host is paired")
		} else if err := hostdb.AddNameCheck(t, e.ID, name); err != nil {
			return Sent{}, err
		}
	}
	l, err := hostdb.LoadLink(t, h.relayURL())
	// Seal a trial copy to check the relay's size limit. Sealing stores the body in base64
	// twice, so skip the check for mail under about a third of the limit.
	if err != nil || len(plan.hosts) == 0 || l.MaxItemBytes == 0 || int64(3*len(opened)+512) <= l.MaxItemBytes {
		return s, err
	}
	k := h.self.Keyring()
	sealed, err := wire.Seal(e, k.Enc.Public(), k.Key, h.Name())
	if err != nil || int64(len(sealed)) <= l.MaxItemBytes {
		return s, err
	}
	needsRelay := slices.ContainsFunc(plan.hosts, func(p *hostdb.Peer) bool { return p.Addr == "" })
	cannotLeave := d.MustFit && needsRelay
	if cannotLeave || d.MustFitRelay {
		return Sent{}, fmt.Errorf("%w: it is over the relay's limit of %s once it is encrypted", ErrBadMail, display.Size(l.MaxItemBytes))
	}
	s.Warnings = append(s.Warnings, describeOversize(len(sealed), l.MaxItemBytes))
	return s, nil
}

func explainShapeError(shape *wire.ShapeError) error {
	if shape.What == "subject" {
		return fmt.Errorf("%w: its %w", ErrBadMail, ErrBadSubject)
	}
	return fmt.Errorf("%w: its %s is too large or malformed", ErrBadMail, shape.What)
}

func (h *Host) composeEnvelope(t *hostdb.Tx, d Draft, plan routePlan) wire.Envelope {
	now := time.UnixMilli(t.Now)
	e := wire.Envelope{
		V: 3, TS: wire.FormatTime(now), From: d.From + "@" + h.Name(), To: plan.to,
		Thread: d.Thread, Kind: cmp.Or(d.Kind, "message"), Subject: d.Subject, Body: d.Body,
		NeedsReply: d.NeedsReply || d.AwaitReply, Refs: d.Refs, Meta: emptyMeta(),
	}
	if e.Refs == nil {
		e.Refs = []string{}
	}
	if d.Tags != nil {
		e.Meta.Tags = d.Tags
	}
	if d.Failed {
		e.Meta.Tags = append(slices.Clip(e.Meta.Tags), failedTag)
	}
	if d.ReplyTo != "" {
		id := d.ReplyTo
		if wire.ValidID(wireID(id)) {
			id = wireID(id)
		}
		e.ReplyTo = &id
	}
	e.Meta.LocalNames, e.Meta.ReportUnknown = plan.localNames, plan.toEveryPeer
	return e
}

// routePlan lists a message's destinations: local mailboxes, and peers with the addresses
// that resolved to each. A peer gets one copy, however many recipients it has.
type routePlan struct {
	to          []string // the draft's recipients, with each peer's name as the peer spells it
	local       []string
	localNames  []string // bare names that were meant for this host
	unmatched   []string // bare names and roles that match nothing here
	toEveryPeer bool
	hosts       []*hostdb.Peer
	recipients  map[string][]string
	warnings    []string
}

// planRoutes is resolveRecipients, but fails if a group's members may be left out.
func (h *Host) planRoutes(t *hostdb.Tx, d Draft) (routePlan, error) {
	plan, err := h.resolveRecipients(t, d)
	if !plan.dependsOnMembers(err) {
		return plan, err
	}
	introducers, errLists := missingLists(t)
	if errLists != nil || len(introducers) == 0 {
		return plan, cmp.Or(errLists, err)
	}
	missing := fmt.Errorf("%w from %s yet", ErrNoMemberList, doctor.JoinNames(introducers))
	if err != nil {
		return routePlan{}, fmt.Errorf("%w: %w", err, missing)
	}
	if !d.KnownHostsOnly {
		return routePlan{}, fmt.Errorf("nothing was sent, because it would miss the group's other members: %w", missing)
	}
	plan.warnings = append(plan.warnings, missing.Error()+", so this message does not go to the group's other members")
	return plan, nil
}

// dependsOnMembers reports whether more peers could change the result p, err of resolveRecipients.
func (p routePlan) dependsOnMembers(err error) bool {
	return p.toEveryPeer || errors.Is(err, ErrNoPeer)
}

// resolveRecipients resolves every recipient to local mailboxes and specific peers. Relays
// never resolve names.
func (h *Host) resolveRecipients(t *hostdb.Tx, d Draft) (routePlan, error) {
	p := routePlan{local: []string{}, recipients: map[string][]string{}}
	var peers []*hostdb.Peer
	everyPeer := func(to string) error {
		p.toEveryPeer = true
		if peers == nil {
			var err error
			if peers, err = hostdb.AllPeers(t); err != nil {
				return err
			}
		}
		for _, peer := range peers {
			if !peer.IsJob() {
				p.addHost(peer, to)
			}
		}
		return nil
	}
	for _, to := range d.To {
		p.to = append(p.to, to)
		name, host, at := wire.SplitAddress(to)
		role, isRole := strings.CutPrefix(to, "role:")
		var err error
		switch {
		case at:
			err = h.resolveAddress(t, &p, to, name, host)
		case to == "*":
			if err = everyPeer(to); err == nil {
				err = p.addLocal(t, hostdb.MailboxesExcept, d.From)
			}
		case isRole && wire.ValidAgentName(role):
			if err = everyPeer(to); err == nil {
				err = p.addRole(t, role)
			}
		case wire.ValidAgentName(to):
			before := len(p.local)
			if err = p.addLocal(t, hostdb.MailboxesNamed, to); err != nil {
				break
			}
			if len(p.local) > before || slices.Contains(p.local, to) {
				if !slices.Contains(p.localNames, to) {
					p.localNames = append(p.localNames, to)
				}
			} else {
				p.unmatched = append(p.unmatched, to)
				err = cmp.Or(everyPeer(to), h.checkBareName(t, to))
			}
		default:
			hint, errHint := h.explainHostName(t, to)
			hint = cmp.Or(hint, "use name@host, a name, role:NAME or *")
			err = cmp.Or(errHint, fmt.Errorf("%w: %q is not a recipient: %s", ErrBadMail, display.Line(to), hint))
		}
		if err != nil {
			return routePlan{}, err
		}
	}
	if len(p.local) == 0 && len(p.hosts) == 0 {
		return routePlan{}, fmt.Errorf("no mailbox here matches %s, and this host is %w", display.Line(strings.Join(d.To, ", ")), ErrNoPeer)
	}
	return p, nil
}

// checkBareName refuses the name of a host, unless a peer is known to have such a mailbox.
func (h *Host) checkBareName(t *hostdb.Tx, name string) error {
	hint, err := h.explainHostName(t, name)
	if err != nil || hint == "" {
		return err
	}
	if known, err := hostdb.IsKnownPeerMailbox(t, name, newMailboxNote); err != nil || known {
		return err
	}
	return fmt.Errorf("%w: no mailbox is known as %s, and %s", ErrBadMail, name, hint)
}

// explainHostName suggests an address if name is that of this host or a peer. Otherwise it returns "".
func (h *Host) explainHostName(t *hostdb.Tx, name string) (string, error) {
	if !wire.ValidHostName(name) {
		return "", nil
	}
	host := h.Name()
	if wire.FoldName(name) != h.self.HostID() {
		peer, err := hostdb.FindPeer(t, wire.FoldName(name))
		if err != nil || peer == nil {
			return "", err
		}
		host = peer.Name
	}
	return fmt.Sprintf("%s is a host: did you mean owner@%[1]s?", host), nil
}

func (h *Host) resolveAddress(t *hostdb.Tx, p *routePlan, to, name, host string) error {
	if name == "" || !wire.ValidHostName(host) {
		return fmt.Errorf("%w: %q is not an address: use name@host", ErrBadMail, display.Line(to))
	}
	if !wire.ValidAgentName(name) {
		return fmt.Errorf("%w: the mailbox in %q has an %w", ErrBadMail, display.Line(to), ErrBadName)
	}
	if wire.FoldName(host) == h.self.HostID() {
		p.addMailbox(name)
		return nil
	}
	peer, err := hostdb.FindPeer(t, wire.FoldName(host))
	if err != nil {
		return err
	}
	if peer == nil {
		return fmt.Errorf("%s: %w", host, ErrNoPeer)
	}
	to = name + "@" + peer.Name // a 0.5.x host compares names exactly
	p.to[len(p.to)-1] = to
	p.addHost(peer, to)
	return nil
}

func (p *routePlan) addHost(peer *hostdb.Peer, to string) {
	if p.recipients[peer.HostID] == nil {
		p.hosts = append(p.hosts, peer)
	}
	p.recipients[peer.HostID] = append(p.recipients[peer.HostID], to)
}

func (p *routePlan) addRole(t *hostdb.Tx, role string) error {
	names, err := hostdb.MailboxesWithRole(t, role)
	if len(names) == 0 {
		p.unmatched = append(p.unmatched, "role:"+role)
	}
	for _, name := range names {
		p.addMailbox(name)
	}
	return err
}

func (p *routePlan) addLocal(t *hostdb.Tx, find func(*hostdb.Tx, string) ([]string, error), name string) error {
	names, err := find(t, name)
	for _, name := range names {
		p.addMailbox(name)
	}
	return err
}

func (p *routePlan) addMailbox(name string) {
	if !slices.Contains(p.local, name) {
		p.local = append(p.local, name)
	}
}
