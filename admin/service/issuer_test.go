package service_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/service"
	"github.com/agentmbx/agentmbx/admin/service/servicetest"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/authority"
	"github.com/agentmbx/agentmbx/relay/store"
)

// fakeIssuer is an issuer whose deny list tokens are plain text of the form "ID CLIENT...".
type fakeIssuer struct {
	authority.HostKey
	now     func() time.Time
	state   relay.IssuerState
	list    string // the token that a pull returns
	err     error  // returned by every fetch
	taken   []string
	fetched int
}

func (f *fakeIssuer) VerifyDenials(_ context.Context, token string) (l relay.DenyList, err error) {
	words := strings.Fields(token)
	if words[0] == "forged" {
		return l, errors.New("its signature is bad")
	}
	l = relay.DenyList{ID: words[0], IAT: f.now(), Expires: f.now().Add(time.Hour)}
	for _, c := range words[1:] {
		l.Deny = append(l.Deny, relay.DenyEntry{ClientID: c, Reason: "says the issuer", Until: f.now().Add(time.Hour)})
	}
	return l, nil
}

func (f *fakeIssuer) Refresh(context.Context) (string, error) {
	f.fetched++
	return "2 keys", f.err
}

func (f *fakeIssuer) FetchDenials(context.Context) (string, error) {
	if slices.Contains(f.taken, f.list) {
		return "", f.err
	}
	return f.list, f.err
}

func (f *fakeIssuer) Taken(token string)       { f.taken = append(f.taken, token) }
func (f *fakeIssuer) State() relay.IssuerState { return f.state }

// hostedRig returns a rig for a relay with an issuer.
func hostedRig(t *testing.T) (*rig, *fakeIssuer) {
	t.Helper()
	f := &fakeIssuer{state: relay.IssuerState{Issuer: "https://accounts.example", URL: "https://accounts.example/keys", Keys: []string{"k1"}, Usable: true}}
	r := newRigWithRelay(t,
		func(o *relay.Options) { o.Authority, f.now = f, o.Now },
		func(o *service.Options) { o.Hosted, servicetest.ProcessOf(o).Has.Issuer = true, f })
	f.state.FetchedAt = r.Now()
	return r, f
}

