package service_test

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"filippo.io/age"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/service"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// The verify job accepts a backup's name or path. A bad backup fails as UNHEALTHY, with a
// report of the checks.
func TestVerifyJob(t *testing.T) {
	t.Parallel()
	identity := testkit.AgeIdentity()
	sealed := false
	var folder *backup.Folder
	r := newRig(t, func(o *service.Options) { folder = o.Backups })
	r.enrol("Alpha", "beta")
	r.put("beta", "b0", "Alpha")
	take := func() string {
		t.Helper()
		if sealed {
			folder.Recipients = []age.Recipient{identity.Recipient()}
		}
		if run := r.RunJob(admin.JobBackup, nil); run.Outcome != "ok" {
			t.Fatalf("got %+v; want a backup", run)
		}
		list, err := r.Backups(t.Context())
		if err != nil || len(list) == 0 {
			t.Fatalf("got %v, %v; want a backup", list, err)
		}
		return list[0].Path
	}
	good := take()
	bad := filepath.Join(r.Dir, "bad.db")
	b, err := os.ReadFile(good)
	testkit.NoError(t, err)
	b[len(b)/2] ^= 1
	testkit.NoError(t, os.WriteFile(bad, b, 0o600))
	sealed = true
	encrypted := take()
	ids := filepath.Join(r.Dir, "identity.txt")
	testkit.NoError(t, os.WriteFile(ids, []byte(identity.String()+"\n"), 0o600))
	for _, tt := range []struct {
		name string
		args any
		code string // "" for success
		part string // a substring of the run's detail
	}{
		{"by name", admin.VerifyArgs{File: filepath.Base(good)}, "", "a good backup"},
		{"by path", admin.VerifyArgs{File: good}, "", "a good backup"},
		{"an encrypted one", admin.VerifyArgs{File: filepath.Base(encrypted), Identity: ids}, "", "a good backup"},
		{"an encrypted one without an identity", admin.VerifyArgs{File: encrypted}, "BAD_REQUEST", "identity"},
		{"a bad one", admin.VerifyArgs{File: bad}, "UNHEALTHY", "not a good backup"},
		{"none", admin.VerifyArgs{File: "relay-20260101T000000Z-000009.db"}, "NOT_FOUND", "relay-20260101T000000Z-000009.db"},
		{"nothing named", admin.VerifyArgs{}, "BAD_REQUEST", "absolute path"},
		{"the folder", admin.VerifyArgs{File: "."}, "BAD_REQUEST", "absolute path"},
		{"outside the folder", admin.VerifyArgs{File: "../bad.db"}, "BAD_REQUEST", "absolute path"},
		{"a relative identity path", admin.VerifyArgs{File: good, Identity: "identity.txt"}, "BAD_REQUEST", "absolute path"},
		{"unknown arguments", map[string]int{"n": 1}, "BAD_REQUEST", "unknown field"},
	} {
		run := r.RunJob(admin.JobVerify, tt.args)
		if (run.Outcome == "ok") != (tt.code == "") || run.Code != tt.code || !strings.Contains(run.Detail, tt.part) {
			t.Errorf("%s: got %+v; want kind %q and %q", tt.name, run, tt.code, tt.part)
		}
		var report backup.Report
		if examined := tt.code == "" || tt.code == "UNHEALTHY"; examined && (json.Unmarshal(run.Result, &report) != nil || len(report.Checks) < 2 || report.Good != (tt.code == "")) {
			t.Errorf("%s: got %s; want the report", tt.name, run.Result)
		}
	}
	if s, err := r.Status(t.Context()); err != nil || strings.Contains(strings.Join(s.Problems, " "), "verify") {
		t.Errorf("got %q, %v; want no problem from a requested verification", s.Problems, err)
	}
}

// A backup that fails verification is listed as bad, reported as a problem and skipped as
// the newest good backup, until it verifies again or is removed.
func TestFailedVerificationIsRemembered(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.enrol("Alpha", "beta")
	r.put("beta", "b0", "Alpha")
	newest := func() (e backup.Entry, alarms string, good *backup.Entry) {
		t.Helper()
		list, err := r.Backups(t.Context())
		s, err2 := r.Status(t.Context())
		if err != nil || err2 != nil || len(list) == 0 {
			t.Fatalf("got %v, %v, %v; want backups and a status", list, err, err2)
		}
		return list[0], strings.Join(s.Problems, "\n"), s.Backup
	}
	for range 2 {
		if run := r.RunJob(admin.JobBackup, nil); run.Outcome != "ok" {
			t.Fatalf("got %+v; want a backup", run)
		}
	}
	e, _, _ := newest()
	name := filepath.Base(e.Path)
	b, err := os.ReadFile(e.Path)
	testkit.NoError(t, err)
	rot := func(where int) {
		t.Helper()
		b[where] ^= 1
		testkit.NoError(t, os.WriteFile(e.Path, b, 0o600))
	}
	rot(len(b) / 2)
	if _, alarms, _ := newest(); strings.Contains(alarms, name) {
		t.Errorf("before verification: got %q", alarms)
	}
	if run := r.RunJob(admin.JobVerify, admin.VerifyArgs{File: name}); run.Code != "UNHEALTHY" {
		t.Fatalf("got %+v; want it found bad", run)
	}
	bad, alarms, good := newest()
	if bad.Verified || !strings.Contains(bad.Problem, "failed a check at 20") || !strings.Contains(alarms, name) || good == nil || good.Path == e.Path {
		t.Errorf("found bad: got %+v, alarms %q, the newest good one %+v", bad, alarms, good)
	}
	rot(len(b) / 2) // undo the damage
	if run := r.RunJob(admin.JobVerify, admin.VerifyArgs{File: e.Path}); run.Outcome != "ok" {
		t.Fatalf("got %+v; want it good", run)
	}
	if e, alarms, _ := newest(); !e.Verified || strings.Contains(alarms, name) {
		t.Errorf("verified well: got %+v, alarms %q", e, alarms)
	}
	rot(len(b) / 2)
	r.RunJob(admin.JobVerify, admin.VerifyArgs{File: name})
	for _, f := range []string{e.Path, e.Path + ".json"} {
		testkit.NoError(t, os.Remove(f))
	}
	if _, alarms, _ := newest(); strings.Contains(alarms, name) {
		t.Errorf("gone: got alarms %q", alarms)
	}
}
