package relay

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// RevokedToken is the result of revoking an admin token. The states in it are those afterwards.
type RevokedToken struct {
	AdminToken
	Changed bool // a token or an invite was revoked
	// Created names the active tokens that were created directly with any token of this name.
	Created []string
	// Descendants are the tokens that were created with it, or with one of those, oldest first.
	Descendants []TokenDescendant
	// Invites are the invites that it or a descendant has created, and that were open.
	Invites []Invite
	// InvitesErr says why Invites may be incomplete. That fails only the revocation of a stolen token.
	InvitesErr error
	// Namesakes are the other tokens of its name from which an active token or an open invite descends.
	// For a stolen token, they include its predecessor, whose hosts and changes may remain.
	// They have their states from before.
	Namesakes []AdminToken
	// EndsCaller means that the action's actor has used a token that is now revoked.
	EndsCaller bool

	family tokenFamily
}

// TokenDescendant is a token that descends from a revoked one.
type TokenDescendant struct {
	AdminToken
	Changed bool `json:"changed"` // it was revoked together with that one
}

// Acted reports whether an actor has used the token, or one of its descendants, at a time.
func (t RevokedToken) Acted(actor string, at time.Time) bool { return t.family.acted(actor, at) }

// tokenRevocationEntry describes a revocation in a log entry.
type tokenRevocationEntry struct {
	TokenGrant
	Stolen  bool     `json:"stolen,omitempty"`
	Tokens  []string `json:"tokens,omitempty"`  // the names of the descendants that were revoked too
	Invites []string `json:"invites,omitempty"` // their IDs
}

// RevokeAdminToken revokes every token that has the name, and returns one of them. A merge
// can leave several, and an expired one would work again if the clock went back. It also
// returns the names of the active tokens that were created with them.
func (r *Relay) RevokeAdminToken(ctx context.Context, name string, act Action) (revoked AdminToken, created []string, changed bool, err error) {
	t, err := r.RevokeTokenAccess(ctx, name, false, act)
	return t.AdminToken, t.Created, t.Changed, err
}

// RevokeTokenAccess is like [Relay.RevokeAdminToken], and also finds the access that the token has
// given out. If the token was stolen, the same transaction revokes that access. name may also be
// the ID of one token.
func (r *Relay) RevokeTokenAccess(ctx context.Context, name string, stolen bool, act Action) (result RevokedToken, err error) {
	err = r.runAdminAction(ctx, "token-revoke", act, func(tx *txn, entry *actionEntry) (bool, error) {
		v := tokenRevocation{tx: tx, stolen: stolen, mark: store.TokenRevocation{Actor: act.Actor, At: entry.at}}
		if err := v.run(name); err != nil {
			return false, err
		}
		result, entry.Change = v.result, v.entry
		return result.Changed, nil
	})
	if err != nil {
		return RevokedToken{}, err
	}
	return result, nil
}

// tokenRevocation is one attempt at the transaction of RevokeTokenAccess.
type tokenRevocation struct {
	tx     *txn
	stolen bool
	mark   store.TokenRevocation

	result RevokedToken
	entry  tokenRevocationEntry
}

func (v *tokenRevocation) run(name string) error {
	list, err := v.tx.r.AdminTokens(v.tx)
	if err != nil {
		return err
	}
	history := newTokenHistory(list)
	// An ID comes first, because a thief can name a token after one, but cannot choose one.
	named := selectTokens(list, func(t AdminToken) bool { return t.ID == name })
	if len(named) == 0 {
		named = history[name]
	}
	if len(named) == 0 { // name is not quoted, because it may be the token itself
		return fmt.Errorf("token %w: give a name from agentmbx relay admin tokens", store.ErrNotFound)
	}
	v.result.family = history.familyOf(history.meantBy(named))
	remaining, err := v.revokeTokens(list, named)
	if err != nil {
		return err
	}
	v.entry.TokenGrant, v.entry.Stolen = v.result.TokenGrant, v.stolen
	otherInvites, err := v.revokeInvites()
	if err != nil {
		return err
	}
	v.describeRemaining(remaining, otherInvites)
	return nil
}

// revokeTokens revokes the named tokens among list and, if they were stolen, their descendants.
// It returns the tokens that stay active, oldest first.
func (v *tokenRevocation) revokeTokens(list, named []AdminToken) (remaining []AdminToken, _ error) {
	isNamed := tokenSet{}
	for _, t := range named {
		isNamed[t.subject] = true
	}
	for _, t := range slices.Backward(list) {
		descends := !isNamed.has(t) && v.result.family.members.has(t)
		endsToo := descends && v.stolen
		mustEnd := isNamed.has(t) || endsToo
		changed := mustEnd && t.State != TokenRevoked
		if changed {
			if err := v.revokeToken(&t); err != nil {
				return nil, err
			}
		}
		if isNamed.has(t) {
			v.result.AdminToken = t
		}
		if descends {
			v.result.Descendants = append(v.result.Descendants, TokenDescendant{t, changed})
		}
		if descends && changed {
			v.entry.Tokens = append(v.entry.Tokens, t.Name)
		}
		if t.isActive() {
			remaining = append(remaining, t)
		}
	}
	return remaining, nil
}

