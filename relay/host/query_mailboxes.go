package host

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// The limits of a list of mailboxes. With them, a response stays within maxQueryBody.
const (
	maxListedMailboxes = 200
	maxListedRoles     = 500 // of all mailboxes together
)

// PeerMailbox is a mailbox of another host.
type PeerMailbox struct {
	Name  string   `json:"name"`
	Roles []string `json:"roles"`
}

// MailboxListing is a peer's list of its mailboxes, ordered by name.
type MailboxListing struct {
	Host      string        `json:"host"`
	Mailboxes []PeerMailbox `json:"mailboxes"`
	Omitted   int           `json:"omitted,omitempty"` // the mailboxes that did not fit in the response
}

// PeerMailboxes asks a peer for its mailboxes and their roles. A w.Timeout of zero means 30 seconds.
// This host's own name needs no daemon. The error matches ErrNoPeer, ErrNoResponse or ErrDeclined if that is the cause.
func (v View) PeerMailboxes(ctx context.Context, name string, w Wait) (MailboxListing, error) {
	if wire.FoldName(name) == wire.FoldName(v.host.Name()) {
		r, err := v.host.db.ReadValue(ctx, addressableMailboxes)
		return MailboxListing{Host: v.host.Name(), Mailboxes: r.Mailboxes, Omitted: r.Omitted}, err
	}
	p, err := v.host.pairedPeer(ctx, name)
	if err != nil {
		return MailboxListing{}, err
	}
	if p.Paused {
		return MailboxListing{}, errors.New(describePaused(p.Known()))
	}
	q := &peerQuery{peer: p, request: queryRequest{Type: queryMailboxes}}
	if err := v.host.askPeers(ctx, []*peerQuery{q}, w); err != nil {
		return MailboxListing{}, err
	}
	return q.mailboxListing()
}

// mailboxListing checks and returns the result of queryMailboxes.
func (q *peerQuery) mailboxListing() (MailboxListing, error) {
	if errors.Is(q.failure, ErrDeclined) {
		return MailboxListing{}, fmt.Errorf("%w: ask its owner for the names", q.failure)
	}
	if q.failure != nil {
		return MailboxListing{}, q.failure
	}
	listing := MailboxListing{Host: q.peer.Name, Mailboxes: []PeerMailbox{}, Omitted: max(q.response.Omitted, 0)}
	isInvalid := func(name string) bool { return !wire.ValidAgentName(name) }
	for _, box := range q.response.Mailboxes {
		if isInvalid(box.Name) || slices.ContainsFunc(box.Roles, isInvalid) {
			return MailboxListing{}, q.malformed()
		}
		listing.Mailboxes = append(listing.Mailboxes, PeerMailbox{box.Name, append([]string{}, box.Roles...)})
	}
	return listing, nil
}

// listMailboxes returns the response to a peer's queryMailboxes.
func listMailboxes(t *hostdb.Tx) (queryResponse, error) {
	if off, err := hostdb.IsListingOff(t); err != nil || off {
		return queryResponse{Refusal: refusalDeclined}, err
	}
	return addressableMailboxes(t)
}

// addressableMailboxes lists the mailboxes that * reaches, so it reveals none that peers' mail has created.
func addressableMailboxes(t *hostdb.Tx) (r queryResponse, err error) {
	r.Mailboxes = []PeerMailbox{}
	boxes, all, err := hostdb.ListedMailboxes(t, maxListedMailboxes)
	roleCount := 0
	for _, box := range boxes {
		roles := strings.Fields(box.Roles)
		if roleCount+len(roles) <= maxListedRoles {
			roleCount += len(roles)
			r.Mailboxes = append(r.Mailboxes, PeerMailbox{box.Name, roles})
		}
	}
	r.Omitted = all - len(r.Mailboxes)
	return r, err
}

// ListsMailboxes reports whether this host lists its mailboxes to a peer that asks. It does by default.
func (h *Host) ListsMailboxes(ctx context.Context) (bool, error) {
	off, err := h.db.ReadValue(ctx, hostdb.IsListingOff)
	return !off, err
}

// SetListsMailboxes sets the result of [Host.ListsMailboxes].
func (h *Host) SetListsMailboxes(ctx context.Context, lists bool) error {
	return h.db.Write(ctx, func(t *hostdb.Tx) error { return hostdb.SetListingOff(t, !lists) })
}
