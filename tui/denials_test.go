package tui

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// A denial can name a fingerprint or key, a client ID, or both. Its duration starts at the
// confirmation.
func TestDeny(t *testing.T) {
	t.Parallel()
	h := hostNamed(500, "")
	for _, tt := range []struct {
		host, client, life string
		fp                 string
		want               time.Duration
		did                string
	}{
		{h.Fingerprint, "", "1h", h.Fingerprint, time.Hour, h.Fingerprint},
		{h.Key.String(), "", "24h", h.Fingerprint, 24 * time.Hour, h.Fingerprint},
		{strings.ToUpper(strings.ReplaceAll(h.Fingerprint, "-", ":")), "c-1", "7d", h.Fingerprint, 7 * 24 * time.Hour, h.Fingerprint + " as client c-1"},
		{"", " laptop 7 ", "until unblocked", "", 0, "client laptop 7"},
	} {
		f := newHostedService()
		s := newDriver(t, f).showTab(atHosts).press("d", "a").types(tt.host).press("enter").types(tt.client).press("enter", "ctrl+u").types(tt.life).press("enter").types("stolen")
		s.advance(time.Minute).press("enter", "y").assertCalls("deny " + tt.did + " 1 by cli:test: stolen").sees("stolen")
		want := time.Time{}
		if tt.want > 0 {
			want = s.now.Add(tt.want)
		}
		if d := f.denials[0]; d.HostFP != tt.fp || d.ClientID != strings.TrimSpace(tt.client) || !d.Until.Equal(want) {
			t.Errorf("%+v: got %+v; want it until %v", tt, d, want)
		}
	}
}

// Invalid input leaves the dialog open with an error.
func TestDenyValidatesInput(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct{ host, client, life, why, want string }{
		{"", "", "1h", "x", "enter a host, a client ID"},
		{"", strings.Repeat("x", 201), "1h", "x", "at most 200"},
		{"", "c", "soon", "x", `duration is "soon"`},
		{"", "c", "", "x", "duration is required"},
		{"", "c", "1h", " ", "enter a reason"},
	} {
		s := newDriver(t, newHostedService()).showTab(atHosts).press("d", "a").types(tt.host).press("enter").types(tt.client).press("enter", "ctrl+u").types(tt.life).press("enter").types(tt.why)
		s.press("enter", "y").assertCalls().sees(tt.want)
		if !s.app.isTyping() {
			t.Errorf("%+v: got the dialog closed", tt)
		}
	}
}

func TestDenyReportsDuplicatesAndErrors(t *testing.T) {
	t.Parallel()
	add := func(s *driver) *driver {
		return s.showTab(atHosts).press("d", "a", "enter").types("c-1").press("enter", "ctrl+u").types("until unblocked").press("enter").types("stolen").press("enter", "y")
	}
	s := newDriver(t, newHostedService())
	add(s).sees("denied client c-1, until it is removed")
	add(s.press("esc")).sees("client c-1 is already denied").assertCalls("deny client c-1 1 by cli:test: stolen")
	f := newHostedService()
	s = newDriver(t, f).showTab(atHosts).press("d", "a", "enter").types("c-1").press("enter", "enter").types("stolen").press("enter")
	f.fail(errors.New("the disk does not answer"))
	s.press("y").sees("✗ the disk does not answer")
	if d := f.denials[0]; d.ClientID == "c-1" {
		t.Errorf("got %+v; want nothing added", d)
	}
}

func TestFindAndRemoveClientDenial(t *testing.T) {
	t.Parallel()
	s := newDriver(t, newHostedService()).showTab(atHosts).press("d", "/").types("client client-6").press("enter").sees("client client-6").lacks("floods archive")
	s.press("u").sees("Every host with this client ID").press("y").assertCalls("unblock 1 by cli:test: ").sees("removed denial 9 of client client-6")
	got := ""
	newDriver(t, newHostedService(), copyTo(&got)).showTab(atHosts).press("d", "y")
	if got != "client-6" {
		t.Errorf("copied %q; want the client id", got)
	}
}

// Escape sequences in issuer and account fields must not reach the terminal.
func TestHostileAccounts(t *testing.T) {
	t.Parallel()
	for _, text := range hostile {
		f := newHostedService()
		f.enrolments[0].ClientID = text
		f.enrolments[0].Denial = &admin.Denial{ID: 3, ClientID: text, Reason: text, Source: "issuer", AddedAt: clock, InForce: true}
		f.denials = append([]admin.Denial{*f.enrolments[0].Denial, {ID: 4, HostFP: f.enrolments[0].Fingerprint, ClientID: text, Reason: text, Source: text, AddedAt: clock, InForce: true}}, f.denials...)
		f.overview.Issuer = &relay.IssuerState{Issuer: text, URL: text, Keys: []string{text}, FetchedAt: clock, Usable: true, Trouble: text}
		for _, size := range [][2]int{{80, 24}, {140, 45}} {
			s := newDriver(t, f)
			s.resize(size[0], size[1])
			for _, keys := range [][]string{nil, {"3"}, {"enter"}, {"esc", "d"}, {"u"}} {
				assertFits(t, "window", s.press(keys...).view(), size[0], size[1])
			}
		}
	}
}

// After a client ID is denied, its host's requests are refused and the host is shown as
// blocked, until the denial is removed.
func TestJourneyDenyACredential(t *testing.T) {
	t.Parallel()
	r := newRealRelay(t)
	h := r.enrol("stolen-laptop")
	err := r.store.Update(t.Context(), func(tx store.Tx) error {
		e, err := tx.Enrolment(h.Pub())
		e.ClientID = "laptop-7"
		return errors.Join(err, tx.PutEnrolment(e))
	})
	testkit.NoError(t, err)
	r.showTab(atHosts).press("d").sees("no active denials").press("a", "enter").types("laptop-7").press("enter", "enter").types("it was stolen").press("enter", "y")
	r.sees("client laptop-7", "it was stolen", "1d00h")
	if _, err := r.authenticate(h); err == nil {
		t.Error("a denied host was authenticated")
	}
	r.press("esc").sees("blocked").press("enter").sees("until 2026-03-05T15:06:07Z", "client id", "laptop-7")
	r.press("u", "y").sees("✗", "is denied by its client ID").press("esc", "d", "u").sees("client laptop-7").press("y", "esc").reads("stolen-laptop unknown")
	if _, err := r.authenticate(h); err != nil {
		t.Errorf("got %v; want the host authenticated again", err)
	}
	if log := r.lastLogEntry("deny"); !strings.Contains(log, "it was stolen") || !strings.Contains(log, "laptop-7") {
		t.Errorf("got %s; want the client ID and the reason", log)
	}
}

func TestUnblockRemovesEveryDenialOfTheHost(t *testing.T) {
	t.Parallel()
	r := newRealRelay(t)
	h := r.enrol("noisy")
	r.press("3", "d", "a").types("nobody").press("enter", "enter", "enter").types("first").press("enter", "y").sees(`no host matches "nobody"`)
	r.press("a").types("noisy").press("enter").types("ci").press("enter", "enter").types("leaked").press("enter", "y").sees("denied noisy")
	r.press("esc", "b", "ctrl+u").types("7d").press("enter").types("second").press("enter", "y", "d").sees("leaked", "second")
	r.press("esc", "u").sees("leaked", "second").press("y").sees("unblocked noisy").press("d").sees("no active denials")
	if _, err := r.authenticate(h); err != nil {
		t.Errorf("got %v; want the host authenticated again", err)
	}
}
