package e2e

import (
	"slices"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/api"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/testkit"
)

// tokenInvite is an invite that was created with an admin token. Only scenario.stranger tries to use it.
type tokenInvite struct {
	*modelInvite
	creator *modelToken
}

// useToken has the holder of a full token create a token with this name, and an invite if the relay requires them.
func (s *scenario) useToken(name string) {
	usable := matching(s.tokens, func(t *modelToken) bool { return !t.readOnly && !t.unconfirmed && t.isIn(s.model.known(factToken)) })
	if len(usable) > 0 {
		s.giveOutAccess(usable[len(usable)-1-s.tokenRand.IntN(min(len(usable), 2))], name) // recent ones make long chains
	}
}

func (s *scenario) giveOutAccess(creator *modelToken, name string) {
	client, action := testkit.Must(api.Remote(s.adminURL(), creator.secret)), admin.Action{Actor: "test"}
	created, err := client.CreateToken(s.t.Context(), admin.CreateTokenAction{Action: action, Name: name})
	s.logf("%s creates the token %s: %v", creator, name, outcome(err))
	if err == nil {
		s.addToken(&modelToken{name: name, id: created.ID, secret: created.Token, creator: creator})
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

// stealToken has the operator revoke a token that has given out access, in whatever state it is.
func (s *scenario) stealToken() {
	creators := matching(s.tokens, func(t *modelToken) bool {
		return t.isIn(s.model.known(factToken)) && slices.ContainsFunc(s.tokens, func(child *modelToken) bool { return child.creator == t })
	})
	if len(creators) > 0 {
		s.revokeStolenToken(creators[s.tokenRand.IntN(len(creators))])
	}
}

// revokeStolenToken requires the revocation to end all that descends from stolen, and nothing else.
func (s *scenario) revokeStolenToken(stolen *modelToken) {
	s.logf("revoke %s as stolen", stolen)
	got, _ := s.act(true, "tokens", "revoke", stolen.id, "--stolen")
	result := decode[admin.TokenResult](s.t, got)
	for _, t := range s.tokens {
		isEnded := t == stolen || slices.ContainsFunc(result.Descendants, func(d relay.TokenDescendant) bool { return d.ID == t.id })
		switch {
		case !isEnded && s.mustEnd(t, stolen):
			s.t.Fatalf("%s outlasts the theft of %s:\n%s", t, stolen, got.out)
		case !isEnded:
			continue
		case !s.mayEnd(t, stolen):
			s.t.Fatalf("%s has ended, although it does not descend from %s:\n%s", t, stolen, got.out)
		case t != stolen && t.creator != stolen:
			s.reach(grandchildEnded)
		}
		t.unconfirmed = true
		s.model.add(fact{kind: factTokenRevoked, text: t.secret})
	}
	s.checkStolenInvites(stolen, result.Invites)
}

func (s *scenario) checkStolenInvites(stolen *modelToken, ended []relay.Invite) {
	for _, invite := range s.tokenInvites {
		isEnded := slices.ContainsFunc(ended, func(i relay.Invite) bool { return i.ID == invite.id })
		needsInvite := s.model.authority() == approvalAuthority
		switch {
		case isEnded && !s.mayEnd(invite.creator, stolen):
			s.t.Fatalf("%s has ended, although its creator does not descend from %s", invite, stolen)
		case isEnded:
			s.reach(stolenInviteEnded)
			s.model.add(fact{kind: factInviteRevoked, text: invite.token})
		case needsInvite && s.mustEnd(invite.creator, stolen) && s.isTraceable(invite.creator):
			if s.enrolKey(s.stranger.current(), invite.token) == nil {
				s.t.Fatalf("%s outlasts the theft of %s", invite, stolen)
			}
		}
	}
}

// mustEnd reports whether the relay can know that t is stolen or descends from it.
func (s *scenario) mustEnd(t, stolen *modelToken) bool {
	if t == nil || !t.isIn(s.model.known(factToken)) {
		return false
	}
	descends := t.creator != nil && s.isTraceable(t.creator) && s.mustEnd(t.creator, stolen)
	return t == stolen || descends
}

// isTraceable reports whether the relay can tell what t has done from what its namesakes have. Their
// times may overlap once a store has lacked one of them, or its revocation.
func (s *scenario) isTraceable(t *modelToken) bool {
	return !s.tokensWereLost || !slices.ContainsFunc(s.tokens, func(other *modelToken) bool { return other != t && other.name == t.name })
}

// mayEnd reports whether t descends from stolen, or from an ancestor of that with the same name.
func (s *scenario) mayEnd(t, stolen *modelToken) bool {
	for founder := stolen; founder != nil; founder = founder.creator {
		if founder.name == stolen.name && t.descendsFrom(founder) {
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