// The job pulls the deny list and applies it once. It removes expired denials with or
// without an issuer.
func TestDenyJob(t *testing.T) {
	t.Parallel()
	r, f := hostedRig(t)
	step := func(want, detail string) {
		t.Helper()
		if run := r.RunJob(admin.JobDeny, nil); run.Outcome != want || run.Detail != detail {
			t.Errorf("got %s: %s; want %s: %s", run.Outcome, run.Detail, want, detail)
		}
	}
	step("ok", "")
	f.list = "jti-1 c1 c2"
	step("ok", "deny list applied: 2 added")
	step("ok", "")
	f.taken = nil // simulate a restart
	step("ok", "deny list unchanged")
	f.list = "forged c3"
	step("failed", "apply the deny list: its signature is bad")
	f.err = errors.New("the issuer answers 500")
	step("failed", "the issuer answers 500")
	p, err := r.Denials(t.Context(), admin.DenialFilter{Paging: firstPage})
	if err != nil || len(p.Items) != 2 || p.Items[0].ClientID != "c2" || p.Items[0].Source != relay.SourceIssuerList {
		t.Errorf("got %+v, %v; want the two of the list", p.Items, err)
	}
	if slices.Contains(f.taken, "forged c3") {
		t.Error("got a forged list taken")
	}
	// Expired denials are removed even while the issuer is down.
	aDayLater := func(r *rig) {
		r.Clock.Advance(26 * time.Hour)
		r.RunJob(admin.JobHeartbeat, nil) // the scheduler sees a clock jump
		if _, err := r.Relay.SweepConfirmed(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	aDayLater(r)
	step("failed", "the issuer answers 500")
	if p, err = r.Denials(t.Context(), admin.DenialFilter{Paging: firstPage, All: true}); err != nil || len(p.Items) != 0 {
		t.Errorf("a day later: got %+v, %v; want none", p.Items, err)
	}

	plain := newRig(t)
	plain.Update(func(tx store.Tx) error {
		return tx.AddDenial(store.Denial{ClientID: "c", Source: "operator", AddedAt: plain.Now(), Until: plain.Now().Add(time.Hour)})
	})
	aDayLater(plain)
	if run := plain.RunJob(admin.JobDeny, nil); run.Outcome != "ok" || run.Detail != "1 expired denial removed" {
		t.Errorf("without an issuer: got %+v; want one removed", run)
	}
}

// Only a hosted relay has the job that fetches the issuer's keys.
func TestKeysJob(t *testing.T) {
	t.Parallel()
	r, f := hostedRig(t)
	if run := r.RunJob(admin.JobJWKS, nil); run.Outcome != "ok" || run.Detail != "2 keys" || f.fetched != 1 {
		t.Errorf("got %+v after %d fetches; want one", run, f.fetched)
	}
	f.err = errors.New("the issuer answers 500")
	if run := r.RunJob(admin.JobJWKS, nil); run.Outcome != "failed" || run.Detail != "the issuer answers 500" {
		t.Errorf("got %+v; want it failed", run)
	}
	plain := newRig(t)
	s, err := plain.Status(t.Context())
	if err != nil || s.Issuer != nil || s.Job(admin.JobJWKS) != nil || s.Job(admin.JobDeny) == nil {
		t.Errorf("got %+v, %v; want nothing of an issuer", s, err)
	}
}

func TestIssuerProblems(t *testing.T) {
	t.Parallel()
	const (
		tooOld = "new hosts are refused: the keys of the accounts issuer are too old"
		bad    = "the last fetch of the accounts issuer's keys failed"
		noKeys = "enrolments and renewals are refused: the accounts issuer publishes no usable key"
		noList = "the deny list has not been fetched for over 10 minutes"
	)
	for _, tt := range []struct {
		name   string
		change func(r *rig, f *fakeIssuer)
		want   []string // prefixes of the detailed problems
		short  []string // the public problems
	}{
		{"well", func(*rig, *fakeIssuer) {}, nil, nil},
		{"the last fetch failed", func(r *rig, f *fakeIssuer) {
			f.state.Trouble, f.state.TroubleAt = "500 Internal Server Error", r.Now()
		}, []string{"cannot fetch the keys of the accounts issuer since 2026-10-02T12:00:00Z: 500 Internal Server Error"}, []string{bad}},
		{"never fetched", func(_ *rig, f *fakeIssuer) { f.state = relay.IssuerState{URL: "https://x"} },
			[]string{"new hosts are refused: the keys of the accounts issuer were never fetched; check that the relay can reach https://x"}, []string{tooOld}},
		{"fetched too long ago", func(r *rig, f *fakeIssuer) {
			f.state.Usable, f.state.Trouble, f.state.TroubleAt = false, "timeout", r.Now()
			f.state.FetchedAt = r.Now().Add(-62 * time.Minute)
		}, []string{"new hosts are refused: the keys of the accounts issuer were fetched 1h2m0s ago, and expire after an hour; the last fetch failed: timeout"}, []string{tooOld}},
		{"no keys", func(_ *rig, f *fakeIssuer) { f.state.Usable, f.state.Keys = false, nil }, []string{noKeys + "; check "}, []string{noKeys}},
		{"fetched in the future", func(r *rig, f *fakeIssuer) { f.state.Usable, f.state.FetchedAt = false, r.Now().Add(time.Hour) },
			[]string{"new hosts are refused: the keys of the accounts issuer have a fetch time in the future"}, []string{tooOld}},
		{"no deny list since the start", func(r *rig, _ *fakeIssuer) { r.Clock.Advance(11 * time.Minute) },
			[]string{"the deny list has not been fetched for 11m0s"}, []string{noList}},
		{"just started", func(r *rig, _ *fakeIssuer) { r.Clock.Advance(9 * time.Minute) }, nil, nil},
		{"a recent deny list", func(r *rig, _ *fakeIssuer) {
			r.Clock.Advance(11 * time.Minute)
			r.RunJob(admin.JobDeny, nil)
			r.Clock.Advance(time.Minute)
		}, nil, nil},
		{"a forged deny list since the last success", func(r *rig, f *fakeIssuer) {
			r.RunJob(admin.JobDeny, nil)
			r.Clock.Advance(11 * time.Minute)
			f.list = "forged c"
			r.RunJob(admin.JobDeny, nil)
		}, []string{"the deny list has not been fetched for 11m0s: apply the deny list: its signature is bad", "a background job failed: deny: apply the deny list"},
			[]string{noList, "a background job failed"}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			r, f := hostedRig(t)
			tt.change(r, f)
			s, err := r.Status(t.Context())
			if err != nil || s.Issuer == nil || s.Issuer.Keys == nil || s.Issuer.URL != f.state.URL {
				t.Fatalf("got %+v, %v; want the issuer's state", s.Issuer, err)
			}
			var got []string
			for _, p := range s.Problems {
				if strings.Contains(p, "issuer") || strings.Contains(p, "deny list") {
					got = append(got, p)
				}
			}
			if len(got) != len(tt.want) {
				t.Fatalf("got %q; want %q", got, tt.want)
			}
			for i := range got {
				if !strings.HasPrefix(got[i], tt.want[i]) {
					t.Errorf("got %q; want %q", got[i], tt.want[i])
				}
			}
			if got := r.Problems(t.Context()); !slices.Equal(got, tt.short) {
				t.Errorf("for anyone: got %q; want %q", got, tt.short)
			}
			o, err := r.Overview(t.Context())
			if err != nil || fmt.Sprint(o.Issuer) != fmt.Sprint(s.Issuer) {
				t.Errorf("overview: got %+v, %v; want what the status says", o.Issuer, err)
			}
		})
	}
}
