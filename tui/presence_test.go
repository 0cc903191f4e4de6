package tui

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/health"
	"github.com/agentmbx/agentmbx/admin/service"
	"github.com/agentmbx/agentmbx/admin/service/servicetest"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/tui/internal/kit"
)

// newRelayWithStoppedHost returns a relay whose host "stopped" has been offline for 20 minutes, and has mail.
func newRelayWithStoppedHost(t *testing.T) *realRelay {
	r := newRealRelay(t)
	running, stopped := r.enrol("running"), r.enrol("stopped")
	r.pullAs(relay.VersionOlder, stopped)
	r.serve(20 * time.Minute)
	r.pullAs("0.13.0", running)
	r.sendMany(running, stopped, 3)
	r.advance(0)
	return r
}

func TestEveryViewOfAHostShowsItsPresence(t *testing.T) {
	t.Parallel()
	r := newRelayWithStoppedHost(t)
	r.press("3").reads("running online 0.13.0").reads("stopped offline 20m00s <=0.12.0").lacks("live").fits()
	r.press("j", "enter").reads("presence offline since")
	r.press("2").sees("offline 20m00s").press("enter").sees("), offline 20m00s")
	r.press("1").sees("Hosts, 1 of 2 online").reads("stopped 3 20m00s").fits()
	r.press("j", "enter").reads("presence offline since").press("esc").sees("[1 Overview]")
	text := testkit.Must(Once(t.Context(), r.app.options, 80))
	if !strings.Contains(text, "Offline hosts") || !strings.Contains(text, "2 enrolled, 1 online") {
		t.Errorf("got\n%s\nwant the offline hosts and the count", text)
	}
	r.pullAs("0.13.0", seededHost("stopped"))
	r.advance(0).sees("2 of 2 online", "every host is online")
}

func TestHostsAreFilteredByPresenceAndVersion(t *testing.T) {
	t.Parallel()
	r := newRelayWithStoppedHost(t)
	r.pullAs("0.14.1", r.enrol("tests-0.13"))
	r.pullAs("0.13.0", r.enrol("builds-0.13"))
	r.watch(time.Hour, seededHost("running"))
	r.press("3")
	for _, want := range []string{"builds-0.13 running tests-0.13", "stopped", "running"} { // online, offline and watched
		testkit.Equal(t, "hosts", strings.Join(r.press("o").column(), " "), want)
	}
	r.press("o", "o", "o", "o").sees("all hosts")
	for filter, want := range map[string]string{
		"0.13": "running builds-0.13 tests-0.13", "0.13 run": "running", "0.14.": "tests-0.13",
		"0.12": "stopped", "<=0.12.0": "stopped", relay.VersionOlder: "stopped",
	} {
		testkit.Equal(t, filter, strings.Join(r.command("hosts "+filter).column(), " "), want)
	}
}

func TestWatchingAHost(t *testing.T) {
	t.Parallel()
	r := newRelayWithStoppedHost(t)
	r.press("3", "j", "W").sees("Watch 1 host?", "10m").fits().types("5m").press("enter", "enter", "y").sees("at least 10m")
	r.press("ctrl+u").types("soon").press("enter", "enter", "y").sees("the time is")
	r.press("ctrl+u", "enter", "enter", "y").sees("watching stopped", "!stopped").reads("offline 20m00s 10m")
	r.press("1").sees("1 watched, 1 away", "!stopped", "a watched host is offline").fits()
	r.press("enter").sees("[Away]", "!stopped", "W ends the watch").lacks("running")
	r.press("enter", "W").sees("Stop watching 1 host?").press("enter", "y").sees("stopped watching stopped")
	r.press("3", "A", "W").types("2 hours").press("enter", "enter", "y").sees("watching 2 of 2 hosts").reads("online 2h")
	newDriver(t, r.local, readOnly).press("3", "W").sees("read-only: changes are not allowed")
	r.press("A", "W", "enter", "y").sees("stopped watching 2 of 2 hosts").lacks("WATCH")
	testkit.Must(r.local.Revoke(t.Context(), admin.HostAction{Action: admin.Action{Actor: "cli:test", Reason: "retired"}, Key: seededKey("stopped").Public()}))
	r.advance(0).press("G", "W").sees("only an enrolled host that is not revoked can be watched")
}

