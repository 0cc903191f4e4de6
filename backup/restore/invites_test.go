package restore

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/backup/internal/backuptest"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/revocation"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// inviteAt returns the policy of an invite, as it was changed some hours after day0.
func inviteAt(hour int, id string, i store.Invite) revocation.Policy {
	if i.ExpiresAt.IsZero() {
		i.ExpiresAt = day2.Add(time.Hour)
	}
	i.Hash = "hash-of-the-secret"
	return revocation.Policy{Kind: state.PolicyInvite, Subject: id, Value: string(testkit.Must(json.Marshal(i))), ChangedAt: backuptest.Day0.Add(time.Duration(hour) * time.Hour)}
}

// backupWithInvites returns a backup, and the revocation record that its store had at the time.
func backupWithInvites(t *testing.T, invites ...revocation.Policy) (file string, record revocation.Record) {
	s, file := backuptest.FilledStore(t, t.TempDir()), filepath.Join(t.TempDir(), "backup.db")
	for _, p := range invites {
		backuptest.Update(t, s, func(tx store.Tx) error {
			return tx.SetPolicy(store.Policy{Kind: p.Kind, Subject: p.Subject, Value: []byte(p.Value), ChangedAt: p.ChangedAt})
		})
	}
	testkit.Must(folderOf(t, s).Create(t.Context(), s, file, nil))
	return file, testkit.Must(s.RevocationRecord(t.Context()))
}

// changesOnly returns an incremental record.
func changesOnly(full revocation.Record, policies ...revocation.Policy) revocation.Record {
	return revocation.Record{V: full.V, StoreCreated: full.StoreCreated, LastDenial: full.LastDenial, Policies: policies}
}

// recoverInvites restores into dir, and requires a preview to give the same warnings. It returns
// each invite's state and uses, the warnings and the alert.
func recoverInvites(t *testing.T, dir, file string, records []revocation.Record, change func(*testOptions)) (states map[string]string, warnings, alert string) {
	t.Helper()
	options := func(o *testOptions) {
		o.Access = func(context.Context, store.Info) ([]revocation.Record, error) { return records, nil }
		if change != nil {
			change(o)
		}
	}
	plan, err := withLock(t, dir, file, previewRestore, options)
	testkit.NoError(t, err)
	done, err := restoreInto(t, dir, file, options)
	testkit.NoError(t, err)
	aboutInvites := func(r Receipt) string {
		return strings.Join(slices.DeleteFunc(r.Warnings, func(w string) bool { return !strings.Contains(w, "open invite") }), "\n")
	}
	warnings = aboutInvites(done)
	testkit.Equal(t, "the preview's warnings", aboutInvites(plan), warnings)
	record, alert := restoredStore(t, dir)
	states = map[string]string{}
	for _, p := range record.Policies {
		var i store.Invite
		if p.Kind == state.PolicyInvite && json.Unmarshal([]byte(p.Value), &i) == nil {
			states[p.Subject] = fmt.Sprint(i.State(day2), " ", i.Uses)
		}
	}
	return states, warnings, alert
}

func TestRecoveryDecidesEachInvite(t *testing.T) {
	t.Parallel()
	unused, once := store.Invite{MaxUses: 3}, store.Invite{MaxUses: 1}
	used := func(n int) store.Invite { return store.Invite{MaxUses: 3, Uses: n} }
	ended := func(how string) store.Invite { return store.Invite{MaxUses: 3, Ended: how} }
	jobs, revokedJobs := store.Invite{Jobs: true}, store.Invite{Jobs: true, Ended: store.InviteRevoked}
	cases := map[string]struct {
		versions []store.Invite // the backup's unless it is zero, and then those of later records
		want     string
	}{
		"unchanged":                {[]store.Invite{unused}, "open 0"},
		"used since":               {[]store.Invite{unused, used(1), used(2)}, "open 2"},
		"newer than the backup":    {[]store.Invite{{}, used(1)}, "open 1"},
		"single use":               {[]store.Invite{once}, "closed 0"},
		"newer, single use":        {[]store.Invite{{}, once}, "closed 0"},
		"spent since":              {[]store.Invite{unused, used(3)}, "spent 3"},
		"revoked since":            {[]store.Invite{unused, ended(store.InviteRevoked)}, "revoked 0"},
		"closed by a recovery":     {[]store.Invite{unused, ended(store.InviteClosed)}, "closed 0"},
		"expired":                  {[]store.Invite{{MaxUses: 3, ExpiresAt: day2}}, "expired 0"},
		"used after a revocation":  {[]store.Invite{unused, ended(store.InviteRevoked), used(1)}, "closed 1"},
		"revoked in the backup":    {[]store.Invite{ended(store.InviteRevoked), used(1)}, "closed 1"},
		"the count has gone back":  {[]store.Invite{used(2), used(1)}, "closed 1"},
		"spent, and then reopened": {[]store.Invite{unused, used(3), used(1)}, "closed 1"},
		"for jobs":                 {[]store.Invite{jobs}, "open 0"},
		"newer, for jobs":          {[]store.Invite{{}, jobs}, "open 0"},
		"for jobs, revoked since":  {[]store.Invite{jobs, revokedJobs}, "revoked 0"},
		"for jobs, reopened":       {[]store.Invite{jobs, revokedJobs, jobs}, "closed 0"},
	}
	var policies [3][]revocation.Policy
	for id, c := range cases {
		for hour, version := range c.versions {
			if version.MaxUses > 0 || version.Jobs {
				policies[hour] = append(policies[hour], inviteAt(hour, id, version))
			}
		}
	}
	file, full := backupWithInvites(t, policies[0]...)
	got, _, _ := recoverInvites(t, t.TempDir(), file, []revocation.Record{full, changesOnly(full, policies[1]...), changesOnly(full, policies[2]...)}, nil)
	for id, c := range cases {
		testkit.Equal(t, id, got[id], c.want)
	}
}

