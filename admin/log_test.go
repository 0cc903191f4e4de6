package admin_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay/store"
)

// loggedOps returns the kinds of the matching entries, oldest first.
func (r *rig) loggedOps(f admin.LogFilter) string {
	r.t.Helper()
	f.Limit = 50
	list, err := r.Log(r.t.Context(), f)
	noErrors(r.t, err)
	var ops []string
	for _, e := range slices.Backward(list) {
		ops = append(ops, e.Op)
	}
	return strings.Join(ops, " ")
}

func TestLogByActor(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.write(func(tx store.Tx) (err error) {
		for i, entry := range []string{
			`{"actor":"cli:anna"}`, `{"asked_by":"tui:anna"}`, `{"actor":"tcp:192.0.2.7 cli:anna"}`,
			`{"actor":"token:anna tcp:192.0.2.70 cli:root"}`, `{"actor":"tcp:192.0.2.7 token:anna"}`,
			`{"actor":"token:annabel tcp:2001:db8::1 cli:joanna","reason":"anna","change":{"actor":"cli:anna"}}`, `{"actor":"cli:uid 7"}`,
		} {
			err = errors.Join(err, tx.AppendLog(r.clock(), fmt.Sprint(i), []byte(entry)))
		}
		return err
	})
	for actor, want := range map[string]string{
		"Anna": "0 1 2 3 4", "token:anna": "3", "cli:anna": "0 2", "192.0.2.7": "2 4", "2001:db8::1": "5",
		"tcp:192.0.2.7 cli:anna": "2", "uid 7": "6", "ann": "", " ": "",
	} {
		if got := r.loggedOps(admin.LogFilter{Actor: actor}); got != want {
			t.Errorf("%q: got %q; want %q", actor, got, want)
		}
	}
}

func TestLogByHost(t *testing.T) {
	t.Parallel()
	r := newTraceRig(t)
	r.send(r.alpha, r.beta)
	_, err := r.Hold(t.Context(), r.first())
	r.check(err)
	alpha := r.rotate(r.alpha)
	r.forgetHost(alpha)
	r.forgetHost(r.gamma)
	r.revoke(r.host("gamma"))
	for host, want := range map[string]string{
		"Alpha": "hold rotate forget", r.alpha.Pub().String(): "hold rotate forget", alpha.Pub().Fingerprint(): "hold rotate forget",
		"beta": "hold", "gamma": "forget revoke", r.gamma.Pub().Fingerprint(): "forget", key("stranger").Fingerprint(): "",
	} {
		if got := r.loggedOps(admin.LogFilter{Host: host}); got != want {
			t.Errorf("%s: got %q; want %q", host, got, want)
		}
	}
	for range admin.MaxResolved {
		r.host("beta")
	}
	for host, want := range map[string]error{"alhpa": admin.ErrNotFound, " ": admin.ErrNotFound, "beta": admin.ErrBadRequest} {
		if _, err := r.Log(t.Context(), admin.LogFilter{Host: host, Limit: 1}); !errors.Is(err, want) {
			t.Errorf("%q: got %v; want %v", host, err, want)
		}
	}
}

func TestLogFiltersReachTheOldestEntry(t *testing.T) {
	t.Parallel()
	r := newTraceRig(t)
	r.revoke(r.alpha)
	r.write(func(tx store.Tx) (err error) {
		for i := range admin.MaxLook + 1 {
			err = errors.Join(err, tx.AppendLog(r.clock(), fmt.Sprint(i%100), []byte("{}")))
		}
		return err
	})
	if got := r.loggedOps(admin.LogFilter{Text: "alpha", Actor: "ann", Host: "alpha"}); got != "revoke" {
		t.Errorf("got %q; want the revocation", got)
	}
}