func TestRekeyConditionsShowTheWholeCommand(t *testing.T) {
	t.Parallel()
	const url = "https://agentmbx-relay-production-1a2b.up.railway.example"
	r := newRealRelay(t, func(o *service.Options) {
		servicetest.ProcessOf(o).OnSetup = func() admin.Setup { return admin.Setup{PublicURL: url} }
	})
	r.enrol("enrolled-since")
	want := admin.ConfirmKeyCommand(url, seededKey("relay").Public().Fingerprint())
	for _, id := range []string{health.KeyUnconfirmed.ID, health.KeyRefused.ID} {
		var copied string
		s := newDriver(t, withCondition{r.local, admin.Condition{ID: id, Text: "something is wrong"}}, copyTo(&copied))
		s.resize(minWidth, minHeight)
		s.press("1", "enter").inOrder(want[:40], want[len(want)-40:]).lacks("enrolled-since").fits().press("c", "a").sees("Acknowledge " + id + "?")
		testkit.Equal(t, "the copied text", copied, want)
	}
}

// However many lines the needs take, the overview has both lists.
func TestOverviewAlwaysShowsTheHosts(t *testing.T) {
	t.Parallel()
	for problems := range 10 {
		f := newFullService()
		f.overview.Problems = nil
		for i := range problems {
			f.overview.Problems = append(f.overview.Problems, fmt.Sprint("problem ", i))
		}
		newDriver(t, f).press("1").sees("Longest queues", "studio", "Hosts, 26 of 39 online", "!ci-7", "build-box").lacks("to scroll").fits()
	}
	newDriver(t, newEmptyService()).press("1").sees("no hosts are enrolled yet")
}

// beforePresence is a relay of 0.12.0.
type beforePresence struct{ *fakeService }

func newBeforePresence() beforePresence {
	f := newFullService()
	f.overview.Hosts, f.overview.Away = nil, nil
	for i := range f.enrolments {
		f.enrolments[i].Presence, f.enrolments[i].Watch = relay.Presence{}, relay.Watch{}
		f.queues[i].Presence, f.queues[i].LastSeen = relay.Presence{}, clock
	}
	f.overview.Deepest = f.queues[:5]
	return beforePresence{f}
}

func (f beforePresence) Enrolments(ctx context.Context, q admin.EnrolmentFilter) (none admin.Page[admin.Enrolment], _ error) {
	if q.Presence != "" || q.Version != "" || q.Watched {
		return none, errkind.ErrBadRequest
	}
	return f.fakeService.Enrolments(ctx, q)
}

func TestRelayWithoutPresence(t *testing.T) {
	t.Parallel()
	s := newDriver(t, newBeforePresence()).press("1").sees("this relay does not report").lacks("0 of 39").fits()
	s.press("2").sees("seen 0s ago")
	s.press("3").sees("live", "LAST SEEN").lacks("VERSION").press("W").sees("upgrade it").lacks("Watch 1 host?")
	s.command("hosts 0.13").sees("nothing found for 0.13").press("esc", "o").sees("live hosts")
}

// servedHosts counts the hosts that it returns.
type servedHosts struct {
	keyedHosts
	served *int
}

func (f servedHosts) Enrolments(ctx context.Context, q admin.EnrolmentFilter) (admin.Page[admin.Enrolment], error) {
	page, err := f.keyedHosts.Enrolments(ctx, q)
	*f.served += len(page.Items)
	return page, err
}

func TestRevokedHostsComeLast(t *testing.T) {
	t.Parallel()
	f := servedHosts{newKeyedHosts(3 * kit.PageSize), new(0)}
	f.enrolments[0].RevokedAt, f.enrolments[150].RevokedAt = clock, clock
	s := newDriver(t, f).press("3").sees("▸  host-00001")
	testkit.Equal(t, "hosts read for the first page", *f.served, kit.PageSize)
	for _, keys := range []string{"G", "/ host enter G", "esc s G"} {
		s.press(strings.Fields(keys)...).advance(time.Second).sees("Hosts (300)", "▸  host-00150").inOrder("host-00299", "host-00000", "host-00150")
	}
	s.press("S", "G").inOrder("host-00001", "host-00150", "host-00000")
}

// The relay's own cursors continue a search among the live hosts.
func TestRevokedHostsComeLastInASearch(t *testing.T) {
	t.Parallel()
	const n = kit.PageSize + 5
	r := newRealRelayWith(t, func(o *relay.Options) { o.Limits.EnrolPerMinute = n })
	var names []string
	for i := range n {
		names = append(names, r.enrol(fmt.Sprintf("host-%03d", i)).Name)
	}
	testkit.Must(r.local.Revoke(t.Context(), admin.HostAction{Action: admin.Action{Actor: "cli:test", Reason: "retired"}, Key: seededKey(names[0]).Public()}))
	for filter, count := range map[string]int{"host-00": 10, "host": n} {
		got, want := r.command("hosts "+filter).column(), slices.Concat(names[1:count], names[:1])
		testkit.Equal(t, filter, strings.Join(got, " "), strings.Join(want, " "))
	}
}
