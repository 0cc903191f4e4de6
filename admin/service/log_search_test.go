package service_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// loggedOps returns the kinds of the matching entries, oldest first.
func (r *rig) loggedOps(f admin.LogFilter) string {
	r.T.Helper()
	f.Limit = 50
	list, err := r.Log(r.T.Context(), f)
	testkit.NoError(r.T, err)
	var ops []string
	for _, e := range slices.Backward(list) {
		ops = append(ops, e.Op)
	}
	return strings.Join(ops, " ")
}

func TestLogByActor(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.Update(func(tx store.Tx) (err error) {
		for i, entry := range []string{
			`{"actor":"cli:anna"}`, `{"asked_by":"tui:anna"}`, `{"actor":"tcp:192.0.2.7 cli:anna"}`,
			`{"actor":"token:anna tcp:192.0.2.70 cli:root"}`, `{"actor":"tcp:192.0.2.7 token:anna"}`,
			`{"actor":"token:annabel tcp:2001:db8::1 cli:joanna","reason":"anna","change":{"actor":"cli:anna"}}`, `{"actor":"cli:uid 7"}`,
		} {
			err = errors.Join(err, tx.AppendLog(r.Now(), fmt.Sprint(i), []byte(entry)))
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
	testkit.NoError(r.T, err)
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
	for host, want := range map[string]error{"alhpa": errkind.ErrNotFound, " ": errkind.ErrNotFound, "beta": errkind.ErrBadRequest} {
		if _, err := r.Log(t.Context(), admin.LogFilter{Host: host, Limit: 1}); !errors.Is(err, want) {
			t.Errorf("%q: got %v; want %v", host, err, want)
		}
	}
}

func TestLogFiltersReachTheOldestEntry(t *testing.T) {
	t.Parallel()
	r := newTraceRig(t)
	r.revoke(r.alpha)
	r.Update(func(tx store.Tx) (err error) {
		for i := range admin.MaxExamined + 1 {
			err = errors.Join(err, tx.AppendLog(r.Now(), fmt.Sprint(i%100), []byte("{}")))
		}
		return err
	})
	if got := r.loggedOps(admin.LogFilter{Text: "alpha", Actor: "ann", Host: "alpha"}); got != "revoke" {
		t.Errorf("got %q; want the revocation", got)
	}
}

// Log responses stay within their size limit however long the entries are, and paging still
// reaches every entry.
func TestLogOfLongReceipts(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	const lines = 120
	long := `{"v":1,"x":"` + strings.Repeat("x", 111_000) + `"}`
	r.Update(func(tx store.Tx) error {
		for i := range lines {
			if err := tx.AppendLog(r.Now(), []string{"hold", "release"}[i%2], []byte(long)); err != nil {
				return err
			}
		}
		return tx.AppendLog(r.Now(), "discard", []byte(`{"v":1,"x":"`+strings.Repeat("y", 3<<20)+`"}`))
	})
	l := &measuredLog{API: r.Local}
	for _, tt := range []struct {
		f     admin.LogFilter
		lines int
	}{
		{admin.LogFilter{Limit: admin.MaxLog}, lines + 1}, {admin.LogFilter{Limit: 7}, lines + 1}, {admin.LogFilter{Op: "hold", Limit: 1000}, lines / 2},
		{admin.LogFilter{Text: "XXX", Limit: 1000}, lines}, {admin.LogFilter{Op: "discard", Limit: 10}, 1}, {admin.LogFilter{Op: "none", Limit: 10}, 0},
	} {
		var ids []int64
		for more := true; more; {
			list, m, err := admin.LogPage(t.Context(), l, tt.f)
			if err != nil || m && len(list) == 0 {
				t.Fatalf("%+v: got %d lines, more %v, %v", tt.f, len(list), m, err)
			}
			for _, e := range list {
				ids = append(ids, e.ID)
				tt.f.Before = e.ID
			}
			more = m
		}
		if len(ids) != tt.lines || !slices.IsSortedFunc(ids, func(a, b int64) int { return int(b - a) }) {
			t.Errorf("%+v: got %d lines, newest first %v; want %d", tt.f, len(ids), ids, tt.lines)
		}
	}
	if bound := admin.MaxLogBytes + 3<<20 + 100; l.largest > bound {
		t.Errorf("got %d bytes of receipts in one response; want %d at most", l.largest, bound)
	}
}

// measuredLog records the size of the largest Log response.
type measuredLog struct {
	admin.API
	largest int
}

func (s *measuredLog) Log(ctx context.Context, f admin.LogFilter) ([]admin.LogEntry, error) {
	list, err := s.API.Log(ctx, f)
	size := 0
	for _, e := range list {
		size += len(e.Receipt)
	}
	s.largest = max(s.largest, size)
	return list, err
}
