package e2e

import (
	"encoding/json"
	"maps"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/backup/offsite/s3test"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// linkedFolder is an operator's folder that is linked to an imitation of a Railway service.
type linkedFolder struct {
	t          *testing.T
	dir, state string
}

func newLinkedFolder(t *testing.T) linkedFolder { return linkedFolder{t, t.TempDir(), t.TempDir()} }

// env returns the variables for testdata/railway-faults/railway.
func (f linkedFolder) env() []string {
	bin, err := filepath.Abs("testdata/railway-faults")
	testkit.NoError(f.t, err)
	return []string{"PATH=" + bin + ":" + os.Getenv("PATH"), "SERVICE_STATE=" + f.state}
}

// run runs cmd, and fails if a secret is in its output or in the arguments of the Railway CLI.
func (f linkedFolder) run(cmd *exec.Cmd, env ...string) commandResult {
	f.t.Helper()
	calls := filepath.Join(f.state, "calls")
	writeFile(f.t, calls, "")
	cmd.Dir, cmd.Env = f.dir, append(f.env(), env...)
	cmd.Env = append(cmd.Env, "HOME="+f.state)
	r := runToEnd(f.t, cmd)
	shown := r.out + r.errw + readFile(f.t, calls)
	for _, secret := range []string{"s3cret", "AGE-SECRET-KEY-1", s3test.SecretAccessKey, f.variables()["MBX_RELAY_KEY"]} {
		if secret != "" && strings.Contains(shown, secret) {
			f.t.Errorf("%s is shown:\n%s", secret, shown)
		}
	}
	return r
}

func (f linkedFolder) init(env []string, args ...string) commandResult {
	f.t.Helper()
	return f.run(program(f.t, append([]string{"relay", "init", "--railway"}, args...)...), env...)
}

// script prints the script of "railway vars" while the Railway CLI is unusable, and then runs it.
func (f linkedFolder) script(env []string, args ...string) commandResult {
	f.t.Helper()
	if len(f.files()) == 0 {
		writeFile(f.t, filepath.Join(f.dir, "relay.key"), runProgram(f.t, nil, "relay", "keygen").out)
		writeFile(f.t, filepath.Join(f.dir, "backup.key"), runProgram(f.t, nil, "relay", "keygen", "--age").out)
	}
	printed := f.run(program(f.t, append([]string{"railway", "vars", "--shell"}, args...)...), "FAIL_CALL=1")
	printed.want(f.t, 0, "")
	sh := exec.Command("sh")
	sh.Stdin = strings.NewReader(printed.out)
	return f.run(sh, env...)
}

func (f linkedFolder) files() map[string]string { return f.readFolder(f.dir) }

func (f linkedFolder) variables() map[string]string {
	return f.readFolder(filepath.Join(f.state, "service.variables"))
}

func (f linkedFolder) readFolder(dir string) map[string]string {
	paths, err := filepath.Glob(dir + "/*")
	testkit.NoError(f.t, err)
	texts := map[string]string{}
	for _, path := range paths {
		texts[filepath.Base(path)] = strings.TrimSpace(readFile(f.t, path))
	}
	return texts
}

func (f linkedFolder) wantVariables(want map[string]string) {
	f.t.Helper()
	got := f.variables()
	for name, value := range want {
		if got[name] != value {
			f.t.Errorf("%s: got %q; want %q", name, got[name], value)
		}
	}
}

// namesSet returns the MBX_ variables without that prefix, and after a failure the others too.
func (f linkedFolder) namesSet(r commandResult) string {
	var set []string
	for _, name := range slices.Sorted(maps.Keys(f.variables())) {
		if name, ok := strings.CutPrefix(name, "MBX_"); ok || r.code != 0 {
			set = append(set, name)
		}
	}
	return strings.Join(set, " ")
}

type railwaySetup func(f linkedFolder, env []string, args ...string) commandResult

func forEachRailwaySetup(t *testing.T, test func(*testing.T, railwaySetup)) {
	for name, setUp := range map[string]railwaySetup{"init": linkedFolder.init, "script": linkedFolder.script} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, setUp)
		})
	}
}

const (
	absentRelay  = "--public-url=http://127.0.0.1:1"
	absentIssuer = "--issuer=http://127.0.0.1:1/accounts"
)

