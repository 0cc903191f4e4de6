package e2e

import (
	"encoding/json"
	"errors"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/backup/offsite/s3test"
	"github.com/agentmbx/agentmbx/relay/authority/jwks/jwkstest"
	"github.com/agentmbx/agentmbx/relay/store/postgres/pgtest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// operator runs relay commands with only a home folder in the environment.
type operator struct {
	t        *testing.T
	home     string
	dir, url string // the default store's folder, and a public URL
}

func newOperator(t *testing.T) operator {
	home := t.TempDir()
	return operator{t, home, filepath.Join(home, ".local/share/agentmbx-relay"), "http://127.0.0.1:" + quietPort(t)}
}

func (o operator) run(env []string, args ...string) commandResult {
	o.t.Helper()
	return runProgram(o.t, append([]string{"HOME=" + o.home}, env...), append([]string{"relay"}, args...)...)
}

func (o operator) serve() *process {
	o.t.Helper()
	cmd := program(o.t, "relay", "serve")
	cmd.Env = append(cmd.Env, "HOME="+o.home)
	p, m := spawn(o.t, cmd, startupLines)
	if m[1] != o.url {
		o.t.Fatalf("the relay listens on %s; want %s", m[1], o.url)
	}
	return p
}

func (o operator) wantNothingSaved() {
	o.t.Helper()
	if _, err := os.Stat(o.dir); !errors.Is(err, fs.ErrNotExist) {
		o.t.Fatalf("the store's folder: got %v; want none", err)
	}
}

func startWebhook(t *testing.T) (*webhook, string) {
	hook := &webhook{status: http.StatusOK}
	server := httptest.NewServer(hook)
	t.Cleanup(server.Close)
	return hook, server.URL + "/s3cret"
}

func (h *webhook) respond(status int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.status = status
}

func TestRelayInit(t *testing.T) {
	t.Parallel()
	o, bucket := newOperator(t), s3test.Start(t)
	hook, hookURL := startWebhook(t)
	urlFile, envFile := filepath.Join(o.home, "url"), filepath.Join(o.dir, "agentmbx.env")
	writeFile(t, urlFile, hookURL+"\r\n")
	args := []string{"init", "--public-url", o.url, "--bucket", bucketURL, "--alert", "Webhook", "--alert-url-file", urlFile}

	o.run(nil, args...).want(t, 2, "requires credentials")
	o.run(append(bucket.Env(), "AWS_ACCESS_KEY_ID=mistyped"), args...).want(t, 5, "InvalidAccessKeyId")
	hook.respond(http.StatusNotFound)
	o.run(bucket.Env(), args...).want(t, 5, "alert channel ops")
	o.wantNothingSaved()
	hook.respond(http.StatusOK)
	hook.received()

	o.run(bucket.Env(), args...).want(t, 0, "\n  agentmbx relay serve\n  agentmbx relay admin invites create --uses 2\n")
	wantSubstrings(t, hook.received(), `"kind":"test"`)
	if err := os.Remove(envFile); err != nil { // as if the run had ended between the two files
		t.Fatal(err)
	}
	first := o.run(bucket.Env(), args...)
	saved := readFile(t, envFile)
	for _, secret := range []string{"s3cret", "AGE-SECRET", s3test.SecretAccessKey} {
		if strings.Contains(first.out+first.errw, secret) {
			t.Errorf("the output shows %s", secret)
		}
	}
	key := decode[struct{ Fingerprint string }](t, o.run(nil, append(args, "--json")...)).Fingerprint
	first.want(t, 0, "relay key   "+key+"\n")
	o.run(nil, "init", "--public-url", "https://other.example").want(t, 3, "exists with other settings")
	for _, name := range []string{"agentmbx.env", "agentmbx.yaml"} {
		if info, err := os.Stat(filepath.Join(o.dir, name)); err != nil || info.Mode() != 0o600 {
			t.Errorf("%s: got %v, %v; want mode 0600", name, info, err)
		}
	}

	p := o.serve()
	o.run(nil, "admin", "invites", "create", "--uses", "2").want(t, 0, "The link is shown only once")
	stranger := newClient("stranger")
	if stranger.enrolAt(o.url) == nil {
		t.Error("a host enrolled without approval")
	}
	o.run(nil, "backup").want(t, 0, ", compressed from ")
	o.run(nil, "config", "check", "--probe").want(t, 0, "bucket: ok\nalert channel ops: ok\n")
	o.run(nil, args...).want(t, 3, "already has a relay's store")
	if readFile(t, envFile) != saved {
		t.Error("a repeated run changed agentmbx.env")
	}
	p.Kill()

	// After the folder is lost, init points to the backups, and the saved file restores the rest.
	if err := os.RemoveAll(o.dir); err != nil {
		t.Fatal(err)
	}
	o.run(bucket.Env(), append(args, "--dry-run")...).want(t, 0, "would save") // it does not read the bucket
	o.run(bucket.Env(), args...).want(t, 3, "has backups of the relay key "+key)
	o.wantNothingSaved()
	if err := os.Mkdir(o.dir, 0o700); err != nil {
		t.Fatal(err)
	}
	writeFile(t, envFile, saved)
	wantSubstrings(t, o.serve().Output.String(), "restored MBX_RELAY_RESTORE_IF_EMPTY", key)
	o.run(nil, "config", "check", "--probe").want(t, 0, "alert channel ops: ok")
}

func TestRelayInitCompressesOnlyANewRelay(t *testing.T) {
	t.Parallel()
	const line = "MBX_BACKUP_COMPRESS=true\n"
	o := newOperator(t)
	envFile := filepath.Join(o.dir, "agentmbx.env")
	o.run(nil, "init", "--public-url", o.url).want(t, 0, "")
	before, after, found := strings.Cut(readFile(t, envFile), line)
	if !found {
		t.Fatalf("agentmbx.env lacks %q", line)
	}
	earlier := before + after
	writeFile(t, envFile, earlier) // as 0.12.0 saved it
	o.run(nil, "init", "--public-url", o.url).want(t, 0, "")
	testkit.Equal(t, "the earlier file is unchanged", readFile(t, envFile) == earlier, true)

	o = newOperator(t)
	o.run([]string{"MBX_BACKUP_COMPRESS=false"}, "init", "--public-url", o.url).want(t, 0, "")
	testkit.Equal(t, "compresses against the operator's choice", strings.Contains(readFile(t, filepath.Join(o.dir, "agentmbx.env")), line), false)
}

func TestRelayInitRefusesBadInput(t *testing.T) {
	t.Parallel()
	o := newOperator(t)
	o.run(nil, "init").want(t, 2, "--public-url")
	for flags, want := range map[string]string{
		"--public-url relay.example":                "expected an http or https URL",
		"--public-url https://relay.example/a/../b": "--public-url is",
		"--bucket my-bucket":                        "--bucket is",
		"--s3-region auto":                          "require --bucket",
		"--alert pager":                             "--alert is",
		"--alert slack":                             "--alert-url-file",
		"--alert-url-file url":                      "requires --alert",
		"--tls-cert cert.pem":                       "MBX_RELAY_TLS_KEY",
	} {
		o.run(nil, slices.Concat([]string{"init", "--public-url", o.url}, strings.Fields(flags))...).want(t, 2, want)
	}
	o.wantNothingSaved()
}

func TestRelayInitChoosesTheListener(t *testing.T) {
	t.Parallel()
	cert, key := newCertificate(t)
	tls := " --tls-cert " + cert + " --tls-key " + key
	for flags, want := range map[string]string{
		"https://relay.example" + tls:                   "0.0.0.0:443",
		"https://relay.example/mail" + tls:              "0.0.0.0:443",
		"https://relay.example:8443" + tls:              "0.0.0.0:8443",
		"https://[2001:db8::1]" + tls:                   "[::]:443",
		"https://localhost" + tls:                       "127.0.0.1:443",
		"https://relay.example --port 8443" + tls:       "0.0.0.0:8443",
		"https://relay.example --trust-proxy=xff" + tls: "127.0.0.1:7374",
		"https://relay.example":                         "127.0.0.1:7374",
		"https://relay.example:8443":                    "127.0.0.1:7374",
		"http://relay.example:8080 --trust-proxy=xff":   "127.0.0.1:7374",
		"http://192.0.2.1:8080":                         "0.0.0.0:8080",
		"http://192.0.2.1:8080 --port 9":                "0.0.0.0:9",
		"http://localhost:8080":                         "127.0.0.1:8080",
	} {
		got := newOperator(t).run(nil, append([]string{"init", "--json", "--public-url"}, strings.Fields(flags)...)...)
		if listen := decode[struct{ Listen string }](t, got).Listen; listen != want {
			t.Errorf("%s: got %s; want %s", flags, listen, want)
		}
	}
}

func TestRelayInitOnPostgres(t *testing.T) {
	t.Parallel()
	o, env := newOperator(t), []string{"MBX_RELAY_DATABASE_URL=" + pgtest.URL(t)}
	o.run(env, "init", "--public-url", o.url).want(t, 0, "tested      database")
	o.serve()
	o.run(nil, "admin", "invites", "create", "--uses", "2").want(t, 0, "")
	newOperator(t).run(env, "init", "--public-url", o.url).want(t, 3, "PostgreSQL already has")
}

func TestConfigCheckProbes(t *testing.T) {
	t.Parallel()
	o, bucket, issuer := newOperator(t), s3test.Start(t), jwkstest.NewIssuer(t, jwkstest.NewKey("EdDSA", "k"))
	hook, hookURL := startWebhook(t)
	env := append(bucket.Env(), "MBX_BACKUP_URL="+bucketURL, "MBX_BACKUP_READ_ONLY=true", "MBX_RELAY_AUTHORITY=jwks", "MBX_RELAY_PUBLIC_URL="+o.url,
		"MBX_RELAY_ISSUER="+issuer.URL, `MBX_ALERTS={"channels":{"ops":{"type":"webhook","url":"`+hookURL+`"}}}`)
	o.run(env, "config", "check").want(t, 0, "valid")
	if hook.received() != "" || issuer.Fetches() != 0 {
		t.Error("a check without --probe contacted a service")
	}
	o.run(env, "config", "check", "--probe").want(t, 0, "bucket: ok\nissuer: ok\nalert channel ops: ok\n")

	issuer.Serve(jwkstest.Status(500))
	hook.respond(http.StatusNotFound)
	got := o.run(append(env, "AWS_ACCESS_KEY_ID=mistyped"), "config", "check", "--probe", "--json")
	var result struct {
		OK     bool
		Errors []string
	}
	if err := json.Unmarshal([]byte(got.out), &result); err != nil || got.code != 5 || result.OK || len(result.Errors) != 3 || strings.Contains(got.out+got.errw, "s3cret") {
		t.Errorf("got %+v, %v; want exit code 5 and three errors without the webhook's URL", got, err)
	}
	o.wantNothingSaved()
}

// A flag that has its default is saved if it overrides the settings file. A reload then reports that.
func TestRelayInitSavesAFlagThatOverridesTheFile(t *testing.T) {
	t.Parallel()
	o := newOperator(t)
	testkit.NoError(t, errors.Join(os.MkdirAll(o.dir, 0o700), os.WriteFile(filepath.Join(o.dir, "agentmbx.yaml"), []byte("bind: 127.0.0.2\n"), 0o600)))
	noLimits := []string{"HOME=" + o.home} // init would have to save limits in the file that exists
	runToEnd(t, plainProgram(t, noLimits, "relay", "init", "--public-url", o.url, "--bind", "127.0.0.1")).want(t, 0, "127.0.0.1")
	o.serve()
	if got := o.run(nil, "config", "reload"); got.code != 0 || !strings.Contains(got.errw, "agentmbx.yaml:1 is ignored") {
		t.Errorf("got %+v; want a warning about the file's bind", got)
	}
}

func TestRelayInitWithAccounts(t *testing.T) {
	t.Parallel()
	o := newOperator(t)
	o.run(nil, "init", "--public-url", o.url, "--key", "relay.key").want(t, 2, "requires --railway")
	o.run(nil, "init", "--public-url", o.url, absentIssuer).want(t, 5, "issuer")
	o.wantNothingSaved()
	o.run(nil, "init", "--public-url", o.url, "--issuer", jwkstest.NewIssuer(t, jwkstest.NewKey("EdDSA", "k")).URL).want(t, 0, "authority   jwks")
	o.run(nil, "config", "check", "--probe").want(t, 0, "issuer: ok")
}
