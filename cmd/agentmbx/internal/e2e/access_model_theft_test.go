package e2e

import (
	"fmt"
	"slices"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/api"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// tokenInvite is an invite that was created with an admin token. Only scenario.stranger tries to use it.
type tokenInvite struct {
	*modelInvite
	creator *modelToken
}

// useToken has the holder of a full token create a token with this name, and an invite if the relay requires them.
func (s *scenario) useToken(name string) {
	if usable := s.usableTokens(); len(usable) > 0 {
		s.giveOutAccess(usable[len(usable)-1-s.tokenRand.IntN(min(len(usable), 2))], name) // recent ones make long chains
	}
}

// usableTokens returns the tokens that must have full access.
func (s *scenario) usableTokens() []*modelToken {
	return matching(s.tokens, func(t *modelToken) bool { return !t.readOnly && !t.unconfirmed && t.isIn(s.model.known(factToken)) })
}

func (s *scenario) giveOutAccess(creator *modelToken, name string) {
	client, action := testkit.Must(api.Remote(s.adminURL(), creator.secret, nil)), admin.Action{Actor: "test"}
	create := admin.CreateTokenAction{Action: action, Name: name}
	if creator.life != 0 { // checkTokens tries a longer life
		create.ExpiresIn = creator.life - 3600
	} else if len(s.tokens)%4 == 3 {
		create.ExpiresIn = int64(relay.ShortTokenLife.Seconds())
	}
	created, err := client.CreateToken(s.t.Context(), create)
	s.logf("%s creates the token %s: %v", creator, name, outcome(err))
	if err == nil {
		s.addToken(&modelToken{name: name, id: created.ID, secret: created.Token, creator: creator, life: create.ExpiresIn})
	}
	if s.model.authority() != approvalAuthority {
		return
	}
	invited, err := client.CreateInvite(s.t.Context(), admin.CreateInviteAction{Action: action, Uses: 3, ExpiresIn: 86400})
	s.logf("%s creates an invite: %v", creator, outcome(err))
	if err == nil {
		invite := &modelInvite{number: 100 + len(s.tokenInvites), id: invited.Invite.ID, token: invited.Token, maxUses: 3}
		s.tokenInvites = append(s.tokenInvites, tokenInvite{invite, creator})
	}
}

// modelRevocation is one way to revoke a token.
type modelRevocation struct {
	target *modelToken
	scope  relay.TokenScope
	caller *modelToken // nil on the relay's machine
}

// revokeCreator revokes a token that has given out access, in whatever state it is. The caller is the
// operator, or the holder of a token that descends from it.
func (s *scenario) revokeCreator() {
	creators := matching(s.tokens, func(t *modelToken) bool {
		return t.isIn(s.model.known(factToken)) && slices.ContainsFunc(s.tokens, func(child *modelToken) bool { return child.creator == t })
	})
	if len(creators) == 0 {
		return
	}
	r := modelRevocation{target: creators[s.tokenRand.IntN(len(creators))]}
	r.scope = []relay.TokenScope{relay.AsStolen, relay.WithDescendants, relay.WithDescendants}[s.tokenRand.IntN(3)]
	heirs := matching(s.usableTokens(), func(t *modelToken) bool { return t.name != r.target.name && t.descendsFrom(r.target) })
	if len(heirs) > 0 && !s.tokensWereLost && s.tokenRand.IntN(2) == 0 {
		r.caller = heirs[s.tokenRand.IntN(len(heirs))]
	}
	s.revokeFamily(r)
}

// revokeFamily requires a revocation to end all that descends from its target, and nothing else.
func (s *scenario) revokeFamily(r modelRevocation) {
	result := s.sendRevocation(r)
	for _, t := range s.tokens {
		isEnded := t == r.target || slices.ContainsFunc(result.Descendants, func(d relay.TokenDescendant) bool { return d.ID == t.id && d.State == relay.TokenRevoked })
		isChanged := slices.ContainsFunc(result.Descendants, func(d relay.TokenDescendant) bool { return d.ID == t.id && d.Changed })
		switch {
		case r.spares(t) && isChanged:
			s.t.Fatalf("%s has ended, although it is or descends from the caller, %s:\n%+v", t, r.caller, result)
		case r.spares(t):
			s.reach(callerKept)
			continue
		case !isEnded && s.mustEnd(t, r.target):
			s.t.Fatalf("%s outlasts the revocation of %s:\n%+v", t, r.target, result)
		case !isEnded:
			continue
		case !s.mayEnd(t, r.target):
			s.t.Fatalf("%s has ended, although it does not descend from %s:\n%+v", t, r.target, result)
		case isChanged && t.creator != r.target:
			s.reach(grandchildEnded)
		}
		t.unconfirmed = true
		s.model.add(fact{kind: factTokenRevoked, text: t.secret})
	}
	s.checkTokenInvites(r, result.RevokedInvites)
}

func (s *scenario) sendRevocation(r modelRevocation) admin.TokenResult {
	stolen := r.scope == relay.AsStolen
	s.logf("revoke %s; stolen: %t; caller: %v", r.target, stolen, r.caller)
	if r.caller == nil {
		got, _ := s.act(true, "tokens", "revoke", r.target.id, fmt.Sprint("--stolen=", stolen))
		return decode[admin.TokenResult](s.t, got)
	}
	client := testkit.Must(api.Remote(s.adminURL(), r.caller.secret, nil))
	result, err := client.RevokeToken(s.t.Context(), admin.RevokeTokenAction{Action: admin.Action{Actor: "test"}, Name: r.target.id, Stolen: stolen})
	testkit.Succeeds(s.t, "revoke", err)
	return result
}

// spares reports whether t must stay, because it is the caller's token or descends from that. The caller
// itself descends from the target.
func (r modelRevocation) spares(t *modelToken) bool {
	return r.scope == relay.WithDescendants && r.caller != nil && t.descendsFrom(r.caller)
}

func (s *scenario) checkTokenInvites(r modelRevocation, ended []relay.Invite) {
	for _, invite := range s.tokenInvites {
		isEnded := slices.ContainsFunc(ended, func(i relay.Invite) bool { return i.ID == invite.id })
		mustStay := r.spares(invite.creator) || !s.mayEnd(invite.creator, r.target)
		needsInvite := s.model.authority() == approvalAuthority
		switch {
		case isEnded && mustStay:
			s.t.Fatalf("%s has ended with %s, although %s created it", invite, r.target, invite.creator)
		case isEnded:
			s.reach(tokenInviteEnded)
			s.model.add(fact{kind: factInviteRevoked, text: invite.token})
		case needsInvite && !mustStay && s.mustEnd(invite.creator, r.target) && s.isTraceable(invite.creator):
			if s.enrolKey(s.stranger.current(), invite.token) == nil {
				s.t.Fatalf("%s outlasts the revocation of %s", invite, r.target)
			}
		}
	}
}

// mustEnd reports whether the relay can know that t is target or descends from it.
func (s *scenario) mustEnd(t, target *modelToken) bool {
	if t == nil || !t.isIn(s.model.known(factToken)) {
		return false
	}
	descends := t.creator != nil && s.isTraceable(t.creator) && s.mustEnd(t.creator, target)
	return t == target || descends
}

// isTraceable reports whether the relay can tell what t has done from what its namesakes have. Their
// times may overlap once a store has lacked one of them, or its revocation.
func (s *scenario) isTraceable(t *modelToken) bool {
	return !s.tokensWereLost || !slices.ContainsFunc(s.tokens, func(other *modelToken) bool { return other != t && other.name == t.name })
}

// mayEnd reports whether t descends from target, or from an ancestor of that with the same name.
func (s *scenario) mayEnd(t, target *modelToken) bool {
	for founder := target; founder != nil; founder = founder.creator {
		if founder.name == target.name && t.descendsFrom(founder) {
			return true
		}
	}
	return s.tokensWereLost
}

func (t *modelToken) descendsFrom(ancestor *modelToken) bool {
	if t == nil {
		return false
	}
	return t == ancestor || t.creator.descendsFrom(ancestor)
}