func TestRailwayInit(t *testing.T) {
	t.Parallel()
	f, bucket := newLinkedFolder(t), s3test.Start(t)
	hook, hookURL := startWebhook(t)
	urlFile := filepath.Join(f.state, "url")
	writeFile(t, urlFile, "\ufeff"+hookURL+"\r\n")
	args := []string{absentRelay, absentIssuer, "--cloudflare", "--bucket", bucketURL, "--alert=webhook", "--alert-url-file", urlFile, "--heartbeat-url-file", urlFile}

	f.init([]string{"PATH="}, args...).want(t, 1, "install the Railway CLI")
	f.init(nil, args...).want(t, 2, "requires credentials")
	f.init(nil, absentIssuer, "--public-url=http://relay.example").want(t, 2, "set an https URL")
	f.init(nil, absentRelay, "--heartbeat").want(t, 2, "--heartbeat-url-file")
	f.init(nil, absentRelay, "--port=1").want(t, 2, "does not apply")
	f.init(nil, absentRelay, "--identity=./relay.key").want(t, 2, "different files")
	hook.respond(http.StatusNotFound)
	f.init(bucket.Env(), append(args, "--dry-run")...).want(t, 0, "would save   relay.key")
	f.init(bucket.Env(), args...).want(t, 5, "alert channel ops")
	if len(f.files()) > 0 {
		t.Fatalf("got %v; want nothing saved", f.files())
	}
	f.init(nil, absentRelay, "--key=../missing/relay.key").want(t, 1, "save ")
	if len(f.variables()) > 0 {
		t.Fatalf("got %v; want nothing set", f.variables())
	}

	hook.respond(http.StatusOK)
	f.init(bucket.Env(), args...).want(t, 0, "until the issuer works")
	files, first := f.files(), f.variables()
	f.wantVariables(map[string]string{"MBX_RELAY_KEY": files["relay.key"], "MBX_BACKUP_AGE_IDENTITY": files["backup.key"],
		"MBX_RELAY_AUTHORITY": "jwks", "MBX_RELAY_TRUST_PROXY": "cloudflare", "MBX_HEARTBEAT_URL": hookURL,
		"MBX_RELAY_RESTORE_IF_EMPTY": "true", "MBX_BACKUP_COMPRESS": "true", "AWS_SECRET_ACCESS_KEY": s3test.SecretAccessKey})
	for _, name := range []string{"relay.key", "backup.key"} {
		if info, err := os.Stat(filepath.Join(f.dir, name)); err != nil || info.Mode() != 0o600 {
			t.Errorf("%s: got %v, %v; want mode 0600", name, info, err)
		}
		wantSubstrings(t, files[".gitignore"], name)
		wantSubstrings(t, files[".railwayignore"], name)
	}

	f.init(bucket.Env(), append(args, "--json")...).want(t, 0, `"new": false`)
	f.init(nil, "--public-url=http://relay.example").want(t, 2, "set an https URL")
	f.dir = t.TempDir()
	f.init([]string{"MBX_RELAY_TRUST_PROXY=xff", "MBX_RELAY_AUTHORITY=host-key"}).want(t, 0, "key is not in relay.key")
	if !maps.Equal(f.variables(), first) || len(f.files()) > 0 {
		t.Errorf("got %v and the files %v; want no change", f.variables(), f.files())
	}
}

func TestRailwaySetupKeepsAnExistingRelay(t *testing.T) {
	t.Parallel()
	const key, authority, bucket = `"MBX_RELAY_KEY": null`, `"MBX_RELAY_AUTHORITY": "host-key"`, `"MBX_BACKUP_URL": "s3://old/relay"`
	forEachRailwaySetup(t, func(t *testing.T, setUp railwaySetup) {
		for _, tt := range []struct {
			listing, flag string
			code          int
			set           string // the MBX_ variables
		}{
			{"{" + key + "}", "--cloudflare", 0, "RELAY_TRUST_PROXY"},
			{"{" + authority + `, "MBX_ALERTS": "{\"channels\":\n{}}"}`, "--cloudflare", 0, "RELAY_TRUST_PROXY"},
			{"{" + authority + "," + bucket + "}", absentRelay, 0, "RELAY_PUBLIC_URL"},
			{`{"MBX_RELAY_INIT": "1"}`, absentRelay, 3, ""},
			{"{" + key + "," + authority + "}", absentIssuer, 3, ""},
			{`{"MBX_RELAY_AUTHORITY": "jwks", "MBX_RELAY_ISSUER": "http://127.0.0.1:1/accounts2"}`, absentIssuer, 3, ""},
			{`{"MBX_RELAY_AUTHORITY": "jwks", "MBX_RELAY_ISSUER": "http://127.0.0.1:1/accounts"}`, absentIssuer, 0, ""},
			{"{" + authority + "}", "--bucket=backups", 3, ""},
			{"{" + key + "," + bucket + "}", "--bucket=backups", 3, ""},
			{"{" + key + `, "MBX_BACKUP_AGE_IDENTITY": null}`, "--bucket=backups", 0, "BACKUP_URL RELAY_RESTORE_IF_EMPTY"},
			{"{" + key + "}", "--bucket=backups", 0, "BACKUP_AGE_IDENTITY BACKUP_AGE_RECIPIENT BACKUP_URL RELAY_RESTORE_IF_EMPTY"},
			{"", absentRelay, 1, ""},
			{"[]", absentRelay, 1, ""},
			{`{"A": "s3cret`, absentRelay, 1, ""},
			{`{"errors": {"message": "no"}}`, absentRelay, 1, ""},
		} {
			f := newLinkedFolder(t)
			r := setUp(f, []string{"LISTING=" + tt.listing, "DEPLOYMENTS="}, tt.flag)
			if set := f.namesSet(r); r.code != tt.code || set != tt.set {
				t.Errorf("%s on %s: got %+v and set %v; want exit code %d and %q", tt.flag, tt.listing, r, set, tt.code, tt.set)
			}
		}
	})
}

