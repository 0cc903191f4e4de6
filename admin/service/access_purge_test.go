package service_test

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/admin/internal/admintest"
	"github.com/agentmbx/agentmbx/admin/service"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestPurgeNamesTheBackups(t *testing.T) {
	t.Parallel()
	r := newRig(t) // it keeps two daily backups
	r.enrolIn("acme", "a1")
	testkit.NoError(t, r.Started(t.Context()))
	backUp := func() {
		r.Clock.Advance(24 * time.Hour)
		r.RunJob(admin.JobBackup, nil)
	}
	wantBackups := func(want ...string) {
		t.Helper()
		var got []string
		for _, b := range r.change(r.PurgeAccount, "acme").Account.Remains.Backups {
			got = append(got, describe.BackupExpiry(b))
		}
		if !slices.Equal(got, want) {
			t.Errorf("got %q; want %q", got, want)
		}
	}
	backUp()
	backUp()
	wantBackups("until about 2026-10-06", "until about 2026-10-05")
	backUp()
	wantBackups("until about 2026-10-06")
	backUp()
	wantBackups()
}

func TestPurgeJobFinishesAPurge(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.enrolIn("acme", "a1")
	if _, err := r.Relay.StartPurge(t.Context(), "acme", relay.Action{Actor: "ann"}); err != nil {
		t.Fatal(err)
	}
	run := r.RunJob(admin.JobPurge, nil)
	if a, err := r.Account(t.Context(), "acme"); err != nil || a.State != admin.AccountPurged || run.Detail != "1 finished" {
		t.Errorf("got %+v, %v after %+v; want it purged", a, err, run)
	}
}

func TestStatusReportsAStuckPurge(t *testing.T) {
	t.Parallel()
	r := newRig(t, func(o *service.Options) { // without the key, the job fails
		o.Relay = relay.Detached(relay.Options{Store: o.Store.(store.Store), Limits: relay.DefaultLimits(), Now: o.Now})
	})
	wantReported := func(want bool) {
		t.Helper()
		s, err := r.Status(t.Context())
		if err != nil || strings.Contains(strings.Join(s.Problems, "\n"), "purge") != want {
			t.Errorf("got %q, %v; want a purge problem: %v", s.Problems, err, want)
		}
	}
	r.enrolIn("acme", "a1")
	if _, err := r.Relay.StartPurge(t.Context(), "acme", relay.Action{Actor: "ann"}); err != nil {
		t.Fatal(err)
	}
	wantReported(false)
	r.RunJob(admin.JobPurge, nil)
	wantReported(true)
	if _, err := r.Relay.ContinuePurge(t.Context(), "acme"); err != nil { // as the command does
		t.Fatal(err)
	}
	wantReported(false)
}

func TestPurgeNamesTheUpgradeCopies(t *testing.T) {
	t.Parallel()
	var path string
	r := newRig(t, func(o *service.Options) {
		path = filepath.Join(o.Backups.StoreDir, sqlite.UpgradeCopyPrefix+"schema6-0.db")
	})
	r.enrolIn("acme", "a1")
	testkit.NoError(t, errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, nil, 0o600), os.Chtimes(path, r.Now(), r.Now())))
	got := r.change(r.PurgeAccount, "acme").Account.Remains.Backups
	if len(got) != 1 || got[0].Path != path || describe.BackupExpiry(got[0]) != "until you delete it" {
		t.Errorf("got %+v; want %s, until it is deleted", got, path)
	}
}

func TestPurgeNamesTheWaitingMailInTheBucket(t *testing.T) {
	t.Parallel()
	r := newRig(t, admintest.StartBucket(t).Use)
	r.enrolIn("acme", "a1")
	remains := r.change(r.PurgeAccount, "acme").Account.Remains
	testkit.Contains(t, "what remains", strings.Join(describe.RemainsLines(remains), "\n"), "its waiting mail in the bucket")
}
