package e2e

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"filippo.io/age"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/api"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/offsite/s3test"
	"github.com/agentmbx/agentmbx/relay/client"
	"github.com/agentmbx/agentmbx/relay/evidence/postgres/postgrestest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// tokenAudience is the public URL of a relay that requires accounts. Nothing connects to it.
const tokenAudience = "http://127.0.0.1"

// modelRelay is the relay of a scenario, with its volume, database and bucket.
type modelRelay struct {
	*process // the relay that was started last
	client   *client.Client
	started  time.Time

	t          *testing.T
	dir        string
	key        wire.PrivateKey
	identity   *age.X25519Identity
	issuer     string
	keep       int            // backups
	bucket     *s3test.Server // nil if it has none
	compress   bool           // changes at each start, so that a scenario has both kinds of backup
	bucketDown bool
	database   *modelDatabase // nil if it never uses PostgreSQL
	onPostgres bool
	settings   startSettings
	overrides  []string // variables that only a start gets
}

// startSettings are the settings that differ between starts.
type startSettings struct {
	authority string // "" if it is not set
	bucket    bool
}

func newModelRelay(t *testing.T, withDatabase, withBucket bool) *modelRelay {
	d := &modelRelay{t: t, dir: filepath.Join(t.TempDir(), "volume"), key: newRelayKey(t), identity: newIdentity(t), keep: 100}
	if withDatabase {
		d.database = newModelDatabase(t)
	}
	if withBucket {
		d.bucket = s3test.Start(t)
	}
	return d
}

func newRelayKey(t *testing.T) wire.PrivateKey {
	key, err := wire.GenerateKey()
	if err != nil {
		t.Fatal(err)
	}
	return key
}

func (d *modelRelay) env() []string {
	env := []string{
		"GOMAXPROCS=1", // many short processes run at once
		"MBX_RELAY_DIR=" + d.dir, "MBX_RELAY_PORT=0", "MBX_RELAY_KEY=" + d.key.Seed(), "MBX_RELAY_PUBLIC_URL=" + tokenAudience,
		"MBX_BACKUP_SCHEDULE=off", "MBX_DRILL_SCHEDULE=off", fmt.Sprint("MBX_BACKUP_KEEP=", d.keep), "MBX_ADMIN_LISTEN=127.0.0.1:0",
		"MBX_BACKUP_AGE_RECIPIENT=" + d.identity.Recipient().String(), "MBX_BACKUP_AGE_IDENTITY=" + d.identity.String(),
		fmt.Sprint("MBX_BACKUP_COMPRESS=", d.compress), fmt.Sprint("MBX_RELAY_LIMIT_MAX_OWNER_ITEMS=", accountQuota),
	}
	if d.settings.bucket { // as on Railway
		env = append(env, "MBX_ADMIN_TRUST_PROXY=real-ip")
	}
	if d.settings.authority != "" {
		env = append(env, "MBX_RELAY_AUTHORITY="+d.settings.authority)
	}
	if d.settings.authority == accountAuthority {
		env = append(env, "MBX_RELAY_ISSUER="+d.issuer)
	}
	if d.settings.bucket {
		env = slices.Concat(env, d.bucket.Env(), []string{"MBX_BACKUP_URL=" + bucketURL, "MBX_RELAY_RESTORE_IF_EMPTY=true"})
	}
	if d.onPostgres {
		env = append(env, "MBX_RELAY_DATABASE_URL="+d.database.url)
	}
	return env
}

// serve starts the relay. It returns false if the relay exits instead of serving.
func (d *modelRelay) serve() bool {
	d.started, d.compress = time.Now().Truncate(time.Millisecond), !d.compress
	cmd := program(d.t, "relay", "serve")
	// A restore closes and reopens the listeners. Meanwhile, another socket could take a port that is not reserved.
	ports := []string{"MBX_RELAY_PORT=" + testkit.ReservePort(d.t).String(), "MBX_ADMIN_LISTEN=" + testkit.ReservePort(d.t).Addr()}
	cmd.Env = slices.Concat(cmd.Env, d.env(), ports, d.overrides)
	p := launch(d.t, cmd)
	d.process = p
	serving := false
	p.WaitUntil("the relay serves or exits", func() bool {
		if p.Exited() {
			return true
		}
		serving = p.isServing()
		return serving
	})
	if !serving {
		return false
	}
	var err error
	if d.client, err = client.New(p.url, client.Options{Timeout: time.Minute}); err != nil {
		d.t.Fatal(err)
	}
	d.t.Cleanup(d.client.Close)
	return true
}

// awaitIdle waits for the first upload of a start, and for the backup that follows a restore.
func (d *modelRelay) awaitIdle() {
	testkit.WaitUntil(d.t, "the relay has finished its uploads and backups", func() bool {
		status := d.status()
		job := status.Job(admin.JobBackup)
		postponed := time.Until(job.Next) > 10*time.Second // a refused backup stays wanted
		nothingDue := job.Wanted == "" || postponed
		bucketChecked := status.Offsite == nil || !status.Offsite.CheckedAt.Before(d.started)
		return nothingDue && job.Running == nil && bucketChecked
	})
}