//test:slow
func TestRailwaySetupConsultsTheDeployments(t *testing.T) {
	t.Parallel()
	const (
		failed     = `{"id": "1", "status": "FAILED", "meta": null}`
		keep       = `"MBX_BACKUP_KEEP": "14"`
		issuer     = `"MBX_RELAY_ISSUER": "http://127.0.0.1:1/accounts"`
		accounts   = `"MBX_RELAY_AUTHORITY": "jwks",` + issuer
		key        = `"MBX_RELAY_KEY": null`
		encryption = "BACKUP_AGE_IDENTITY BACKUP_AGE_RECIPIENT "
		asked      = "RELAY_PUBLIC_URL"
		all        = "RELAY_AUTHORITY RELAY_INIT RELAY_KEY " + asked
	)
	forEachRailwaySetup(t, func(t *testing.T, setUp railwaySetup) {
		for _, tt := range []struct{ listing, deployments, flag, set, output string }{
			{"", `[{"status": "SUCCESS"}]`, "", asked, "already has a relay"},
			{keep, "[" + failed + `, {"status": "REMOVED"}]`, "", asked, "already has a relay"},
			{"", "[" + strings.Repeat(failed+",", 19) + failed + "]", "", asked, "already has a relay"},
			{"", `[{"status": "CRASHED"}]`, absentIssuer, "", "who may enrol"},
			{"", "[" + failed + "]", "", all, ""},
			{"", "{}", "", all, ""},
			{keep, "[" + failed + "]", "", "", "lists no key"},
			{keep, "null", "", "", "lists no key"},
			{keep, "[]", "", all, ""},
			{`"MBX_RELAY_RESTORE_FROM": "latest"`, "[]", "", "", "lists no key"},
			{key, "[]", "", "RELAY_AUTHORITY " + asked, "set MBX_RELAY_INIT"},
			{key, "[" + failed + "]", "", asked, ""},
			{key + `, "MBX_BACKUP_AGE_IDENTITY": null`, "[]", "--bucket=backups", "BACKUP_URL RELAY_AUTHORITY " + asked + " RELAY_RESTORE_IF_EMPTY", ""},
			{accounts + `, "MBX_METRICS": "off"`, "[]", "", "RELAY_INIT RELAY_KEY " + asked, ""},
			{accounts + `, "MBX_RELAY_INIT": "1"`, "[]", "", asked, ""},
			{accounts, "[]", absentIssuer + "2", "", "different MBX_RELAY_ISSUER"},
			{`"MBX_RELAY_AUTHORITY": "approval"`, "[]", absentIssuer, "", "different MBX_RELAY_AUTHORITY"},
			{issuer, "[]", "", "", "--issuer"},
		} {
			f, code := newLinkedFolder(t), 0
			r := setUp(f, []string{"LISTING={" + tt.listing + "}", "DEPLOYMENTS=" + tt.deployments}, strings.Fields(absentRelay+" "+tt.flag)...)
			set := f.namesSet(r)
			if tt.set == "" {
				code = 3
			} else if tt.set != asked && tt.flag == "" { // without --bucket, only init gives a new relay an age key
				given := encryption
				if tt.listing != key { // which may be that of a relay to recover
					given += "BACKUP_COMPRESS "
				}
				set = strings.TrimPrefix(set, given)
			}
			if r.code != code || set != tt.set || !strings.Contains(r.out+r.errw, tt.output) {
				t.Errorf("got %+v and set %q; want exit code %d and %+v", r, set, code, tt)
			}
		}
	})
}

