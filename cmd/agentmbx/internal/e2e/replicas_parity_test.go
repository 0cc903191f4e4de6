package e2e

//test:file raceprogram

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/rogpeppe/go-internal/diff"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/api"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/backup/offsite/s3test"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/postgres/pgtest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// varyingFields depend on the time of the call or describe the replica that responds.
var varyingFields = []string{"age_ns", "self", "replica", "backup.dir", "listen", "last_seen", "next", "started_at", "progress", "until"}

//test:gate
func TestPostgresAdminResultsAgree(t *testing.T) {
	t.Parallel()
	hook := httptest.NewServer(&webhook{status: http.StatusOK})
	t.Cleanup(hook.Close)
	env := append(s3test.Start(t).Env(), "MBX_BACKUP_URL="+bucketURL, "MBX_BACKUP_AGE_IDENTITY="+newIdentity(t).String(), "MBX_BACKUP_SCHEDULE=@every 48h",
		fmt.Sprintf(`MBX_ALERTS={"channels":{"ops":{"type":"webhook","url":%q}}}`, hook.URL))
	d, leaderDir, followerDir := newDatabaseRelay(t, pgtest.URL(t)), t.TempDir(), t.TempDir()
	leader := d.serve(leaderDir, env...)
	d.run(leaderDir, "relay", "backup").want(t, 0, "off-site")
	time.Sleep(time.Second) // the names of backups have whole seconds
	follower, from, to := d.serve(followerDir, env...), newClient("from"), newClient("to")
	from.enrol(t, leader.url)
	to.enrol(t, follower.url)
	if _, err := from.push(leader.url, relayKey(t, leader.url), from.item(to)); err != nil {
		t.Fatal(err)
	}
	d.run(followerDir, "relay", "admin", "alerts", "test", "ops").want(t, 0, "accepted")
	name := filepath.Base(decode[backup.Manifest](t, d.run(followerDir, "relay", "admin", "backups", "run", "--json")).File)
	d.run(leaderDir, "relay", "verify", "latest").want(t, 0, name[:len("relay-20060102T150405Z")])
	d.run(leaderDir, "relay", "admin", "backups", "verify", name).want(t, 0, "a good backup")
	d.run(leaderDir, "relay", "admin", "backups", "download", name, t.TempDir()).want(t, 0, "SHA-256 checked")

	for _, dir := range []string{leaderDir, followerDir} { // replicas share their traffic at each heartbeat
		whenJobIsIdle(t, func() commandResult { return d.run(dir, "relay", "admin", "jobs", "run", "heartbeat") }).want(t, 0, " ok ")
	}

	a, b := api.At(leaderDir), api.At(followerDir)
	page := admin.Paging{Limit: 100}
	items, errItems := a.Items(t.Context(), admin.ItemFilter{Paging: page})
	alerts, err := a.Deliveries(t.Context(), admin.DeliveryFilter{Paging: page})
	runs, errRuns := a.Runs(t.Context(), admin.RunFilter{Job: admin.JobVerify, Limit: 1})
	if errItems != nil || errRuns != nil || err != nil {
		t.Fatal(errItems, errRuns, err)
	}
	item := items.Items[0].ItemRef
	args := map[string]any{"Run": runs[0].ID, "Item": item, "Resolve": "to",
		"Enrolment": to.Pub(), "SenderList": to.Pub(), "Shares": admin.ShareFilter{Paging: page, Target: to.Pub()}, "Trace": admin.TraceQuery{ID: item.ID},
		"Delivery": alerts.Items[0].ID, "Account": "acme", "RestoreState": "unknown"}
	for method := range reflect.TypeOf(a).Methods() {
		if _, isRead := reflect.TypeFor[admin.APIReader]().MethodByName(method.Name); !isRead {
			continue
		}
		var x, y string
		for range 75 { // a job may change the store between two calls
			if x, y = readComparable(t, a, method, args[method.Name]), readComparable(t, b, method, args[method.Name]); x == y {
				break
			}
			time.Sleep(200 * time.Millisecond)
		}
		if x != y {
			t.Errorf("%s differs:\n%s", method.Name, diff.Diff("leader", []byte(x), "follower", []byte(y)))
		}
	}

	// This machine has only the database's URL and the relay key.
	away := t.TempDir()
	for _, command := range []string{"backups", "backups prune --dry-run", "backup --plain --dry-run", "drill"} {
		d.run(away, strings.Fields("relay "+command)...).want(t, 0, "its --url")
	}
	d.run(away, "relay", "admin", "jobs", "run", "alerts").want(t, cmdutil.CodeRefused, "its --url")
	d.run(away, "relay", "admin", "backups", "verify", name).want(t, cmdutil.CodeNotFound, "its --url")
	summarise := func(dir string) string {
		s := decode[admin.Overview](t, d.run(dir, "relay", "admin", "overview", "--json")).Status
		if s.Offsite == nil || (s.Replica == "") != (dir == away) {
			t.Fatalf("got %+v; want the bucket, and the name of any replica that responded", s)
		}
		return fmt.Sprint(s.Enrolment, s.Problems, s.Totals, s.Offsite.Backups, s.Job(admin.JobBackup).Schedule, s.Job(admin.JobBackup).Last.Outcome)
	}
	if got, want := summarise(away), summarise(followerDir); got != want {
		t.Errorf("overview without a replica: got %s; want %s", got, want)
	}
	var stored int
	conn, err := pgx.Connect(t.Context(), d.url)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close(t.Context())
	if code, err := from.call(leader.url, "POST", "/v1/relay/challenge", map[string]any{"host": from.Name, "pubkey": from.Pub()}, new(any)); code != 200 {
		t.Fatal(code, err)
	}
	if err := conn.QueryRow(t.Context(), "SELECT count(*) FROM agentmbx_relay.entries WHERE key = $1", from.Pub().String()).Scan(&stored); err != nil || stored != 0 {
		t.Errorf("got %d stored challenges, %v; want none between replicas of this version", stored, err)
	}
}

