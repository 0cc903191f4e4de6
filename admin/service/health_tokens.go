package service

import (
	"fmt"
	"slices"

	"github.com/agentmbx/agentmbx/admin/health"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/display"
)

// checkTokens finds the admin tokens that expire soon or have just expired. It reports those that
// are in use, and the last with full access, which may be unused until an incident.
func (s *survey) checkTokens(r store.Reader) error {
	if !s.thorough {
		return nil
	}
	// A token has a notice for this long before and after its expiry.
	list, err := s.l.o.Relay.ExpiringAdminTokens(r, relay.ShortTokenLife)
	if err != nil {
		return err
	}
	var idle []relay.AdminToken
	for _, t := range list {
		isInUse := s.l.o.Now().Sub(t.LastUsedAt) <= longestRoutine && !s.inherited.includes(t.LastUsedAt)
		if isInUse && t.State != relay.TokenRevoked {
			s.add(describeExpiring(t, "is in use"))
		} else if givesLastingAccess(t) {
			idle = append(idle, t)
		}
	}
	if len(idle) == 0 {
		return nil
	}
	all, err := s.l.o.Relay.AdminTokens(r)
	if err != nil {
		return err
	}
	for _, t := range idle {
		if !slices.ContainsFunc(all, func(other relay.AdminToken) bool { return givesLastingAccess(other) && other.Outlives(t.TokenGrant) }) {
			s.add(describeExpiring(t, "is the last with full access"))
		}
	}
	return nil
}

func givesLastingAccess(t relay.AdminToken) bool {
	return !t.ReadOnly && t.State != relay.TokenRevoked && !t.IsShortLived()
}

// describeExpiring returns the notice of a token. why says why it matters.
func describeExpiring(t relay.AdminToken, why string) health.Condition {
	verb, flag := "expires", ""
	if t.State == relay.TokenExpired {
		verb = "expired"
	}
	if t.ReadOnly {
		flag = " --" + t.Permission()
	}
	c := health.TokenExpiring.When(fmt.Sprintf("the admin token %s %s, and %s at %s; run: agentmbx relay admin tokens create NEW_NAME%s --out NEW_FILE; "+
		"move that file over the old token's, and then run: agentmbx relay admin tokens revoke %[1]s --keep-descendants", t.Name, why, verb, display.Time(t.ExpiresAt), flag))
	c.Subject = t.Name
	// The notice of a short-lived token begins with its first use, so it needs no alert.
	c.NoAlert = t.IsShortLived()
	return c
}