func TestRailwaySetupRecognisesANewService(t *testing.T) {
	t.Parallel()
	applied, err := json.Marshal(map[string]string{"MBX_BACKUP_URL": "s3://backups-1/relay", "MBX_RELAY_RESTORE_IF_EMPTY": "true", "MBX_RELAY_KEY": "",
		"AWS_ACCESS_KEY_ID": "id", "AWS_SECRET_ACCESS_KEY": "s3cret", "RAILWAY_HEALTHCHECK_TIMEOUT_SEC": "600"})
	testkit.NoError(t, err)
	forEachRailwaySetup(t, func(t *testing.T, setUp railwaySetup) {
		for listing, timeout := range map[string]string{"null": "300", "{}": "300", string(applied): ""} {
			f := newLinkedFolder(t)
			setUp(f, []string{"LISTING=" + listing}, absentRelay, "--database=Postgres").want(t, 0, "")
			f.wantVariables(map[string]string{"MBX_RELAY_AUTHORITY": "approval", "MBX_RELAY_INIT": "1",
				"MBX_RELAY_DATABASE_URL": "${{Postgres.DATABASE_URL}}", "RAILWAY_HEALTHCHECK_TIMEOUT_SEC": timeout})
		}
	})
}

// Whichever call of the Railway CLI fails, no relay can start, and a second run completes the set-up.
func TestRailwaySetupResumes(t *testing.T) {
	t.Parallel()
	runProgram(t, []string{"MBX_RELAY_AUTHORITY=setup-unfinished"}, "relay", "serve", "--store-dir", t.TempDir()).want(t, 2, "setup-unfinished")
	forEachRailwaySetup(t, func(t *testing.T, setUp railwaySetup) {
		args := []string{absentRelay, absentIssuer, "--bucket=backups"}
		f := newLinkedFolder(t)
		setUp(f, nil, args...).want(t, 0, "")
		complete := f.variables()
		for call := range strings.Count(readFile(t, filepath.Join(f.state, "calls")), "\n") {
			f.state = t.TempDir()
			setUp(f, []string{"FAIL_CALL=" + strconv.Itoa(call+1)}, args...).want(t, 1, "")
			if len(f.variables()) > 0 {
				f.wantVariables(map[string]string{"MBX_RELAY_AUTHORITY": "setup-unfinished", "MBX_RELAY_INIT": ""})
			}
			want, partial := maps.Clone(complete), f.variables()
			if partial["MBX_BACKUP_AGE_IDENTITY"] != "" && partial["MBX_BACKUP_AGE_RECIPIENT"] == "" {
				want["MBX_BACKUP_AGE_RECIPIENT"] = "" // the relay derives it from the identity
			}
			setUp(f, nil, args...).want(t, 0, "")
			f.wantVariables(want)
		}
	})
}

// runningRelay is the listing of a service that has a relay on a volume, without the closing brace.
const runningRelay = `LISTING={"MBX_RELAY_KEY": null, "MBX_RELAY_AUTHORITY": "approval", "RAILWAY_VOLUME_MOUNT_PATH": "/data", "RAILWAY_PUBLIC_DOMAIN": "relay.example"`

func TestRailwayInitNamesWhatItReplaces(t *testing.T) {
	t.Parallel()
	const newHeartbeat, noEnv = "MBX_HEARTBEAT_URL=http://127.0.0.1:1/s3cret-new", "MBX_ALERTS="
	for _, tt := range []struct{ listed, env, flag, want string }{
		{`"MBX_HEARTBEAT_URL": "http://127.0.0.1:1/s3cret"`, newHeartbeat, "--private-metrics",
			"MBX_HEARTBEAT_URL, which was a secret; the new value is from this shell's environment"},
		{`"MBX_HEARTBEAT_URL": null`, newHeartbeat, "--json", `"was": "a sealed value"`},
		{`"MBX_HEARTBEAT_URL": "http://127.0.0.1:1/s3cret-new"`, newHeartbeat, "--private-metrics", ""},
		{`"MBX_ALERTS": "channels: {pager: {type: webhook, url: 'http://127.0.0.1:1/s3cret'}, chat: {type: webhook, url: 'http://127.0.0.1:1/s3cret'}}"`,
			`MBX_ALERTS={"channels": {"ops": {"type": "webhook", "url": "http://127.0.0.1:1/s3cret"}}}`, "--dry-run",
			"replaces     MBX_ALERTS, which was the alert settings for chat, pager"},
		{`"MBX_RELAY_TRUST_PROXY": "xff"`, noEnv, "--cloudflare", "replaced     MBX_RELAY_TRUST_PROXY, which was xff"},
		{`"TZ": "UTC"`, noEnv, absentRelay, "MBX_RELAY_PUBLIC_URL, which was https://relay.example by default"},
		{`"TZ": "UTC"`, noEnv, "--cloudflare", ""},
	} {
		r := newLinkedFolder(t).init([]string{tt.env, runningRelay + ", " + tt.listed + "}"}, tt.flag)
		r.want(t, 0, tt.want)
		if tt.want == "" && strings.Contains(r.out, "replaced") {
			t.Errorf("%s on %s: got %s; want nothing replaced", tt.flag, tt.listed, r.out)
		}
	}
}

