package host

import (
	"context"
	"errors"
	"fmt"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
)

// WaitForMembers waits until this host knows the members of each group that it is joining. It
// returns at once if the hosts that the recipients in to resolve to cannot depend on that. The error
// is ErrNoMail after w.Timeout, and matches ErrLinkRefused if this host is not admitted.
func (h *Host) WaitForMembers(ctx context.Context, to []string, w Wait) error {
	awaited, err := h.db.ReadValue(ctx, func(t *hostdb.Tx) ([]string, error) { return h.listsNeededFor(t, to) })
	if err != nil || len(awaited) == 0 {
		return err
	}
	return h.waitUntil(ctx, w, func(t *hostdb.Tx) (bool, error) {
		missing, err := h.listsNeededFor(t, to)
		if err != nil || len(missing) > 0 {
			return false, err
		}
		return true, checkAdmitted(t, awaited)
	})
}

// WaitForJoins waits until the host of every link that this host has used has replied. The error is
// ErrNoMail after w.Timeout.
func (h *Host) WaitForJoins(ctx context.Context, w Wait) error {
	return h.waitUntil(ctx, w, func(t *hostdb.Tx) (bool, error) {
		p, err := hostdb.LoadPairings(t)
		return err == nil && len(p.Joins) == 0, err
	})
}

// checkAdmitted returns ErrLinkRefused if a join with one of the introducers has ended without a membership.
func checkAdmitted(t *hostdb.Tx, introducers []string) error {
	p, errPairings := hostdb.LoadPairings(t)
	g, errGroups := hostdb.LoadGroups(t)
	if err := errors.Join(errPairings, errGroups); err != nil {
		return err
	}
	for _, name := range introducers {
		if _, pending := p.JoinWith(name); !pending && g.JoinedVia(name) == nil {
			return fmt.Errorf("%w: %s has not admitted this host to its group: see agentmbx inbox owner", ErrLinkRefused, name)
		}
	}
	return nil
}

// listsNeededFor returns the introducers whose first member list has not arrived, if a list could
// add a host to those that the recipients resolve to.
func (h *Host) listsNeededFor(t *hostdb.Tx, to []string) ([]string, error) {
	introducers, err := missingLists(t)
	if err != nil || len(introducers) == 0 || len(to) == 0 {
		return nil, err
	}
	plan, err := h.resolveRecipients(t, Draft{To: to})
	switch {
	case plan.dependsOnMembers(err):
		return introducers, nil
	case errors.Is(err, ErrBadMail): // Send reports it
		return nil, nil
	}
	return nil, err
}

// missingLists returns the introducers of the groups that this host is joining, or has joined
// without receiving a list yet.
func missingLists(t *hostdb.Tx) (introducers []string, err error) {
	p, errPairings := hostdb.LoadPairings(t)
	g, errGroups := hostdb.LoadGroups(t)
	if err := errors.Join(errPairings, errGroups); err != nil {
		return nil, err
	}
	for _, join := range p.Joins {
		if join.Serial != 0 && g.JoinedVia(join.Host) == nil {
			introducers = append(introducers, join.Host)
		}
	}
	for _, m := range g.Joined {
		if m.List.Number == 0 {
			introducers = append(introducers, m.Introducer)
		}
	}
	return introducers, nil
}