func (v *tokenRevocation) revokeToken(t *AdminToken) error {
	if t.isActive() && t.isNamedIn(v.mark.Actor) {
		v.result.EndsCaller = true
	}
	t.State, t.RevokedAt, t.RevokedBy, v.result.Changed = TokenRevoked, v.mark.At, v.mark.Actor, true
	return v.tx.setPolicy(store.PolicyTokenRevoked, t.subject, v.mark)
}

// revokeInvites finds the family's open invites, and revokes them if the token was stolen. It
// returns the other open invites.
func (v *tokenRevocation) revokeInvites() (others []Invite, _ error) {
	open := map[string]store.Invite{}
	err := listPolicies(v.tx, store.PolicyInvite, "", func(id string, i store.Invite) bool {
		switch described := describeInvite(id, i, v.mark.At); {
		case described.State != store.InviteOpen:
		case v.result.Acted(i.Actor, i.CreatedAt):
			open[id], v.result.Invites = i, append(v.result.Invites, described)
		default:
			others = append(others, described)
		}
		return true
	})
	if !v.stolen {
		v.result.InvitesErr = err
		return others, nil
	}
	if err != nil {
		return nil, err
	}
	for n, described := range v.result.Invites {
		i := open[described.ID]
		i.Ended = store.InviteRevoked
		if err := v.tx.setPolicy(store.PolicyInvite, described.ID, i); err != nil {
			return nil, err
		}
		v.result.Invites[n].State, v.result.Changed = i.Ended, true
		v.entry.Invites = append(v.entry.Invites, described.ID)
	}
	return others, nil
}

// describeRemaining sets Created and Namesakes, from the active tokens and the open invites of others.
func (v *tokenRevocation) describeRemaining(active []AdminToken, otherInvites []Invite) {
	result, family := &v.result, v.result.family
	var sources []AdminToken // of the access that does not descend from the revoked token
	for _, t := range active {
		if result.isNamedIn(t.CreatedBy) {
			result.Created = append(result.Created, t.Name)
		}
		if !family.members.has(t) {
			sources = append(sources, family.history.usedBy(t.CreatedBy, t.CreatedAt)...)
		}
	}
	for _, i := range otherInvites {
		sources = append(sources, family.history.usedBy(i.Actor, i.CreatedAt)...)
	}
	namesakes, matters := family.history[result.Name], family.history.withAncestors(sources)
	if first := slices.IndexFunc(namesakes, family.members.has); v.stolen && first > 0 {
		matters[namesakes[first-1].subject] = true
	}
	result.Namesakes = selectTokens(namesakes, matters.has)
}

// checkCreator refuses to give out access for an actor whose token has just been revoked. A request
// that was authenticated before the revocation could otherwise commit after it.
func (tx *txn) checkCreator(actor string) error {
	name, ok := tokenNameOf(actor)
	if !ok {
		return nil
	}
	list, err := tx.r.AdminTokens(tx)
	named := newTokenHistory(list)[name]
	if err != nil || len(named) == 0 || slices.ContainsFunc(named, AdminToken.isActive) {
		return err
	}
	return newError(Forbidden, "DENIED", "the admin token "+name+" is "+named[len(named)-1].State)
}

// HostsAdmittedBy lists the hosts that a revoked token or its descendants have approved, or that have
// used one of their invites. It omits the hosts that are revoked, rejected or forgotten by now.
func (r *Relay) HostsAdmittedBy(v store.Reader, t RevokedToken) (list []JoinRequest, _ error) {
	invites, invited, err := r.findInviteUses(v, t)
	if err != nil {
		return nil, err
	}
	isTheirs := func(j JoinRequest) bool {
		wasAdmitted := invites[j.Actor] || invited[j.Key] || t.Acted(j.Actor, j.Since)
		return j.State == StateApproved && wasAdmitted
	}
	err = listAdmissions(v, store.PolicyAdmission, wire.PublicKey{}, MaxItems, isTheirs, func(j JoinRequest, e store.Enrolment) bool {
		if e.Key.IsZero() {
			list = append(list, j)
		} else if e.Live() {
			j.Name, j.State = e.Name, StateEnrolled
			list = append(list, j)
		}
		return true
	})
	return list, err
}

// findInviteUses returns the invites of t's family, each as the actor of its uses, and the keys that have
// used them. It also reads the log, because an invite is removed in time, and an approval replaces its use.
func (r *Relay) findInviteUses(v store.Reader, t RevokedToken) (invites map[string]bool, keys map[wire.PublicKey]bool, _ error) {
	stored, err := r.Invites(v)
	if err != nil {
		return nil, nil, err
	}
	created, err := readInviteLog(v, "invite-create")
	if err != nil {
		return nil, nil, err
	}
	for _, entry := range created {
		stored = append(stored, Invite{ID: entry.Invite.ID, Actor: entry.Actor, CreatedAt: entry.At})
	}
	invites, keys = map[string]bool{}, map[wire.PublicKey]bool{}
	for _, i := range stored {
		if t.Acted(i.Actor, i.CreatedAt) {
			invites[admission{Invite: i.ID}.authorizedBy()] = true
		}
	}
	uses, err := readInviteLog(v, "invite-use")
	for _, use := range uses {
		if invites[use.Actor] {
			keys[use.Host.Key] = true
		}
	}
	return invites, keys, err
}