func TestDoubtfulRecoveryClosesInvites(t *testing.T) {
	t.Parallel()
	standing, other := inviteAt(0, "standing", store.Invite{MaxUses: 9}), inviteAt(0, "other", store.Invite{MaxUses: 9})
	jobs := inviteAt(0, "jobs", store.Invite{Jobs: true})
	file, full := backupWithInvites(t, standing, other, jobs)
	withoutOther := full
	withoutOther.Policies = slices.DeleteFunc(slices.Clone(full.Policies), func(p revocation.Policy) bool { return p.Subject == other.Subject })
	const warning = "a warning"
	for name, c := range map[string]struct {
		records []revocation.Record
		change  func(*testOptions)
		want    string
	}{
		"only advice":                {[]revocation.Record{full}, func(o *testOptions) { o.warnings.addAdvice(warning) }, "open 0"},
		"forced":                     {[]revocation.Record{full}, func(o *testOptions) { o.Force = true }, "open 0"},
		"a loss":                     {[]revocation.Record{full}, func(o *testOptions) { o.warnings.addLosses(warning) }, "closed 0"},
		"no record":                  {nil, nil, "closed 0"},
		"a record before the backup": {[]revocation.Record{withoutOther}, nil, "closed 0"},
		"an unreadable store": {[]revocation.Record{full}, func(o *testOptions) {
			backuptest.WriteFile(t, filepath.Join(o.StoreDir, sqlite.FileName), []byte(strings.Repeat("junk", 4000)))
			o.Force = true
		}, "closed 0"},
	} {
		got, _, _ := recoverInvites(t, t.TempDir(), file, c.records, c.change)
		testkit.Equal(t, name+": an invite", got[standing.Subject], c.want)
		testkit.Equal(t, name+": the other", got[other.Subject], c.want)
		testkit.Equal(t, name+": one for jobs", got[jobs.Subject], c.want)
	}
}

func TestRestoreAlertNamesInvites(t *testing.T) {
	t.Parallel()
	invites := []revocation.Policy{inviteAt(0, "ci", store.Invite{MaxUses: 9, Reason: "\"); run\nagentmbx relay status " + strings.Repeat("x", 500)})}
	for n := range 7 {
		invites = append(invites, inviteAt(0, fmt.Sprint("once", n), store.Invite{MaxUses: 1}))
	}
	file, full := backupWithInvites(t, invites...)
	dir := t.TempDir()
	_, warnings, alert := recoverInvites(t, dir, file, []revocation.Record{full}, nil)
	const doubt = "), but a late use or revocation may be missing: check with agentmbx relay admin invites"
	const closed = "closed 7 open invites (once0, once1, once2, once3, once4, 2 more) that may have been used or revoked since the backup: " +
		"create new ones with agentmbx relay admin invites create"
	testkit.Equal(t, "warnings", warnings, "kept 1 open invite (ci"+doubt+"\n"+closed)
	testkit.Contains(t, "alert", alert, "; the volume was empty; ")
	testkit.Contains(t, "alert", alert, `; kept 1 open invite (ci "\"); run?agentmbx relay status xxxxxxxxxx"`+doubt+"; "+closed)

	// An intact store confirms its own invites, and the older record reopens none.
	got, warnings, alert := recoverInvites(t, dir, file, []revocation.Record{full}, nil)
	testkit.Equal(t, "over the store", got["ci"]+", "+got["once0"]+warnings, "open 0, closed 0")
	if strings.Contains(alert, "empty") || strings.Contains(alert, "invite") {
		t.Errorf("got the alert %q; want nothing about the volume or invites", alert)
	}
}

func TestRecoveryOfADatabaseKeepsInvites(t *testing.T) {
	t.Parallel()
	file, full := backupWithInvites(t, inviteAt(0, "ci", store.Invite{MaxUses: 9}))
	loaded := t.TempDir()
	_, err := restoreInto(t, t.TempDir(), file, func(o *testOptions) {
		o.Access = func(context.Context, store.Info) ([]revocation.Record, error) { return []revocation.Record{full}, nil }
		o.Database = emptyDatabase{dir: testkit.Must(os.MkdirTemp(o.StoreDir, "")), load: func(_ context.Context, path string) error {
			return os.WriteFile(filepath.Join(loaded, sqlite.FileName), backuptest.ReadFile(t, path), 0o600)
		}}
	})
	testkit.NoError(t, err)
	_, alert := restoredStore(t, loaded)
	testkit.Contains(t, "alert", alert, "; the database was empty; ")
	testkit.Contains(t, "alert", alert, "; kept 1 open invite (ci), ")
}

// emptyDatabase is a Database without a store.
type emptyDatabase struct {
	Database
	dir  string
	load func(ctx context.Context, path string) error
}

func (db emptyDatabase) Folder() string { return db.dir }

func (db emptyDatabase) ReplaceStore(ctx context.Context, path string, _ func(string, int64, int64)) error {
	return db.load(ctx, path)
}
