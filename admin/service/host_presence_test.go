package service_test

import (
	"cmp"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/server/relaytest"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// send queues n messages.
func (f *fleet) send(from, to *machine, n int) {
	for range n {
		results := testkit.Must(f.leader().Relay.Push(f.t.Context(), relaytest.Caller(from.Host), []wire.PushItem{relaytest.Mail(from.Host, to.Host)}))
		testkit.Equal(f.t, "the push", results[0].Status, "accepted")
	}
}

func (f *fleet) revoke(m *machine) {
	testkit.Must(f.last().Revoke(f.t.Context(), admin.HostAction{Action: admin.Action{Actor: "ann", Reason: "a test"}, Key: m.Pub()}))
	m.running = false
}

func TestFiltersOfPresence(t *testing.T) {
	onFleets(t, func(t *testing.T, f *fleet) {
		for name, version := range map[string]string{"a": "0.13.0", "b": "v0.13.1-rc.1", "c": "0.130.0", "d": relay.VersionOlder, "revoked": "0.13.0"} {
			m := f.enrol(name)
			m.version = version
			if name == "b" || name == "revoked" {
				f.watch(m, time.Hour)
			}
		}
		f.run(time.Minute)
		for _, m := range f.hosts {
			m.running = m.Name != "b" && m.Name != "d"
			if m.Name == "revoked" {
				f.revoke(m)
			}
		}
		f.run(6 * time.Minute)
		f.enrol("new")
		for _, c := range []struct {
			filter admin.EnrolmentFilter
			want   string
		}{
			{admin.EnrolmentFilter{Presence: relay.Online}, "a c"},
			{admin.EnrolmentFilter{Presence: relay.Offline}, "b d"},
			{admin.EnrolmentFilter{Presence: relay.PresenceUnknown}, "new"},
			{admin.EnrolmentFilter{Version: "0.13"}, "a b"},
			{admin.EnrolmentFilter{Version: "v0.13.0"}, "a"},
			{admin.EnrolmentFilter{Version: "0.13.1"}, "b"},
			{admin.EnrolmentFilter{Version: "0.1"}, ""},
			{admin.EnrolmentFilter{Version: "0.12"}, "d"},
			{admin.EnrolmentFilter{Version: relay.VersionOlder}, "d"},
			{admin.EnrolmentFilter{Version: relay.VersionUnknown}, "new"},
			{admin.EnrolmentFilter{Version: "0.13", Presence: relay.Offline}, "b"},
			{admin.EnrolmentFilter{Watched: true}, "b"},
			{admin.EnrolmentFilter{Watched: true, Presence: relay.Online}, ""},
			{admin.EnrolmentFilter{Unconfirmed: true}, ""},
			{admin.EnrolmentFilter{State: admin.StateRevoked, Version: "0.13"}, ""},
		} {
			c.filter.State = cmp.Or(c.filter.State, admin.StateAll)
			testkit.Equal(t, fmt.Sprintf("%+v", c.filter), f.last().hostNames(c.filter), c.want)
		}
		testkit.Equal(t, "the counts", *testkit.Must(f.last().Status(t.Context())).Hosts, admin.HostCounts{Online: 2, Watched: 1})
		for _, bad := range []admin.EnrolmentFilter{{Presence: "away"}, {Version: strings.Repeat("1", 10_000)}} {
			bad.Paging = firstPage
			_, err := f.last().Enrolments(t.Context(), bad)
			testkit.ErrorIs(t, "an invalid filter", err, errkind.ErrBadRequest)
		}
	})
}

func TestSetWatchThroughTheAPI(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "")
	r, server := f.leader(), f.enrol("server")
	client, action := r.httpClient(), watchAction(server, time.Hour)
	_, err := admin.ReadOnly(r.Local).SetWatch(t.Context(), action)
	testkit.ErrorIs(t, "with read-only access", err, errkind.ErrRefused)
	_, err = client.SetWatch(t.Context(), watchAction(server, time.Minute))
	testkit.ErrorIs(t, "too short a time", err, errkind.ErrBadRequest)
	action.Key = key("stranger")
	_, err = client.SetWatch(t.Context(), action)
	testkit.ErrorIs(t, "a stranger", err, errkind.ErrNotFound)

	action.Key, action.DryRun = server.Pub(), true
	got := testkit.Must(client.SetWatch(t.Context(), action))
	testkit.Equal(t, "a dry run would change it", got.Changed && got.DryRun, true)
	testkit.Equal(t, "watched after a dry run", r.hostNames(admin.EnrolmentFilter{Watched: true}), "")
	action.DryRun = false
	testkit.Equal(t, "the mark", testkit.Must(client.SetWatch(t.Context(), action)).Enrolment.Watch.After(), time.Hour)
	testkit.Equal(t, "changed again", testkit.Must(client.SetWatch(t.Context(), action)).Changed, false)
	testkit.Equal(t, "the removed mark", testkit.Must(client.SetWatch(t.Context(), watchAction(server, 0))).Enrolment.Watch, relay.Watch{})
	testkit.Equal(t, "the log entries", fmt.Sprint(len(r.logged("watch")), len(r.logged("unwatch"))), "1 1")
}

func TestOverviewListsTheHostsThatAreAway(t *testing.T) {
	onFleets(t, func(t *testing.T, f *fleet) {
		away := func() string {
			var list []string
			for _, h := range testkit.Must(f.last().Overview(t.Context())).Away {
				list = append(list, fmt.Sprint(h.Name, " ", h.State, " ", h.Watch.After(), " ", h.Items))
			}
			return strings.Join(list, ", ")
		}
		sender, idle, waiting, longer, revoked := f.enrol("sender"), f.enrol("idle"), f.enrol("waiting"), f.enrol("waiting-longer"), f.enrol("revoked")
		later, earlier := f.watch(f.enrol("later"), time.Hour), f.watch(f.enrol("stopped-earlier"), 2*time.Hour)
		f.watch(sender, time.Hour)
		for _, m := range []*machine{earlier, later, longer, waiting, idle, revoked} {
			f.run(time.Minute)
			m.running = false
			if m != idle && m != earlier {
				f.send(sender, m, 2)
			}
		}
		f.send(idle, sender, 1)
		f.revoke(revoked)
		f.run(6 * time.Minute)
		testkit.Equal(t, "away", away(), "stopped-earlier offline 2h0m0s 0, later offline 1h0m0s 2, waiting-longer offline 0s 2, waiting offline 0s 2")
		for _, q := range testkit.Must(f.last().Queues(t.Context(), admin.QueueFilter{Paging: firstPage})).Items {
			want := map[string]string{"sender": relay.Online, "revoked": ""}
			state, listed := want[q.Target.Name]
			if !listed {
				state = relay.Offline
			}
			testkit.Equal(t, "the queue of "+q.Target.Name, q.Presence.State, state)
		}
		for _, m := range []*machine{earlier, later, longer, waiting} {
			m.running = true
		}
		f.run(time.Minute)
		testkit.Equal(t, "after their return", away(), "")
	})
}