func (d *modelRelay) setBucketDown(down bool) {
	if d.bucketDown = down; down {
		d.bucket.SetFault(reject)
	} else if d.bucket != nil {
		d.bucket.SetFault(nil)
	}
}

// online runs a relay command that needs only the admin socket. It runs in this process, which is much faster.
func (d *modelRelay) online(args ...string) commandResult {
	var out, errw bytes.Buffer
	code := runMain(slices.Concat([]string{"relay"}, args, []string{"--store-dir", d.dir}), strings.NewReader(""), &out, &errw)
	return commandResult{out.String(), errw.String(), code}
}

// offline runs a relay command with the relay's variables, and requires it to succeed.
func (d *modelRelay) offline(args ...string) commandResult {
	d.t.Helper()
	got := runProgram(d.t, d.env(), append([]string{"relay"}, args...)...)
	got.want(d.t, 0, "")
	return got
}

func (d *modelRelay) backUp(args ...string) backup.Manifest {
	d.awaitIdle()
	got := d.online(append([]string{"backup", "--json"}, args...)...)
	got.want(d.t, 0, "")
	return decode[backup.Manifest](d.t, got)
}

// status waits while the store is unavailable, as it is until a running replica has changed the
// epoch of a replaced database.
func (d *modelRelay) status() (status admin.Status) {
	var err error
	testkit.WaitUntil(d.t, "the store is available", func() bool {
		status, err = api.At(d.dir).Status(d.t.Context())
		return admin.Kind(err) != "UNAVAILABLE"
	})
	testkit.Succeeds(d.t, "status", err)
	return status
}

func (d *modelRelay) hasCondition(id string) bool {
	return slices.ContainsFunc(d.status().Conditions, func(c admin.Condition) bool { return c.ID == id })
}

// destroyStore removes the volume and empties the database.
func (d *modelRelay) destroyStore() {
	// A deleted folder's inode may be reused, which would make the new volume look like the old one.
	if err := os.Rename(d.dir, filepath.Join(d.t.TempDir(), "lost")); err != nil && !errors.Is(err, fs.ErrNotExist) {
		d.t.Fatal(err)
	}
	if d.database != nil {
		d.database.replaceWith("template1")
	}
}

// saveSnapshot copies the stopped relay's store, and returns the name of the copy.
func (d *modelRelay) saveSnapshot() string {
	if d.onPostgres {
		return d.database.copy()
	}
	dir := d.t.TempDir()
	d.copyStoreFiles(d.dir, dir)
	return dir
}

// loadSnapshot puts a copy in place of the store, without any command of the relay.
func (d *modelRelay) loadSnapshot(name string, onPostgres bool) {
	if onPostgres != d.onPostgres {
		d.destroyStore()
	}
	if d.onPostgres = onPostgres; onPostgres {
		d.database.replaceWith(name)
	} else {
		d.copyStoreFiles(name, d.dir)
	}
}

func (d *modelRelay) copyStoreFiles(from, to string) {
	for _, name := range []string{"relay.db", "relay.db-wal", "relay.db-shm"} {
		data, err := os.ReadFile(filepath.Join(from, name))
		if errors.Is(err, fs.ErrNotExist) {
			err = os.RemoveAll(filepath.Join(to, name))
		} else if err == nil {
			err = errors.Join(os.MkdirAll(to, 0o700), os.WriteFile(filepath.Join(to, name), data, 0o600))
		}
		if err != nil {
			d.t.Fatal(err)
		}
	}
}

// copyFolder copies a volume or a home that is not in use, and returns the path of the copy.
func copyFolder(t *testing.T, dir string) string {
	copied := filepath.Join(t.TempDir(), filepath.Base(dir))
	if out, err := exec.Command("cp", "-pR", dir, copied).CombinedOutput(); err != nil { // os.CopyFS loses the permissions
		t.Fatalf("copy %s: %v\n%s", dir, err, out)
	}
	return copied
}

// modelDatabase is a PostgreSQL database that can be copied and replaced under the same URL.
type modelDatabase struct {
	t         *testing.T
	server    *postgrestest.Server
	name, url string
	copies    []string
}

func newModelDatabase(t *testing.T) *modelDatabase {
	db := &modelDatabase{t: t, server: postgrestest.Shared(t)}
	var err error
	if db.name, db.url, err = db.server.OwnedDatabase(t.Context()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { // hundreds of databases would fill the disk
		for _, name := range append(db.copies, db.name) {
			db.exec("DROP DATABASE IF EXISTS %s WITH (FORCE)", name)
		}
	})
	return db
}

func (db *modelDatabase) exec(format string, args ...any) {
	db.server.Exec(db.t, db.server.AdminDSN("postgres"), fmt.Sprintf(format, args...))
}

func (db *modelDatabase) copy() string {
	name := fmt.Sprintf("%s_copy_%d", db.name, len(db.copies))
	db.exec("CREATE DATABASE %s TEMPLATE %s", name, db.name)
	db.copies = append(db.copies, name)
	return name
}

func (db *modelDatabase) replaceWith(template string) {
	db.exec("DROP DATABASE %s WITH (FORCE)", db.name)
	db.exec("CREATE DATABASE %s OWNER %[1]s TEMPLATE %s", db.name, template)
}
