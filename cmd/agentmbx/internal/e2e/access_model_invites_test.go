package e2e

import (
	"fmt"
	"slices"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
)

// modelInvite is an invite that the operator has created.
type modelInvite struct {
	number    int
	id, token string
	maxUses   int
}

func (i *modelInvite) String() string { return fmt.Sprint("invite ", i.number) }

// inviteHost creates an invite and has a new host present it, or has one present an earlier invite.
func (s *scenario) inviteHost() bool {
	if s.model.authority() != approvalAuthority {
		return false
	}
	invite := s.pick(s.invites)
	isNew := invite == nil || s.chance(60)
	if isNew {
		invite = s.createInvite(1 + s.rand.IntN(3))
		if s.chance(20) {
			return true
		}
	}
	s.presentInvite(invite, isNew)
	return true
}

// presentInvite has a new host present an invite.
func (s *scenario) presentInvite(invite *modelInvite, mustWork bool) {
	k := s.newHost()
	err := s.enrolKey(k, invite.token)
	s.logf("%s presents %s: %v", k, invite, outcome(err))
	switch reason := s.model.inviteRefusal(invite); {
	case err != nil && mustWork:
		s.t.Fatalf("%s cannot enrol with an open invite: %v", k, err)
	case err == nil && reason != "":
		s.t.Fatalf("%s can enrol with %s, although %s", k, invite, reason)
	case err == nil:
		s.model.add(fact{kind: factApproved, key: k, text: invite.token})
	}
}

func (s *scenario) createInvite(maxUses int) *modelInvite {
	invite := &modelInvite{number: len(s.invites), maxUses: maxUses}
	s.logf("create %s with --uses %d", invite, invite.maxUses)
	got, _ := s.act(true, "invites", "create", fmt.Sprint("--uses=", invite.maxUses))
	created := decode[struct {
		Token  string
		Invite relay.Invite
	}](s.t, got)
	invite.id, invite.token = created.Invite.ID, created.Token
	s.invites = append(s.invites, invite)
	return invite
}

// revokeInvited revokes as stolen any key of a host that was invited.
func (s *scenario) revokeInvited() bool {
	k := s.pick(matching(s.unrevokedKeys(), func(k *hostKey) bool { return len(s.invitesThatAdmitted(k)) > 0 }))
	if k != nil {
		s.revokeKey(k, true)
	}
	return k != nil
}

// invitesThatAdmitted returns the invites that the relay knows to have admitted k's host.
func (s *scenario) invitesThatAdmitted(k *hostKey) []*modelInvite {
	return matching(s.invites, func(invite *modelInvite) bool {
		return slices.ContainsFunc(s.model.usesOf(invite), func(use *fact) bool { return s.model.linked(use.key, k) })
	})
}

// checkNamedInvites requires revoke --stolen to have revoked and named each invite with which the
// thief could enrol again, and no other.
func (s *scenario) checkNamedInvites(k *hostKey, revocation commandResult) {
	named := decode[admin.StolenResult](s.t, revocation).RevokedInvites
	if len(s.invites) == 0 && len(named) == 0 {
		return
	}
	// The relay is asked for the state, because a restore may have closed an invite.
	listed := decode[struct{ Items []relay.Invite }](s.t, s.relay.online("admin", "invites", "list", "--json")).Items
	for _, invite := range s.invites {
		isOpen := slices.ContainsFunc(listed, func(i relay.Invite) bool { return i.ID == invite.id && i.State == store.InviteOpen })
		isNamed := slices.ContainsFunc(named, func(i relay.Invite) bool { return i.ID == invite.id })
		everAdmitted := slices.ContainsFunc(s.model.all(factApproved), func(use *fact) bool { return use.text == invite.token && use.key.host == k.host })
		switch {
		case isOpen && slices.Contains(s.invitesThatAdmitted(k), invite):
			s.t.Fatalf("revoke --stolen leaves %s open, which admitted %s:\n%s", invite, k, revocation.out)
		case !isNamed:
			continue
		case !everAdmitted || s.model.inviteRefusal(invite) != "":
			s.t.Fatalf("revoke --stolen revokes %s, which had no uses or did not admit %s:\n%s", invite, k, revocation.out)
		}
		s.reach(hostInviteEnded)
		s.model.add(fact{kind: factInviteRevoked, text: invite.token})
	}
}

func (s *scenario) revokeInvite(invite *modelInvite) {
	s.logf("revoke %s", invite)
	s.act(true, "invites", "revoke", invite.id)
	s.model.add(fact{kind: factInviteRevoked, text: invite.token})
}

func (s *scenario) checkEndedInvites() {
	if s.model.authority() != approvalAuthority {
		return
	}
	invites := slices.Clone(s.invites)
	for _, invite := range s.tokenInvites {
		invites = append(invites, invite.modelInvite)
	}
	for _, invite := range invites {
		if reason := s.model.inviteRefusal(invite); reason != "" && s.enrolKey(s.stranger.current(), invite.token) == nil {
			s.t.Fatalf("a stranger can enrol with %s, although %s", invite, reason)
		}
	}
}
