package docs_test

import (
	"net/http"
	"net/http/httptest"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/agentmbx/agentmbx/backup/offsite/s3test"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// The README runs from top to bottom without a scene, and leaves nothing behind that would stop
// its reader from setting up a real relay.
//
//test:gate
func TestREADMECommands(t *testing.T) {
	t.Parallel()
	requireProgram(t, "bash", "curl", "make", "awk")
	s := newSession(t)
	s.add(read(t, "README.md"))
	s.script.WriteString(s.local("agentmbx relay init --public-url https://relay.example\n"))
	s.run()
}

// connectHosts pairs two hosts with the newest invite. The laptop has the default home.
var connectHosts = procedure{page: "docs/start/tutorial.md", sections: []string{"On the laptop", "On the studio", "Read the message", "Reply"}, scenes: []scene{
	{"On the laptop", "the reader has copied the invite", `
newest() { grep -ohE "$1" "${@:2}" | tail -n 1; }
INVITE=$(newest '^mbxlink1.*' "$DOCS_ROOT/out/log")`},
	{"On the studio", "the reader has copied the link", `
LINK=$(newest '^mbxlink1.*' "$DOCS_ROOT/out/log")
unset MBX_AGENT
export MBX_HOME=$HOME/studio`},
	{"Read the message", "the reader is at the laptop, whose daemon has started", `
unset MBX_HOME
until [[ $(agentmbx status --json) == *'"daemon_runs": true'* ]]; do sleep 0.1; done`},
	{"Reply", "the reader has copied the ID", `ID=$(newest '[0-9A-Z]{26}$' "$DOCS_ROOT"/out/command-*)`},
}}

// operatorsPath follows the guides in docs/start on one relay.
var operatorsPath = []procedure{
	{page: "docs/start/relay.md", scenes: []scene{
		{"1. Install", "the reader has a clone", `
commit() { git -C "$DOCS_ROOT/origin" -c user.name=test -c user.email=test@example.org commit -q --allow-empty -m "$1"; }
git init -q "$DOCS_ROOT/origin"
commit first
git clone -q "$DOCS_ROOT/origin" clone
mv clone/.git .`},
		{"3. Create the relay", "the answers are given without a terminal", `
echo "$DOCS_ALERT_URL" >alert-url
echo "$DOCS_HEARTBEAT_URL" >heartbeat-url
agentmbx() {
	AWS_ACCESS_KEY_ID=` + s3test.AccessKeyID + ` AWS_SECRET_ACCESS_KEY=` + s3test.SecretAccessKey + ` command agentmbx "$@" \
		--public-url https://relay.example --bucket s3://my-bucket/relay --s3-endpoint https://s3.example.com --s3-region us-east-1 \
		--alert slack --alert-url-file alert-url --heartbeat-url-file heartbeat-url
}`},
		{"5. Start the relay", "the reader has saved the keys, and clients trust Caddy's own authority", `
unset -f agentmbx
cp "$DOCS_ROOT/etc/agentmbx/relay.env" .
export SSL_CERT_FILE=$HOME/.local/share/caddy/pki/authorities/local/root.crt`},
		{"7. Invite hosts", "the relay is healthy, has drilled the bucket's copy and hides its metrics", `
agentmbx relay status
grep -qF '(the off-site copy)' "$DOCS_ROOT"/out/command-*
[ "$(curl -s -o /dev/null -w '%{http_code}' https://relay.example/metrics)" = 401 ]`},
	}},
	connectHosts,
	{page: "docs/start/routine.md", scenes: []scene{
		{"Check the relay", "the reply has arrived", `
[ "$(agentmbx next --home "$HOME/studio" --wait --timeout 5m --raw)" = Merged. ]`},
		{"Recover from a lost server", "the server is lost, and its only backup is older than the hosts", `
until [[ $(agentmbx relay status) == *"revocations up to date"* ]]; do sleep 0.1; done
systemctl stop agentmbx-relay
rm -r "$DOCS_ROOT/var/lib/agentmbx-relay" "$DOCS_ROOT/etc/agentmbx/relay.env"`},
		{"Upgrade", "the stolen host is still revoked, the alert channel works, and there is a new version", `
commit second
[[ $(agentmbx relay admin hosts list --state revoked) == *laptop* ]]
agentmbx relay admin alerts test ops`},
	}},
}

//test:slow
func TestOperatorsPath(t *testing.T) {
	t.Parallel()
	if runtime.GOOS == "darwin" {
		t.Skip("the hosts must trust Caddy's test authority through SSL_CERT_FILE, which Go ignores on macOS")
	}
	requireProgram(t, "bash", "caddy", "curl", "git", "grep", "install", "make")
	var alerts, heartbeats atomic.Int32
	s := newSession(t)
	proxy := "127.0.0.1:" + freePorts(t, 1)[0]
	port := s.rewrite.Replace("7374")
	s.rewrite = strings.NewReplacer("relay.example", proxy, "reverse_proxy 127.0.0.1:7374", "reverse_proxy "+testkit.DelayingProxy(t, "127.0.0.1:"+port), "7374", port,
		"my-bucket", s3test.Bucket, "https://s3.example.com", s3test.Start(t).URL)
	s.env = append(s.env, "DOCS_PROXY="+proxy, "DOCS_ALERT_URL="+countRequests(t, &alerts), "DOCS_HEARTBEAT_URL="+countRequests(t, &heartbeats))
	s.afterwards = `git -C "$DOCS_ROOT/origin" rev-parse HEAD | cmp - "$DOCS_STATE/installed.deb"`
	s.follow(operatorsPath)
	if alerts.Load() == 0 || heartbeats.Load() == 0 {
		t.Errorf("got %d alerts and %d heartbeats; want both", alerts.Load(), heartbeats.Load())
	}
}

// countRequests starts a server that accepts every request, and returns its URL.
func countRequests(t *testing.T, count *atomic.Int32) string {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		count.Add(1)
		w.Write([]byte("ok"))
	}))
	t.Cleanup(server.Close)
	return server.URL
}
