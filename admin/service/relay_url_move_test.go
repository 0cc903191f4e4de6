package service_test

import (
	"errors"
	"testing"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/service"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func TestInviteLinksUseTheAnnouncedURL(t *testing.T) {
	r := newRig(t, withoutSchedules, func(o *service.Options) { o.PublicURL = "https://old.example" })
	for _, c := range []struct {
		action admin.MoveAction
		want   string
	}{
		{admin.MoveAction{Action: byAnn, URL: "https://new.example/"}, "https://new.example"},
		{admin.MoveAction{Action: byAnn, Withdraw: true}, "https://old.example"},
	} {
		_, errMove := r.SetMove(t.Context(), c.action)
		invite, errInvite := r.CreateInvite(t.Context(), admin.CreateInviteAction{Action: byAnn})
		link, errLink := wire.ParseLink(invite.Link)
		testkit.NoError(t, errMove, errInvite, errLink)
		if link.RelayURL != c.want {
			t.Errorf("got a link for %s; want %s", link.RelayURL, c.want)
		}
	}
}

func TestHostedRelayAnnouncesOnlyItsPublicURL(t *testing.T) {
	r := newRig(t, withoutSchedules, func(o *service.Options) { o.Hosted, o.PublicURL = true, "https://relay.example" })
	for url, want := range map[string]error{"https://relay.example": nil, "https://other.example": errkind.ErrRefused, "": errkind.ErrBadRequest} {
		if _, err := r.SetMove(t.Context(), admin.MoveAction{Action: byAnn, URL: url}); !errors.Is(err, want) {
			t.Errorf("%q: got %v; want %v", url, err, want)
		}
	}
}

func TestUnreachableURLIsAnnouncedWithAWarning(t *testing.T) {
	for _, check := range []bool{true, false} {
		r := newRig(t, withoutSchedules, func(o *service.Options) { o.CheckPublicURL = check })
		got := testkit.Must(r.SetMove(t.Context(), admin.MoveAction{Action: byAnn, URL: "http://" + testkit.RefusingAddr(t)}))
		testkit.Equal(t, "announced", got.Changed, true)
		testkit.Equal(t, "warns", got.Warning != "", check)
		got = testkit.Must(r.SetMove(t.Context(), admin.MoveAction{Action: byAnn, Withdraw: true}))
		testkit.Equal(t, "warning of a withdrawal", got.Warning, "")
	}
}
