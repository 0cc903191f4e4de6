package compat

import (
	"context"
	"encoding/json"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/restore"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
)

// newUpgraded unpacks the 0.11.0 fixture, and selects the relay in one of its folders.
func newUpgraded(t *testing.T, folder string) *deployment {
	d := &deployment{fixture: unpack(t, current, fixture0110)}
	d.env = append(d.env, "MBX_RELAY_DIR="+folder)
	d.turnSchedulesOff()
	d.startProxy()
	return d
}

// wantWhole requires that the working tree's value has everything in the JSON that it was read from.
func wantWhole(t *testing.T, name string, value, written any) {
	t.Helper()
	encoded, err := json.Marshal(value)
	check(t, err)
	for _, difference := range differences(name, decode(t, string(encoded)), written) {
		t.Error(difference)
	}
}

func TestStoredManifests(t *testing.T) {
	t.Parallel()
	d := newUpgraded(t, "relay")
	files, err := filepath.Glob(filepath.Join(d.dir, "relay/*/*.db.json"))
	if err != nil || len(files) != 10 {
		t.Fatalf("got the manifests %q and %v; want those of 8 backups and 2 replaced stores", files, err)
	}
	for _, file := range files {
		manifest, err := backup.ReadManifest(strings.TrimSuffix(file, ".json"))
		check(t, err)
		wantWhole(t, filepath.Base(file), manifest, decode(t, readFile(t, file)))
	}
	d.expectObserved("replaced", d.json("relay backups --replaced"))
}

// The command has neither keep_daily nor the schedule, so it takes the days from the store.
func TestStoredDailyHistory(t *testing.T) {
	t.Parallel()
	d := newUpgraded(t, "relay")
	d.expectObserved("prune", at(d.with("MBX_BACKUP_KEEP=1").json("relay backups prune"), "decisions"))
}

func TestStoredRestoreLog(t *testing.T) {
	t.Parallel()
	d := newUpgraded(t, "relay")
	for _, op := range []string{"restore", "backup-download", "backup-prune"} {
		d.expectObserved("log."+op, d.json("relay log --op", op))
	}
	d.wantWholeRestore()
}

// wantWholeRestore requires that the working tree decodes all of the last restore in the log.
func (d *deployment) wantWholeRestore() {
	t, written := d.t, at(d.json("relay log --op restore"), "0.receipt")
	encoded, err := json.Marshal(written)
	check(t, err)
	var receipt restore.Receipt
	check(t, json.Unmarshal(encoded, &receipt))
	wantWhole(t, "the last restore", receipt, written)
}

// The sender stays away, so the mail can only come from the store.
func TestStoredKeptMail(t *testing.T) {
	t.Parallel()
	for name, prepare := range map[string]func(*deployment){
		"store":      func(*deployment) {},
		"backup":     func(d *deployment) { d.run("relay restore latest") },
		"PostgreSQL": func(d *deployment) { d.usePostgres() },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := newUpgraded(t, "relay")
			prepare(d)
			d.start()
			d.expectObserved("items", at(d.json("relay admin items list"), "items"))
			awaitMail(d.host("studio"), "backed up", "kept")
			awaitMail(d.host("late"), "kept for late")
		})
	}
}

// A replica learns from hosts_stamp that another has revoked a host.
func TestStoredReplica(t *testing.T) {
	t.Parallel()
	d := newUpgraded(t, "relay")
	d.usePostgres()
	d.expectObserved("replicas", d.json("relay admin replicas"))
	d.start()
	studio := d.host("studio")
	awaitMail(studio, "backed up", "kept")
	other := d.with("MBX_RELAY_DIR=other")
	other.startRelay()
	other.run("relay admin hosts revoke studio --reason test --yes")
	eventually(t, func() error {
		if _, got := studio.try("daemon --once --no-lan"); !strings.Contains(textAt(got, "relay.detail"), "revoked") {
			return fmt.Errorf("the revoked host's daemon: got %v; want a refusal", got)
		}
		return nil
	})
}

// A request without a stored end would wait for the whole hour.
func TestStoredPostponedBackup(t *testing.T) {
	t.Parallel()
	d := newUpgraded(t, "postponed")
	store, err := sqlite.Open(t.Context(), sqlite.Options{Dir: filepath.Join(d.dir, "postponed")})
	check(t, err)
	job := jobs.Job{Name: "backup", Do: func(context.Context, *jobs.Task) (string, error) { return "", nil }}
	storedEnd := time.Date(2027, 1, 4, 19, 16, 31, 691e6, time.UTC)
	now := func() time.Time { return storedEnd.Add(-time.Minute) }
	runner, err := jobs.New(jobs.Options{Store: store, Jobs: []jobs.Job{job}, Now: now})
	check(t, err)
	left, err := runner.Postpone(t.Context(), time.Hour, job.Name)
	check(t, err)
	check(t, store.Close())
	if left != time.Minute {
		t.Errorf("a minute before the stored end: got a delay of %s; want 1m", left)
	}
}

func TestStoredBackupToken(t *testing.T) {
	t.Parallel()
	d := newUpgraded(t, "private")
	d.env = append(d.env, "MBX_ADMIN_LISTEN=127.0.0.1:0")
	url := d.start().adminURL()
	d.expectObserved("tokens", at(d.json("relay admin tokens list"), "items"))
	d.wantCronExitCodes(url)
}

func TestStoredEndOfBackups(t *testing.T) {
	t.Parallel()
	d := newUpgraded(t, "private")
	wantNotice := func(want bool) {
		t.Helper()
		defer d.start().stop()
		if got := d.hasCondition("backups-stopped"); got != want {
			t.Errorf("the condition backups-stopped: got %t; want %t", got, want)
		}
	}
	wantNotice(false)
	d.edit("private/relay.db", "DELETE FROM state WHERE name = 'backups-stopped'")
	wantNotice(true)
}

func TestStoredForgottenLeaver(t *testing.T) {
	t.Parallel()
	d := newUpgraded(t, "private")
	d.env = append(d.env, "MBX_RELAY_AUTHORITY=approval")
	d.start()
	for _, name := range []string{"forgotten", "leaver"} {
		d.host(name).run("relay set http://relay.invalid")
		d.host(name).try("daemon --once --no-lan")
	}
	for list, want := range map[string]string{"list": "leaver", "pending": "forgotten"} {
		if got := listAt(d.json("relay admin hosts "+list), "items"); len(got) != 1 || at(got[0], "name") != want {
			t.Errorf("hosts %s: got %v; want only %s", list, got, want)
		}
	}
}
