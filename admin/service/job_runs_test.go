package service_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/admin/service"
	"github.com/agentmbx/agentmbx/admin/service/servicetest"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/drill"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// A backup is verified, logged, listed, counted in the status and eventually pruned. A
// drill of it is logged with its checks.
func TestBackupAndDrillJobs(t *testing.T) {
	r := newRig(t)
	for range 3 {
		r.Clock.Advance(time.Minute)
		if run := r.RunJob(admin.JobBackup, nil); run.Outcome != "ok" || !strings.Contains(run.Detail, "relay-") {
			t.Fatalf("got %+v; want a backup", run)
		}
	}
	list, err := r.Backups(t.Context())
	if err != nil || len(list) != 2 || list[0].Receipt.N != 3 || list[1].Receipt.N != 2 {
		t.Fatalf("got %+v, %v; want the last two", list, err)
	}
	var receipt backup.Manifest
	if l := r.logged("backup"); len(l) != 3 {
		t.Errorf("got %d receipts; want 3", len(l))
	} else if err := json.Unmarshal(l[0].Receipt, &receipt); err != nil || receipt.SHA256 != list[0].Receipt.SHA256 || !receipt.Verified {
		t.Errorf("got %s, %v; want the newest backup's receipt", l[0].Receipt, err)
	}
	if l := r.logged("backup-prune"); len(l) != 1 || !strings.Contains(string(l[0].Receipt), `"removed"`) {
		t.Errorf("got %v; want the prune after the third backup", l)
	}

	run := r.RunJob(admin.JobDrill, admin.DrillArgs{})
	var drilled drill.Receipt
	if err := json.Unmarshal(run.Result, &drilled); err != nil || run.Outcome != "ok" || !drilled.Passed || drilled.Source != drill.FromBackup {
		t.Fatalf("got %+v, %v; want a drill that passed", run, err)
	}
	if l := r.logged("drill"); len(l) != 1 || !strings.Contains(string(l[0].Receipt), `"rto_seconds"`) {
		t.Errorf("got %v; want the drill's receipt", l)
	}
	s, err := r.Status(t.Context())
	if err != nil || s.Job(admin.JobBackup).LastOK == nil || s.Job(admin.JobDrill).LastOK == nil {
		t.Errorf("got %+v, %v; want the last backup and drill", s.Jobs, err)
	}
	for _, p := range s.Problems {
		if strings.Contains(p, "backup") || strings.Contains(p, "drill") {
			t.Errorf("got problem %q; want none of backups and drills", p)
		}
	}
}

// A failed run has an error code, from which a command derives its exit code.
func TestJobsThatFail(t *testing.T) {
	r := newRig(t)
	there := filepath.Join(r.Dir, "there.db")
	testkit.NoError(t, os.WriteFile(there, []byte("mine"), 0o600))
	for _, tt := range []struct {
		name, job string
		args      any
		code      string
		part      string
	}{
		{"a backup over a file", admin.JobBackupFile, admin.BackupArgs{File: there}, "REFUSED", "exists"},
		{"a backup to a relative path", admin.JobBackupFile, admin.BackupArgs{File: "here.db"}, "BAD_REQUEST", "absolute"},
		{"unknown arguments", admin.JobBackup, map[string]int{"n": 1}, "BAD_REQUEST", "unknown field"},
		{"a drill without backups", admin.JobDrill, admin.DrillArgs{}, "NOT_FOUND", "no verified backup"},
		{"a drill of an invalid file", admin.JobDrillFile, admin.DrillArgs{File: there}, "UNHEALTHY", "failed"},
		{"a drill of a missing file", admin.JobDrillFile, admin.DrillArgs{File: there + "x"}, "", ""},
		{"an invalid identity", admin.JobDrill, admin.DrillArgs{Identity: there}, "", ""},
	} {
		t.Run(tt.name, func(t *testing.T) {
			run := r.RunJob(tt.job, tt.args)
			if run.Outcome != "failed" || tt.code != "" && run.Code != tt.code || !strings.Contains(run.Detail, tt.part) {
				t.Errorf("got %+v; want it to fail as %s with %q", run, tt.code, tt.part)
			}
		})
	}
	if b, err := os.ReadFile(there); string(b) != "mine" {
		t.Errorf("got %q, %v; want the file as it was", b, err)
	}
	r.wantConditions() // only the requests were wrong
}

func TestFailedBackupIsAProblem(t *testing.T) {
	r := newRig(t, func(o *service.Options) { o.Store = &failingSource{o.Store, errors.New("a gremlin in /var/lib")} })
	r.RunJob(admin.JobBackup, nil)
	testkit.Contains(t, "the problems", r.problems(), "the last backup failed: ")
	// /readyz is public, so it reports the failures without paths.
	if got := r.Problems(t.Context()); !slices.Equal(got, []string{"the last backup failed"}) {
		t.Errorf("for anyone: got %q; want the failure without its detail", got)
	}
}

