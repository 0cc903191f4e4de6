package describe

import (
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestRevokedTokenSaysWhatStaysAndWhy(t *testing.T) {
	const stays = "These tokens were created with it or its descendants, and still work: second\n" +
		"These invites were created with it or its descendants, and are still open: 3f9a1c07be52"
	for _, tt := range []struct {
		name              string
		keep, keepsCaller bool
		why               string
	}{
		{"a renewal", true, false, ""},
		{"the caller's token", false, true, "\nThe token that you are using stays, with what it created."},
		{"a relay of 0.12.0", false, false, "\nThis relay's version revokes only the token itself. To end them all, run: agentmbx relay admin tokens revoke oncall --stolen"},
	} {
		second := relay.AdminToken{TokenGrant: relay.TokenGrant{Name: "second"}, State: relay.TokenActive}
		r := admin.TokenResult{KeepsCaller: tt.keepsCaller, Descendants: []relay.TokenDescendant{{AdminToken: second}},
			Invites: []relay.Invite{{ID: "3f9a1c07be52", State: store.InviteOpen}}}
		lines := RevokedToken(r, admin.RevokeTokenAction{Name: "OnCall", KeepDescendants: tt.keep})
		testkit.Equal(t, tt.name, strings.Join(lines, "\n"), stays+tt.why)
	}
}
