package e2e

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/backup/offsite/s3test"
	"github.com/agentmbx/agentmbx/relay/evidence/postgres/postgrestest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// mountSecret returns a secret file, and a function that replaces it as Kubernetes does.
func mountSecret(t *testing.T, text string) (path string, replace func(string)) {
	data := filepath.Join(t.TempDir(), "..data")
	replace = func(text string) {
		dir := t.TempDir()
		if err := errors.Join(os.WriteFile(dir+"/secret", []byte(text), 0o600), os.Symlink(dir, data+"_tmp"), os.Rename(data+"_tmp", data)); err != nil {
			t.Fatal(err)
		}
	}
	replace(text)
	return data + "/secret", replace
}

func (r *bucketRelay) wantReloadWithoutRestart() {
	r.t.Helper()
	got := r.run("config", "reload", "--json")
	if restart := decode[struct {
		Names []string `json:"need_restart"`
	}](r.t, got); got.code != 0 || len(restart.Names) > 0 {
		r.t.Errorf("reload: got %+v; want no restart", got)
	}
}

func TestRotatedBucketCredentials(t *testing.T) {
	id, replaceID := mountSecret(t, "expired")
	secret, replaceSecret := mountSecret(t, "expired")
	r := newBucketRelay(t, "MBX_RELAY_RESTORE_IF_EMPTY=false", "MBX_RELAY_INIT=true",
		"AWS_ACCESS_KEY_ID=", "AWS_ACCESS_KEY_ID_FILE="+id, "AWS_SECRET_ACCESS_KEY=", "AWS_SECRET_ACCESS_KEY_FILE="+secret)
	r.serveHosts()
	r.revoke("alpha")
	replaceSecret(s3test.SecretAccessKey)
	r.awaitProblem("InvalidAccessKeyId")
	replaceID(s3test.AccessKeyID)
	r.awaitRecord()
	r.run("backup").want(t, 0, "")
	r.wantReloadWithoutRestart()
}

func TestRotatedDatabasePassword(t *testing.T) {
	r, server := newBucketRelay(t), postgrestest.Shared(t)
	name, url, err := server.OwnedDatabase(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	path, replace := mountSecret(t, url)
	r.env = append(r.env, "MBX_RELAY_DATABASE_URL_FILE="+path, "MBX_RELAY_DATABASE_DIRECT_URL_FILE="+path)
	rotate := func(password string) {
		server.Exec(t, server.AdminDSN(name), "ALTER ROLE "+name+" PASSWORD '"+password+"'")
		replace(strings.Replace(url, ":"+postgrestest.OwnerPassword+"@", ":"+password+"@", 1))
		server.Exec(t, server.AdminDSN(name), "SELECT pg_terminate_backend(pid, 10000) FROM pg_stat_activity WHERE usename = '"+name+"'")
	}
	server.Exec(t, server.AdminDSN(name), "ALTER ROLE "+name+" CONNECTION LIMIT 0")
	r.launch()
	rotate("rotated-while-waiting")
	server.Exec(t, server.AdminDSN(name), "ALTER ROLE "+name+" CONNECTION LIMIT -1")
	r.awaitServing()
	rotate("rotated-while-serving")
	testkit.WaitUntil(t, "a host enrols", func() bool { return r.alpha.enrolAt(r.url) == nil })
	r.awaitHealthy()
	r.run("backup").want(t, 0, "")
	r.wantReloadWithoutRestart()
	if all := r.Output.String() + r.run("config", "show").out; strings.Contains(all, "rotated-while") {
		t.Errorf("a password was printed:\n%s", all)
	}
}

func TestCommandsWhileABucketCredentialIsMissing(t *testing.T) {
	t.Run("SQLite", func(t *testing.T) { testMissingBucketCredential(t, newBucketRelay(t)) })
	t.Run("PostgreSQL", func(t *testing.T) {
		r := newBucketRelay(t)
		_, url, err := postgrestest.Shared(t).OwnedDatabase(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		r.env = append(r.env, "MBX_RELAY_DATABASE_URL="+url)
		testMissingBucketCredential(t, r)
	})
}

func testMissingBucketCredential(t *testing.T, r *bucketRelay) {
	r.serveHosts()
	empty, _ := mountSecret(t, "")
	const variable = "AWS_SESSION_TOKEN_FILE"
	r.env = append(r.env, "AWS_SECRET_ACCESS_KEY=", "AWS_SECRET_ACCESS_KEY_FILE="+empty, variable+"="+empty+".missing")
	r.revoke("alpha")
	r.wantKeptOut(r.alpha)
	for _, command := range []string{"backup", "backups", "drill", "status"} {
		r.run(command).want(t, 0, "")
	}
	r.runWith([]string{"MBX_BACKUP_KEEP=many"}, "status").want(t, 2, "MBX_BACKUP_KEEP")
	r.run("verify", bucketURL+"-other").want(t, 2, variable)
	r.run("config", "check").want(t, 2, variable)
	r.Kill()
	for _, command := range []string{"backup", "serve"} {
		r.run(command).want(t, 2, variable)
	}
}
