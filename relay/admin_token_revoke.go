package relay

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// TokenScope says what ends together with a revoked admin token.
type TokenScope int

const (
	// WithDescendants also revokes its descendants, and the open invites of all these tokens. If the
	// caller's own token is a descendant, it stays, with the tokens and invites that descend from it.
	WithDescendants TokenScope = iota
	// KeepDescendants revokes nothing else. It is for a renewal.
	KeepDescendants
	// AsStolen is like WithDescendants, but makes no exception for the caller's token.
	AsStolen
)

// RevokedToken is the result of revoking an admin token. The states in it are those afterwards.
type RevokedToken struct {
	AdminToken
	Changed bool // a token or an invite was revoked
	// Created names the active tokens that were created directly with any token of this name.
	Created []string
	// Descendants are the tokens that were created with it, or with one of those, oldest first.
	Descendants []TokenDescendant
	// OpenInvites and RevokedInvites are the invites that it or a descendant has created, and that were open.
	OpenInvites, RevokedInvites []Invite
	// Namesakes are the other tokens of its name from which an active token or an open invite descends.
	// For a stolen token, they include its predecessor, whose hosts and changes may remain.
	// They have their states from before.
	Namesakes []AdminToken
	// Predecessor is the oldest token that it has replaced in renewals, if an active token or an open
	// invite still descends from that one.
	Predecessor *AdminToken
	// EndsCaller means that the action's actor has used a token that is now revoked.
	EndsCaller bool
	// KeepsCaller means that the actor's token is a descendant for which [WithDescendants] made its exception.
	KeepsCaller bool

	family tokenFamily
}

// TokenDescendant is a token that descends from a revoked one.
type TokenDescendant struct {
	AdminToken
	Changed bool `json:"changed"` // it was revoked together with that one
}

// Acted reports whether an actor has used the token, or one of its descendants, at a time.
func (t RevokedToken) Acted(actor string, at time.Time) bool { return t.family.acted(actor, at) }

// FirstCreated returns when the oldest of the revoked tokens was created.
func (t RevokedToken) FirstCreated() time.Time { return t.family.began }

// tokenRevocationEntry describes a revocation in a log entry.
type tokenRevocationEntry struct {
	TokenGrant
	Stolen          bool     `json:"stolen,omitempty"`
	KeepDescendants bool     `json:"keep_descendants,omitempty"`
	Tokens          []string `json:"tokens,omitempty"`  // the names of the descendants that were revoked too
	Invites         []string `json:"invites,omitempty"` // their IDs
}