func TestRailwaySetupGivesTheStepsOfAMove(t *testing.T) {
	t.Parallel()
	forEachRailwaySetup(t, func(t *testing.T, setUp railwaySetup) {
		r := setUp(newLinkedFolder(t), []string{runningRelay + "}"}, "--database=Postgres")
		wantSubstrings(t, r.out+r.errw, "do not redeploy yet", "useDatabase", "docs/deploy/postgresql.md")
		if r.code != 0 || strings.Contains(r.out, "railway redeploy") {
			t.Errorf("got %+v; want success, and no advice to redeploy", r)
		}
		r = setUp(newLinkedFolder(t), []string{runningRelay + `, "MBX_RELAY_DATABASE_URL": null}`}, "--database=Postgres HA")
		if r.code != 0 || strings.Contains(r.out+r.errw, "useDatabase") {
			t.Errorf("got %+v; want no move for a relay that has a database", r)
		}
	})
}

func TestRailwayInitNotesSharedKeys(t *testing.T) {
	t.Parallel()
	const note = "a key that was already in this folder"
	f := newLinkedFolder(t)
	if r := f.init(nil, absentRelay); r.code != 0 || strings.Contains(r.out, note) {
		t.Errorf("got %+v; want no note for the first service", r)
	}
	f.state = t.TempDir()
	f.init(nil, absentRelay).want(t, 0, note)
}

func TestRailwayInitAdminDomain(t *testing.T) {
	t.Parallel()
	const domain = "--admin-domain=relay-admin.example.com"
	f, existing := newLinkedFolder(t), []string{runningRelay + "}"}
	f.init(existing, "--admin-cloudflare").want(t, 2, "requires --admin-domain")
	f.init(existing, "--admin-domain=http://relay-admin.example.com:7375").want(t, 2, "use a domain name")
	f.init(existing, "--admin-domain=https://Relay.example/").want(t, 2, "the domain that hosts use")
	f.init([]string{runningRelay + `, "PORT": "7375"}`}, domain).want(t, 3, "is the service's PORT")
	f.init([]string{runningRelay + `, "MBX_ADMIN_TLS_CERT": "/data/admin.pem"}`}, domain).want(t, 3, "forwards plain HTTP")
	testkit.Equal(t, "variables after the refusals", len(f.variables()), 0)

	r := f.init(existing, domain, "--cloudflare")
	wantSubstrings(t, r.out, "railway up --ci", "railway domain relay-admin.example.com --port 7375", "tokens create owner", "--url https://relay-admin.example.com")
	f.wantVariables(map[string]string{"MBX_ADMIN_LISTEN": "0.0.0.0:7375", "MBX_ADMIN_TRUST_PROXY": "real-ip", "MBX_RELAY_PUBLIC_URL": "https://relay.example"})

	f.init([]string{runningRelay + `, "MBX_ADMIN_LISTEN": "127.0.0.1:9000"}`}, domain, "--admin-cloudflare").want(t, 0, "--port 9000")
	f.wantVariables(map[string]string{"MBX_ADMIN_LISTEN": "0.0.0.0:9000", "MBX_ADMIN_TRUST_PROXY": "cloudflare"})

	// The relay's own context may be the current one by now.
	token := filepath.Join(f.state, "token")
	f.run(program(t, "relay", "admin", "token", token)).want(t, 0, "")
	f.run(program(t, "relay", "context", "add", "railway", "--url=http://127.0.0.1:1", "--token-file", token)).want(t, 0, "")
	f.run(program(t, "relay", "context", "use", "railway")).want(t, 0, "")
	f.init(existing, "--private-metrics").want(t, 0, "MBX_METRICS")

	f = newLinkedFolder(t)
	f.init(nil, absentRelay, "--admin-domain=relay.up.railway.app").want(t, 0, "the target port 7375")
	f.wantVariables(map[string]string{"MBX_ADMIN_TRUST_PROXY": "real-ip", "MBX_RELAY_INIT": "1"})
}
