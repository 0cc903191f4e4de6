package e2e

import (
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/offsite/s3test"
	"github.com/agentmbx/agentmbx/relay/evidence/postgres/postgrestest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func TestBackupOfAReadOnlyDatabase(t *testing.T) {
	t.Parallel()
	t.Run("without a bucket", func(t *testing.T) { testReadOnlyBackup(t, nil, 0) })
	t.Run("with a bucket", func(t *testing.T) {
		testReadOnlyBackup(t, append(s3test.Start(t).Env(), "MBX_BACKUP_URL="+bucketURL), 1)
	})
}

// testReadOnlyBackup takes a backup in each way. plainCode is the exit code without FILE.
func testReadOnlyBackup(t *testing.T, bucket []string, plainCode int) {
	t.Parallel()
	server, key := postgrestest.Shared(t), testkit.Must(wire.GenerateKey())
	name, dsn, err := server.OwnedDatabase(t.Context())
	testkit.NoError(t, err)
	d, dir, out := databaseRelay{t, dsn, key.Seed()}, t.TempDir(), t.TempDir()
	token, hash := newToken(t)
	identity := "MBX_BACKUP_AGE_IDENTITY=" + newIdentity(t).String()
	settings := append(bucket, identity, "MBX_BACKUP_SCHEDULE=off")
	var replicas []*process
	var backends []*url.URL
	for _, dir := range []string{dir, t.TempDir()} {
		p := d.serve(dir, append(settings, "MBX_ADMIN_LISTEN=127.0.0.1:0", "MBX_ADMIN_TOKEN_SHA256="+hash)...)
		replicas = append(replicas, p)
		backends = append(backends, testkit.Must(url.Parse(adminAddressLine.FindStringSubmatch(p.stdout.String())[1])))
	}
	var requests atomic.Int64
	balancer := httptest.NewServer(&httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) { r.SetURL(backends[requests.Add(1)%2]) }})
	defer balancer.Close()
	alpha, beta := newClient("alpha"), newClient("beta")
	alpha.enrol(t, replicas[0].url)
	beta.enrol(t, replicas[0].url)
	testkit.Must(alpha.push(replicas[0].url, key.Public(), alpha.item(beta)))
	server.Exec(t, server.AdminDSN("postgres"), "ALTER DATABASE "+name+" SET default_transaction_read_only = on")
	server.Exec(t, server.AdminDSN("postgres"), "SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity WHERE usename = '"+name+"'")

	local := slices.Concat(d.env("MBX_RELAY_DIR="+dir), settings)
	backUp := func(file string, env []string) {
		t.Helper()
		file = filepath.Join(out, file)
		got := runProgram(t, env, "relay", "backup", file, "--json")
		got.want(t, 0, "")
		testkit.Equal(t, "the upload", decode[backup.Manifest](t, got).Offsite, "")
		moved, env := t.TempDir(), []string{"MBX_RELAY_KEY=" + key.Seed(), identity}
		runProgram(t, env, "relay", "restore", file, "--store-dir", moved).want(t, 0, "")
		p := serve(t, moved, env...)
		wantPull(t, beta, p, 1)
		p.Stop()
	}
	backUp("running.db.age", local)
	backUp("remote.db.age", []string{"MBX_ADMIN_URL=" + balancer.URL, "MBX_ADMIN_TOKEN_FILE=" + token, identity})
	plain := runProgram(t, local, "relay", "backup")
	plain.want(t, plainCode, "read-only")
	if bucket != nil {
		testkit.Contains(t, "the advice", plain.errw, "agentmbx relay backup FILE")
	}
	for _, p := range replicas {
		p.Kill()
	}
	backUp("stopped.db.age", local)
}
