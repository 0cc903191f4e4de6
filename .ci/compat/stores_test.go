package compat

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/backup/offsite/s3test"
	"github.com/agentmbx/agentmbx/relay/evidence/postgres/postgrestest"
)

const bucketURL = "s3://" + s3test.Bucket + "/relay"

// newDatabase creates an empty database on the tests' PostgreSQL server.
func newDatabase(t *testing.T) (server *postgrestest.Server, dsn string) {
	server = postgrestest.Shared(t)
	_, dsn, err := server.OwnedDatabase(t.Context())
	check(t, err)
	return server, dsn
}

// usePostgres loads the fixture's dump into a new database, and selects it as the store.
func (f *fixture) usePostgres() {
	server, dsn := newDatabase(f.t)
	server.Exec(f.t, dsn, readFile(f.t, f.dir, "postgres.sql"))
	f.backend = "postgres"
	f.env = append(f.env, "MBX_RELAY_DIR=replica", "MBX_RELAY_KEY_FILE=replica.key", "MBX_RELAY_DATABASE_URL="+dsn)
}

// uploadBucket uploads the fixture's objects to a new bucket.
func (f *fixture) uploadBucket() *s3test.Server {
	bucket := s3test.Start(f.t)
	check(f.t, fs.WalkDir(os.DirFS(filepath.Join(f.dir, "bucket")), ".", func(key string, d fs.DirEntry, err error) error {
		if err == nil && !d.IsDir() {
			bucket.Put(key, []byte(readFile(f.t, f.dir, "bucket", key)))
		}
		return err
	}))
	return bucket
}

// useBucket uploads the fixture's objects, and selects that bucket for backups.
func (f *fixture) useBucket() *s3test.Server {
	bucket := f.uploadBucket()
	f.env = slices.Concat(f.env, bucket.Env(), []string{"MBX_BACKUP_URL=" + bucketURL, "MBX_BACKUP_AGE_IDENTITY_FILE=age-identity.txt"})
	return bucket
}

// loseVolume leaves only the relay's key and the bucket.
func (f *fixture) loseVolume() {
	f.env = append(f.env, "MBX_RELAY_KEY="+strings.TrimSpace(readFile(f.t, f.dir, "relay/relay.key")))
	check(f.t, os.RemoveAll(filepath.Join(f.dir, "relay")))
	check(f.t, os.Mkdir(filepath.Join(f.dir, "relay"), 0o700))
	f.turnSchedulesOff()
}

// backends maps each section of the 0.7.0 fixture's expected.json to a function that
// selects that store.
var backends = map[string]func(*fixture){"store": func(*fixture) {}, "postgres": (*fixture).usePostgres}

func TestStoredPolicies(t *testing.T) {
	t.Parallel()
	for section, use := range backends {
		open := func(t *testing.T) *fixture {
			t.Parallel()
			f := unpack(t, current, fixture070)
			use(f)
			return f
		}
		t.Run(section+"/stopped", func(t *testing.T) {
			f := open(t)
			f.expectObserved(section+".lists", f.observeLists())
		})
		t.Run(section+"/served", func(t *testing.T) {
			f := open(t)
			f.expectObserved(section, f.observeRelay())
		})
		// A pending host is listed for only a day, so its last request is moved to the present.
		t.Run(section+"/pending host", func(t *testing.T) {
			t.Parallel()
			f := unpack(t, current, fixture070)
			now := time.Now().UTC().Format("2006-01-02T15:04:05")
			renew := fmt.Sprintf(`state SET value = replace(replace(value, 'last_seen":"2026-12-26T17:44:13', 'last_seen":"%s'),
				'last_seen":"2026-12-26T17:44:08', 'last_seen":"%[1]s') WHERE name = 'pending-hosts';`, now)
			f.edit("relay/relay.db", "UPDATE "+renew)
			check(t, os.WriteFile(filepath.Join(f.dir, "postgres.sql"), []byte(readFile(t, f.dir, "postgres.sql")+"UPDATE agentmbx_relay."+renew), 0o600))
			use(f)
			relay := f.startRelay()
			want := map[string]any{"key": f.keys["waiting"].Pubkey, "name": "waiting", "address": "127.0.0.1"}
			got := listAt(f.json("relay admin enrolments pending"), "items")
			if len(got) != 1 || !matches(got[0], want) || !strings.HasPrefix(textAt(got[0], "since"), "2026-12-26T17:44:") {
				t.Errorf("pending hosts: got %v; want %v, first seen when the fixture was written", got, want)
			}
			f.run("relay admin enrolments approve waiting --yes")
			if got := f.enrol(relay, "waiting", ""); got != "200" {
				t.Errorf("enrolment after approval: got %s; want 200", got)
			}
		})
	}
}