// readComparable calls a read method, and returns the part of its result that replicas share.
func readComparable(t *testing.T, c *api.Client, method reflect.Method, arg any) string {
	t.Helper()
	in := []reflect.Value{reflect.ValueOf(c), reflect.ValueOf(t.Context())}
	if arg != nil {
		in = append(in, reflect.ValueOf(arg))
	} else if method.Type.NumIn() > len(in) {
		filter := reflect.New(method.Type.In(len(in))).Elem()
		if limit := filter.FieldByName("Limit"); limit.IsValid() {
			limit.SetInt(100)
		}
		in = append(in, filter)
	}
	out := method.Func.Call(in)
	if err, _ := out[1].Interface().(error); err != nil {
		if admin.Kind(err) != "NOT_FOUND" {
			t.Errorf("%s: %v", method.Name, err)
		}
		return err.Error()
	}
	result := out[0].Interface()
	if list, ok := result.([]backup.Entry); ok { // each replica has its own folder
		result = slices.DeleteFunc(list, func(e backup.Entry) bool { return !offsite.IsURL(e.Path) })
	}
	var tree any
	text, err := json.Marshal(result)
	if err != nil || json.Unmarshal(text, &tree) != nil {
		t.Fatalf("%s: got %s, %v", method.Name, text, err)
	}
	ignored := varyingFields
	if method.Name != "Run" { // lists include the report of a run only where it ran
		ignored = append(ignored, "result")
	}
	return flattenJSON("", tree, ignored)
}

// flattenJSON returns a line for each value, except those of the ignored fields.
func flattenJSON(path string, value any, ignored []string) (lines string) {
	switch v := value.(type) {
	case map[string]any:
		if v["name"] == admin.JobHeartbeat { // each replica runs its own
			return ""
		}
		for _, key := range slices.Sorted(maps.Keys(v)) {
			if !slices.Contains(ignored, key) {
				lines += flattenJSON(path+"."+key, v[key], ignored)
			}
		}
	case []any:
		for i, element := range v {
			lines += flattenJSON(fmt.Sprint(path, ".", i), element, ignored)
		}
	default:
		return fmt.Sprintln(path, v)
	}
	return lines
}

func TestPostgresBackupWithoutABucketNamesItsReplica(t *testing.T) {
	t.Parallel()
	d, dir, away := newDatabaseRelay(t, pgtest.URL(t)), t.TempDir(), t.TempDir()
	d.serve(dir, "RAILWAY_REPLICA_ID=far", "MBX_BACKUP_AGE_IDENTITY="+newIdentity(t).String())
	name := filepath.Base(decode[backup.Manifest](t, d.run(dir, "relay", "backup", "--json")).File)
	testkit.WaitUntil(t, "the backup is listed", func() bool { return strings.Contains(d.run(away, "relay", "backups").out, name) })
	d.run(away, "relay", "admin", "backups", "verify", name).want(t, cmdutil.CodeNotFound, "the replica far")
	d.run(away, "relay", "admin", "backups", "download", name, away).want(t, cmdutil.CodeNotFound, "the replica far")
	d.run(away, "relay", "admin", "backups", "download", "latest", away).want(t, cmdutil.CodeFailed, "the replica far")
	d.run(away, "relay", "verify", "latest").want(t, cmdutil.CodeNotFound, "the latest backup, taken at")
	d.run(away, "relay", "backup").want(t, cmdutil.CodeRefused, "requires encrypted backups")
	d.run(dir, "relay", "status").want(t, 0, "")
}

//test:crash
func TestPostgresCommandsWorkAfterTheLastReplicaCrashed(t *testing.T) {
	t.Parallel()
	d, away := newDatabaseRelay(t, pgtest.URL(t)), t.TempDir()
	d.serve(t.TempDir(), "RAILWAY_REPLICA_ID=dead").Kill()
	conn, err := pgx.Connect(t.Context(), d.url)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close(t.Context())
	if tag, err := conn.Exec(t.Context(), "UPDATE agentmbx_relay.entries SET expires = expires - 60000 WHERE kind = $1", store.EntryReplica); err != nil || tag.RowsAffected() != 1 {
		t.Fatal(tag, err)
	}
	d.run(away, "relay", "admin", "replicas").want(t, 0, "dead")
	d.run(away, "relay", "backup").want(t, 0, away)
	d.run(away, "relay", "backups").want(t, 0, ".db")
}

func TestPostgresCommandsNeedNoConnectionBesideAReplica(t *testing.T) {
	t.Parallel()
	d, dir := newDatabaseRelay(t, pgtest.URL(t)), t.TempDir()
	newClient("bad").enrol(t, d.serve(dir).url)
	conn, err := pgx.Connect(t.Context(), d.url)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close(t.Context())
	if _, err := conn.Exec(t.Context(), "ALTER DATABASE "+pgx.Identifier{conn.Config().Database}.Sanitize()+" CONNECTION LIMIT 0"); err != nil {
		t.Fatal(err)
	}
	revoke := strings.Fields("relay admin hosts revoke bad --reason test --yes")
	d.run(t.TempDir(), revoke...).want(t, 1, "53300")
	d.run(dir, revoke...).want(t, 0, "revoked")
}
