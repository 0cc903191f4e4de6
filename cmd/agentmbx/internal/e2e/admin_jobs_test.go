package e2e

//test:file raceprogram

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// awaitSweep waits until a sweep that began after since has finished. A relay sweeps
// once when it starts.
func awaitSweep(t *testing.T, dir string, since time.Time) {
	t.Helper()
	testkit.WaitUntil(t, "the first sweep", func() bool {
		_, out, errw := runOnStore(t, dir, "relay", "admin", "jobs", "--json")
		var states []jobs.State
		if err := json.Unmarshal([]byte(out), &states); err != nil {
			t.Fatalf("list jobs: %v: %s", err, errw)
		}
		return slices.ContainsFunc(states, func(s jobs.State) bool {
			return s.Name == admin.JobSweep && s.Running == nil && s.LastOK != nil && s.LastOK.StartedAt.After(since)
		})
	})
}

// Job commands use the admin socket while the relay runs, and take the store's lock otherwise.
func TestAdminJobs(t *testing.T) {
	dir := t.TempDir()
	p := serve(t, dir)
	list := func(running bool) map[string]jobs.State {
		t.Helper()
		code, out, errw := runOnStore(t, dir, "relay", "admin", "jobs", "--json")
		var states []jobs.State
		if err := json.Unmarshal([]byte(out), &states); err != nil || code != 0 {
			t.Fatalf("jobs: got code %d, %v, %q, %q; want 0 and JSON", code, err, out, errw)
		}
		named := map[string]jobs.State{}
		for _, s := range states {
			named[s.Name] = s
			if running && s.Schedule != "" && s.Schedule != jobs.AsNeeded && s.Next.IsZero() && s.Running == nil {
				t.Errorf("%s: got no next time; want one of %q", s.Name, s.Schedule)
			}
		}
		for _, name := range []string{admin.JobHeartbeat, admin.JobSweep, admin.JobBackup, admin.JobDrill, admin.JobCheckpoint, admin.JobDisk} {
			if _, ok := named[name]; !ok {
				t.Errorf("jobs: got %v; want %s among them", named, name)
			}
		}
		return named
	}
	awaitSweep(t, dir, time.Time{}) // jobs have no next time before the scheduler's first poll
	list(true)
	code, out, errw := runOnStore(t, dir, "relay", "admin", "jobs", "run", "sweep", "--confirm")
	if code != 0 || !strings.HasPrefix(out, "sweep: run ") || errw != "" {
		t.Errorf("run sweep: got code %d, %q, %q; want 0 and how it went", code, out, errw)
	}
	code, out, errw = runOnStore(t, dir, "relay", "admin", "jobs", "run", "backup", "--json")
	var run jobs.Run
	if err := json.Unmarshal([]byte(out), &run); err != nil || code != 0 || run.Outcome != "ok" || !strings.HasPrefix(run.AskedBy, "cli:") || len(run.Result) == 0 {
		t.Errorf("run backup: got code %d, %v, %+v, %q; want an ok run with its receipt", code, err, run, errw)
	}
	if last := list(true)[admin.JobBackup].LastOK; last == nil || last.ID != run.ID {
		t.Errorf("the last backup that went well: got %+v; want run %d", last, run.ID)
	}
	code, out, _ = runOnStore(t, dir, "relay", "admin", "jobs")
	for _, want := range []string{"JOB", backupSchedule, "every 30s", "backup", " ok "} {
		if code != 0 || !strings.Contains(out, want) {
			t.Errorf("jobs: got code %d, %q; want %q in it", code, out, want)
		}
	}
	code, _, errw = runOnStore(t, dir, "relay", "admin", "jobs", "run", "no-such")
	if code != 4 || !strings.Contains(errw, "no such job") || strings.Count(errw, "\n") != 1 {
		t.Errorf("an unknown job: got code %d, %q; want 4 and one line", code, errw)
	}
	p.Kill()

	list(false)
	code, out, errw = runOnStore(t, dir, "relay", "admin", "jobs", "run", "checkpoint")
	if code != 0 || !strings.HasPrefix(out, "checkpoint: run ") {
		t.Errorf("run checkpoint without a relay: got code %d, %q, %q; want 0", code, out, errw)
	}
	for _, job := range []string{"sweep", "heartbeat"} { // these need a running relay
		code, _, errw = runOnStore(t, dir, "relay", "admin", "jobs", "run", job)
		if code != 3 || !strings.Contains(errw, "agentmbx relay serve") || strings.Count(errw, "\n") != 1 {
			t.Errorf("run %s without a relay: got code %d, %q; want 3 and one line that says what to do", job, code, errw)
		}
	}
	if _, out, _ = runOnStore(t, dir, "relay", "admin", "jobs"); !strings.Contains(out, "relay not running") {
		t.Errorf("jobs without a relay: got %q; want it to say that none runs by itself", out)
	}
}