// After a clock jump, the sweep is refused and listed as a problem until the operator confirms it.
func TestHeldSweep(t *testing.T) {
	r := newRig(t)
	at := r.Now()
	body := []byte("sealed")
	if err := r.Store.Update(t.Context(), func(tx store.Tx) error {
		for n := range 150 {
			if _, err := tx.Insert(store.Item{Target: wire.PublicKey{1}, Kind: store.KindReceipt, ID: fmt.Sprintf("item number %04d", n), Sender: wire.PublicKey{2},
				Hash: wire.Hash(body), AcceptedAt: at, ExpiresAt: at.Add(time.Hour), Wire: body}); err != nil {
				return err
			}
		}
		return nil
	}); err != nil {
		t.Fatal(err)
	}
	r.Clock.Advance(40 * 24 * time.Hour)
	testkit.NoError(t, r.Relay.SuspectClock(t.Context(), "a test"))
	run := r.RunJob(admin.JobSweep, nil)
	if run.Outcome != "failed" || run.Code != "REFUSED" || !strings.Contains(run.Detail, "150 of 150") {
		t.Errorf("got %+v; want the sweep held", run)
	}
	s, err := r.Status(t.Context())
	if err != nil || !strings.Contains(strings.Join(s.Problems, "\n"), "relay admin jobs run sweep --confirm") || s.Totals.Items != 150 {
		t.Errorf("got %+v, %v; want all items, and the hold among the problems", s.Status, err)
	}
	q := jobs.Request{Job: admin.JobSweep, By: "test", Confirm: true}
	if run, err = r.StartJob(t.Context(), q); err != nil {
		t.Fatal(err)
	}
	if run = r.AwaitRun(run); run.Outcome != "ok" || !strings.HasPrefix(run.Detail, "150 expired") {
		t.Errorf("got %+v; want it done", run)
	}
}

func TestRequestsAreChecked(t *testing.T) {
	r := newRig(t)
	for _, tt := range []struct {
		name string
		q    jobs.Request
		want error
	}{
		{"no requester", jobs.Request{Job: admin.JobSweep}, errkind.ErrBadRequest},
		{"the schedule asks", jobs.Request{Job: admin.JobSweep, By: jobs.BySchedule}, errkind.ErrBadRequest},
		{"no such job", jobs.Request{Job: "tidy", By: "me"}, jobs.ErrNoJob},
	} {
		if _, err := r.StartJob(t.Context(), tt.q); !errors.Is(err, tt.want) {
			t.Errorf("%s: got %v; want %v", tt.name, err, tt.want)
		}
	}
	if _, err := r.Runs(t.Context(), admin.RunFilter{}); !errors.Is(err, errkind.ErrBadRequest) {
		t.Errorf("no limit: got %v; want a bad request", err)
	}
	if _, err := r.PruneBackups(t.Context(), false, admin.Action{}); !errors.Is(err, errkind.ErrBadRequest) {
		t.Errorf("a prune without an actor: got %v; want a bad request", err)
	}
}

// JobNames lists exactly the jobs that a relay can have.
func TestJobNames(t *testing.T) {
	t.Parallel()
	for _, hosted := range []bool{false, true} {
		r := newRig(t, withIdleDispatcher, func(o *service.Options) {
			servicetest.ProcessOf(o).Has.Projector = fakeProjector{}
			if hosted {
				servicetest.ProcessOf(o).Has.Issuer = new(fakeIssuer)
			}
		})
		s, err := r.Status(t.Context())
		testkit.NoError(t, err)
		var got []string
		for _, j := range s.Jobs {
			got = append(got, j.Name)
		}
		want := admin.JobNames(hosted)
		slices.Sort(got)
		slices.Sort(want)
		if !slices.Equal(got, want) {
			t.Errorf("hosted %v: got %q; want %q", hosted, got, want)
		}
	}
}

// The relay log names the requester of a run, in both the request's entry and the backup's.
func TestRequestedRunsAreLogged(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	run, err := r.StartJob(t.Context(), jobs.Request{Job: admin.JobBackup, By: "cli:ann"})
	testkit.NoError(t, err)
	lines, err := r.Log(t.Context(), admin.LogFilter{Op: "run-job", Limit: 5})
	if err != nil || len(lines) != 1 {
		t.Fatalf("got %+v, %v; want one line", lines, err)
	}
	want := fmt.Sprintf(`"actor":"cli:ann","job":"backup","run":%d}`, run.ID)
	if got := string(lines[0].Receipt); !strings.Contains(got, `"type":"relay-run-job"`) || !strings.Contains(got, want) {
		t.Errorf("got %s; want %s", got, want)
	}
	if run = r.AwaitRun(run); run.Outcome != "ok" {
		t.Fatalf("got %+v; want a backup", run)
	}
	lines, err = r.Log(t.Context(), admin.LogFilter{Op: "backup", Limit: 5})
	if err != nil || len(lines) != 1 || !strings.Contains(string(lines[0].Receipt), `"asked_by":"cli:ann"`) {
		t.Errorf("got %+v, %v; want who asked", lines, err)
	}
}