// The host named "late" was revoked after the backup, so only the bucket's revocation
// record lists it.
func TestRestoreFromStoredBucket(t *testing.T) {
	t.Parallel()
	for name, restore := range map[string]func(*fixture){
		"at start": func(f *fixture) { f.env = append(f.env, "MBX_RELAY_RESTORE_IF_EMPTY=true") },
		"by hand":  func(f *fixture) { f.run("relay restore", bucketURL) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := unpack(t, current, fixture070)
			f.useBucket()
			f.loseVolume()
			restore(f)
			// The release closed the invite for two hosts. A recovery now keeps it as the store had it.
			for section, name := range map[string]string{"lists": "invites", "enrolments": "guest with the open invite"} {
				at(f.expected, "restored."+section).(map[string]any)[name] = at(f.expected, "store."+section+"."+name)
			}
			f.expectObserved("restored", f.observeRelay())
		})
	}
}

// An upgraded relay continues in the bucket that the release wrote to.
func TestUpgradeWithStoredBucket(t *testing.T) {
	t.Parallel()
	f := unpack(t, current, fixture070)
	bucket := f.useBucket()
	released := bucket.Keys()
	relay := f.startRelay()
	f.run("relay drill")
	f.run("relay admin enrolments revoke alpha --reason test --yes")
	f.run("relay backup")
	relay.stop()
	for _, key := range released {
		if string(bucket.Get(key)) != readFile(t, f.dir, "bucket", key) {
			t.Errorf("the object %s changed", key)
		}
	}

	f.loseVolume()
	f.run("relay restore", bucketURL)
	relay = f.startRelay()
	for _, host := range []string{"alpha", "stolen", "late"} {
		f.expect("store.enrolments.stolen", f.enrol(relay, host, ""))
	}
	f.expect("store.pulls.beta", f.pull(relay, "beta"))
}

// After an upgrade, a rollback and a second upgrade, a restore must pick the backup that
// the release took in between.
func TestRecoveryAfterARollbackAndASecondUpgrade(t *testing.T) {
	t.Parallel()
	f := unpack(t, current, fixture070)
	f.useBucket()
	file := f.upgradeCopy("relay/rollback/before-upgrade-*", "relay backup")
	f.binary = release.binary
	check(t, tool(f.dir, "sh", "-c", "rm relay/relay.db*"))
	f.run("relay restore", file)
	want := textAt(f.json("relay backup"), "sha256")
	f.binary = current.binary
	relay := f.startRelay()
	f.run("relay admin enrolments revoke alpha --reason test --yes")
	relay.stop()

	f.loseVolume()
	if got := textAt(f.json("relay restore", bucketURL), "sha256"); got != want || want == "" {
		t.Errorf("restored the backup with SHA-256 %q; want %q", got, want)
	}
	f.expect("store.enrolments.stolen", f.enrol(f.startRelay(), "alpha", ""))
}

func TestStoredHostsExchangeMail(t *testing.T) {
	t.Parallel()
	f := unpack(t, current, fixture070)
	f.expectObserved("homes", f.observeHomes())
	inbox, sync := f.observeDelivery()
	f.expectObserved("studio_after_delivery", inbox)
	homes := f.homes()
	exchange(t, homes[0], homes[1], sync)
	exchange(t, homes[1], homes[0], sync)
}
