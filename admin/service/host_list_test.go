package service_test

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func enrolmentNames(p admin.Page[admin.Enrolment]) (names []string) {
	for _, e := range p.Items {
		names = append(names, e.Name)
	}
	return names
}

func TestEnrolmentFilters(t *testing.T) {
	t.Parallel()
	r := newPopulatedRig(t)
	why := admin.Action{Actor: "test", Reason: "noisy"}
	for host, until := range map[string]time.Time{"beta": {}, "delta": r.Now().Add(time.Hour), "gamma": r.Now().Add(time.Minute)} {
		if _, err := r.Block(t.Context(), admin.BlockAction{HostAction: admin.HostAction{Action: why, Key: key(host)}, Until: until}); err != nil {
			t.Fatal(err)
		}
		r.Clock.Advance(time.Millisecond)
	}
	r.Clock.Advance(2 * time.Minute) // gamma's block expires
	blocked := func(f admin.EnrolmentFilter) []string {
		t.Helper()
		f.Paging, f.State = firstPage, admin.StateBlocked
		p, err := r.Enrolments(t.Context(), f)
		if err != nil {
			t.Error(err)
		}
		return slices.Sorted(slices.Values(enrolmentNames(p)))
	}
	if got := blocked(admin.EnrolmentFilter{}); !slices.Equal(got, []string{"beta", "delta"}) {
		t.Errorf("blocked: got %q; want beta and delta", got)
	}
	if got := blocked(admin.EnrolmentFilter{Account: "acme"}); !slices.Equal(got, []string{"beta"}) {
		t.Errorf("blocked, of an account: got %q; want beta", got)
	}
	for _, tt := range []struct {
		name string
		f    admin.EnrolmentFilter
		want []string // lower-cased, because hosts with the same name come in any order
	}{
		{"all by name", admin.EnrolmentFilter{}, []string{"alpha", "alpha", "alpha2", "beta", "delta", "gamma"}},
		{"live", admin.EnrolmentFilter{State: admin.StateLive}, []string{"alpha", "alpha2", "beta", "delta", "gamma"}},
		{"revoked", admin.EnrolmentFilter{State: admin.StateRevoked}, []string{"alpha"}},
		{"by name", admin.EnrolmentFilter{State: admin.StateAll, Text: "LPHA"}, []string{"alpha", "alpha", "alpha2"}},
		{"by organization", admin.EnrolmentFilter{Text: "north"}, []string{"alpha"}},
		{"by part of an account", admin.EnrolmentFilter{Text: "cm"}, []string{"alpha", "beta"}},
		{"of an account", admin.EnrolmentFilter{Account: "acme"}, []string{"alpha", "beta"}},
		{"of part of an account", admin.EnrolmentFilter{Account: "acm"}, nil},
		{"by fingerprint", admin.EnrolmentFilter{Text: key("delta").Fingerprint()}, []string{"delta"}},
	} {
		tt.f.Paging = firstPage
		p, err := r.Enrolments(t.Context(), tt.f)
		got := strings.ToLower(strings.Join(enrolmentNames(p), " "))
		if err != nil || got != strings.Join(tt.want, " ") {
			t.Errorf("%s: got %q, %v; want %q", tt.name, got, err, tt.want)
		}
	}

	r.Update(func(tx store.Tx) error {
		if err := tx.SetSeen(key("beta"), r.Now()); err != nil {
			return err
		}
		return tx.PutSenderList(store.SenderList{Target: key("beta"), Senders: []wire.PublicKey{key("Alpha"), key("x")}, IAT: r.Now(), Record: []byte("{}"), Sig: "s"})
	})
	e, err := r.Enrolment(t.Context(), key("beta"))
	if err != nil || e.Name != "beta" || e.Items != 4 || e.Bytes != 8 || e.Senders == nil || *e.Senders != 2 || e.Denial == nil || e.Denial.Reason != "noisy" ||
		!e.Denial.InForce || e.Denial.ID == 0 || !e.LastSeen.Equal(r.Now()) {
		t.Errorf("got %+v, %v; want all that is known of it", e, err)
	}
	if e, err = r.Enrolment(t.Context(), key("gamma")); err != nil || e.Denial != nil || e.Senders != nil || !e.LastSeen.IsZero() {
		t.Errorf("got %+v, %v; want no denial, no list and no sign of life", e, err)
	}
	if _, err := r.Enrolment(t.Context(), key("nobody")); !errors.Is(err, errkind.ErrNotFound) {
		t.Errorf("unknown key: got %v; want not found", err)
	}
	l, err := r.SenderList(t.Context(), key("beta"))
	if err != nil || l.Count != 2 || len(l.Senders) != 2 || l.Target.Name != "beta" {
		t.Errorf("got %+v, %v; want the list", l, err)
	}
	for _, h := range l.Senders {
		if (h.Name == "Alpha") != (h.Key == key("Alpha")) {
			t.Errorf("got %+v; want a name where one is known", h)
		}
	}
	if _, err := r.SenderList(t.Context(), key("gamma")); !errors.Is(err, errkind.ErrNotFound) {
		t.Errorf("no list: got %v; want not found", err)
	}

	all, err := r.Denials(t.Context(), admin.DenialFilter{Paging: firstPage, All: true})
	if err != nil || len(all.Items) != 3 {
		t.Errorf("got %+v, %v; want all denials", all, err)
	}
	for _, d := range all.Items {
		if d.InForce == (d.HostFP == key("gamma").Fingerprint()) {
			t.Errorf("got %+v; want gamma's alone not in force", d)
		}
	}
	of, err := r.Denials(t.Context(), admin.DenialFilter{Paging: firstPage, HostFP: strings.ReplaceAll(strings.ToUpper(key("beta").Fingerprint()), "-", ":")})
	if err != nil || len(of.Items) != 1 || of.Items[0].HostFP != key("beta").Fingerprint() {
		t.Errorf("of a host: got %+v, %v; want its denial", of, err)
	}
}