// RevokeAdminToken revokes every token that has the name, because a merge can leave several, and an expired
// one would work again if the clock went back. name may also be the ID of one token. The same transaction
// revokes the access that scope selects, even if the token was already revoked.
func (r *Control) RevokeAdminToken(ctx context.Context, name string, scope TokenScope, act Action) (result RevokedToken, err error) {
	err = r.runAdminAction(ctx, "token-revoke", act, func(tx *txn, entry *actionEntry) (bool, error) {
		v := tokenRevocation{tx: tx, scope: scope, mark: store.TokenRevocation{Actor: act.Actor, At: entry.at}}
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

// tokenRevocation is one attempt at the transaction of RevokeAdminToken.
type tokenRevocation struct {
	tx    *txn
	scope TokenScope
	mark  store.TokenRevocation

	ending tokenFamily // the part of the family that is revoked, with its invites; empty for KeepDescendants
	result RevokedToken
	entry  tokenRevocationEntry
}

func (v *tokenRevocation) run(name string) error {
	list, err := v.tx.r.listAdminTokens(v.tx)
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
	v.selectFamily(history, named)
	remaining, err := v.revokeTokens(list, named)
	if err != nil {
		return err
	}
	v.entry.TokenGrant, v.entry.Stolen, v.entry.KeepDescendants = v.result.TokenGrant, v.scope == AsStolen, v.scope == KeepDescendants
	otherInvites, err := v.revokeInvites()
	if err != nil {
		return err
	}
	v.describeRemaining(remaining, otherInvites)
	return nil
}

// selectFamily finds the family of the named tokens, and the part of it that ends.
func (v *tokenRevocation) selectFamily(history tokenHistory, named []AdminToken) {
	founders := history.meantBy(named)
	v.result.family = history.familyOf(founders, nil)
	if v.scope == KeepDescendants {
		return
	}
	v.ending = v.result.family
	callers := history.activeFor(v.mark.Actor)
	if v.scope == AsStolen || len(callers) != 1 { // of several, one may be another person's
		return
	}
	if caller := callers[0]; v.ending.members.has(caller) && !slices.Contains(founders, caller) {
		v.ending, v.result.KeepsCaller = history.familyOf(founders, tokenSet{caller.subject: true}), true
	}
}

// revokeTokens revokes the named tokens among list, and the descendants that end with them.
// It returns the tokens that stay active, oldest first.
func (v *tokenRevocation) revokeTokens(list, named []AdminToken) (remaining []AdminToken, _ error) {
	isNamed := tokenSet{}
	for _, t := range named {
		isNamed[t.subject] = true
	}
	for _, t := range slices.Backward(list) {
		descends := !isNamed.has(t) && v.result.family.members.has(t)
		mustEnd := isNamed.has(t) || v.ending.members.has(t)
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
	return v.tx.setPolicy(state.PolicyTokenRevoked, t.subject, v.mark)
}

// revokeInvites finds the family's open invites, and revokes those that end with the token. It
// returns the open invites of others.
func (v *tokenRevocation) revokeInvites() (others []Invite, _ error) {
	open, err := readOpenInvites(v.tx, v.mark.At)
	if err != nil {
		return nil, err
	}
	for _, i := range open {
		switch {
		case !v.result.Acted(i.Actor, i.CreatedAt):
			others = append(others, i.describe(v.mark.At))
		case v.scope == KeepDescendants || !v.ending.acted(i.Actor, i.CreatedAt):
			v.result.OpenInvites = append(v.result.OpenInvites, i.describe(v.mark.At))
		default:
			revoked, err := v.tx.revokeOpenInvite(i, v.mark.At)
			if err != nil {
				return nil, err
			}
			v.result.RevokedInvites, v.result.Changed = append(v.result.RevokedInvites, revoked), true
			v.entry.Invites = append(v.entry.Invites, i.id)
		}
	}
	return others, nil
}

// describeRemaining sets Created, Namesakes and Predecessor, from the active tokens and the open invites of others.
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
	if oldest, ok := family.history.oldestReplacedBy(result.AdminToken); ok && matters.has(oldest) && oldest.Name != result.Name {
		result.Predecessor = &oldest
	}
	if first := slices.IndexFunc(namesakes, family.members.has); v.scope == AsStolen && first > 0 {
		matters[namesakes[first-1].subject] = true
	}
	result.Namesakes = selectTokens(namesakes, matters.has)
}

// checkCreator refuses to give out access for an actor whose token has just been revoked. A request
// that was authenticated before the revocation could otherwise commit after it. It returns the tokens
// that the actor may be using.
func (tx *txn) checkCreator(actor string) ([]AdminToken, error) {
	name, ok := tokenNameOf(actor)
	if !ok {
		return nil, nil
	}
	list, err := tx.r.listAdminTokens(tx)
	history := newTokenHistory(list)
	named, active := history[name], history.activeFor(actor)
	if err != nil || len(named) == 0 || len(active) > 0 {
		return active, err
	}
	return nil, newError(Forbidden, "DENIED", "the admin token "+name+" is "+named[len(named)-1].State)
}

// HostsAdmittedBy lists the hosts that a revoked token or its descendants have approved, or that have
// used one of their invites. It omits the hosts that are revoked, rejected or forgotten by now.
func (r *Control) HostsAdmittedBy(v store.Reader, t RevokedToken) (list []JoinRequest, _ error) {
	invites, invited, err := r.findInviteUses(v, t)
	if err != nil {
		return nil, err
	}
	isTheirs := func(j JoinRequest) bool {
		wasAdmitted := invites[j.Actor] || invited[j.Key] || t.Acted(j.Actor, j.Since)
		return j.State == StateApproved && wasAdmitted
	}
	err = listAdmissions(v, state.PolicyAdmission, wire.PublicKey{}, MaxItems, isTheirs, func(j JoinRequest, e store.Enrolment) bool {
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
func (r *Control) findInviteUses(v store.Reader, t RevokedToken) (invites map[string]bool, keys map[wire.PublicKey]bool, _ error) {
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
