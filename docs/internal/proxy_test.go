package docs_test

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/client"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// TestProxies moves mail and receipts between two hosts through real proxies,
// with the configurations in proxy.md.
//
//test:slow
func TestProxies(t *testing.T) {
	t.Parallel()
	configs := map[string][]string{}
	for _, b := range read(t, "docs/deploy/proxy.md").blocks {
		configs[b.lang] = append(configs[b.lang], b.text)
	}
	nginx, caddy := configs["nginx"][0], configs["caddyfile"]
	nginxPrefix := strings.Replace(nginx, "location / {", "location /mbx/ {", 1)
	for _, tc := range []struct{ name, program, config, prefix string }{
		{"nginx", "nginx", nginx, ""},
		{"nginx strips the prefix", "nginx", nginxPrefix, "/mbx"},
		{"nginx keeps the prefix", "nginx", strings.Replace(nginxPrefix, "7374/;", "7374;", 1), "/mbx"},
		{"default nginx", "nginx", "location / { proxy_pass http://127.0.0.1:7374; }", ""},
		{"nginx with a small body limit", "nginx", "location / { proxy_pass http://127.0.0.1:7374; client_max_body_size 256k; }", ""},
		{"Caddy", "caddy", caddy[0], ""},
		{"Caddy strips the prefix", "caddy", caddy[1], "/mbx"},
		{"Caddy keeps the prefix", "caddy", strings.Replace(caddy[1], "handle_path", "handle", 1), "/mbx"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			if testing.Short() && !strings.EqualFold(tc.name, tc.program) {
				t.Skip("a variant of the documented configuration: see make test-full")
			}
			program := findProxy(t, tc.program)
			r := proxyRig{t, t.TempDir(), testkit.Program(t)}
			port := freePorts(t, 2)
			url := "http://127.0.0.1:" + port[1] + tc.prefix
			r.start("http://127.0.0.1:"+port[0]+"/readyz", r.bin, "relay", "serve", "--store-dir", "store",
				"--bind", "127.0.0.1", "--port", port[0], "--public-url", url, "--trust-proxy=xff")
			r.start(url+"/readyz", program, r.configure(tc.program, strings.ReplaceAll(tc.config, "7374", port[0]), port[1])...)
			r.pairHosts(url)
			r.checkKeepAlives(url)
			r.exchangeMail(append(slices.Repeat([]int{60_000}, 12), 10)) // over 1 MiB once encoded
		})
	}
}

// findProxy returns the path of a proxy. If it is not installed, the test is
// skipped unless MBX_TEST_NGINX or MBX_TEST_CADDY is "required".
func findProxy(t *testing.T, name string) string {
	t.Helper()
	requireProgram(t)
	for _, candidate := range []string{name, "/usr/sbin/" + name} {
		if path, err := exec.LookPath(candidate); err == nil {
			return path
		}
	}
	if os.Getenv("MBX_TEST_"+strings.ToUpper(name)) == "required" {
		t.Fatalf("%s is required but not installed", name)
	}
	t.Skipf("%s is not installed", name)
	return ""
}

// proxyRig runs a relay, a proxy and the hosts aa and bb in one directory.
type proxyRig struct {
	*testing.T
	dir, bin string
}

const nginxMain = `daemon off; master_process off; pid nginx.pid; %s
events {}
http {
	access_log off;
	client_body_temp_path t1; proxy_temp_path t2; fastcgi_temp_path t3; uwsgi_temp_path t4; scgi_temp_path t5;
	server {
		listen 127.0.0.1:%s;
		%s
	}
}`

// configure writes a loopback-only configuration and returns the proxy's arguments.
func (r proxyRig) configure(program, config, port string) []string {
	if program == "caddy" {
		site := strings.Replace(config, "relay.example {", "http://127.0.0.1:"+port+" {\nbind 127.0.0.1", 1)
		return []string{"run", "--config", r.write("Caddyfile", "{\nadmin off\nauto_https off\n}\n"+site)}
	}
	owner := ""
	if g, err := user.LookupGroupId("0"); err == nil && os.Getuid() == 0 {
		owner = "user root " + g.Name + ";" // otherwise the user "nobody" owns nginx's temporary folders
	}
	return []string{"-p", r.dir, "-e", "stderr", "-c", r.write("nginx.conf", fmt.Sprintf(nginxMain, owner, port, config))}
}

func (r proxyRig) write(name, text string) (path string) {
	path = filepath.Join(r.dir, name)
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		r.Fatal(err)
	}
	return path
}

func (r proxyRig) command(program string, args ...string) *exec.Cmd {
	cmd := exec.Command(program, args...)
	cmd.Dir, cmd.Env = r.dir, append(testkit.DistantSchedules(), "HOME="+r.dir)
	return cmd
}

// start runs a server, and returns once readyURL responds with 200.
func (r proxyRig) start(readyURL, program string, args ...string) *testkit.Process {
	r.Helper()
	cmd := r.command(program, args...)
	cmd.Stderr = r.Output()
	p := testkit.Start(r.T, cmd)
	client := http.Client{Timeout: time.Minute}
	p.WaitUntil(readyURL+" is ready", func() bool {
		res, err := client.Get(readyURL)
		if err != nil {
			return false
		}
		res.Body.Close()
		return res.StatusCode == http.StatusOK
	})
	return p
}

// host runs a host command and returns its output.
func (r proxyRig) host(name string, args ...string) string {
	r.Helper()
	out, err := r.command(r.bin, append(args, "--home", name)...).CombinedOutput()
	if err != nil {
		r.Fatalf("%s: %v: %v\n%s", name, args, err, out)
	}
	return string(out)
}

// sync runs one daemon pass on each host, over the relay only.
func (r proxyRig) sync(names ...string) {
	for _, name := range names {
		r.Log(name, r.host(name, "daemon", "--once", "--no-lan"))
	}
}

func (r proxyRig) pairHosts(relayURL string) {
	for _, name := range []string{"aa", "bb"} {
		r.host(name, "init", "--name", name)
		r.host(name, "relay", "set", relayURL)
	}
	port := freePorts(r.T, 2)
	token := jsonStrings(r.host("aa", "pair", "--json"), "token")[0]
	daemon := r.start("http://127.0.0.1:"+port[0]+"/v1/status", r.bin, "daemon", "--home", "aa", "--lan-bind", "127.0.0.1", "--lan-port", port[0])
	r.host("bb", "join", "127.0.0.1:"+port[0], token, "--addr", "127.0.0.1:"+port[1])
	daemon.Kill()
	r.sync("aa", "bb")
}

// checkKeepAlives checks that a streamed poll's keep-alive passes the proxy before its page does.
func (r proxyRig) checkKeepAlives(relayURL string) {
	ctx, cancel := context.WithTimeout(r.Context(), time.Minute)
	defer cancel()
	relayClient := testkit.Must(client.New(relayURL, client.Options{}))
	defer relayClient.Close()
	caller := client.Caller{Host: "streamer", Key: testkit.Must(wire.GenerateKey())}
	testkit.NoError(r, relayClient.Enrol(ctx, caller, "", testkit.Must(relayClient.Challenge(ctx, caller)), nil))
	info := testkit.Must(relayClient.Info(ctx, &caller))
	q := client.PageQuery{Wait: 5 * time.Second, Stream: info.MaxStream, WatchInfo: true, InfoTag: info.Tag}
	keepAlives := 0
	page, err := relayClient.PollPage(ctx, caller, q, func(keepAlive bool) error {
		if !keepAlive {
			return nil
		}
		keepAlives++
		return r.command(r.bin, "relay", "admin", "hosts", "revoke", "streamer", "--yes", "--reason", "test", "--store-dir", "store").Run()
	})
	testkit.NoError(r, err)
	testkit.Equal(r, "keep-alives", keepAlives, 1)
	testkit.Equal(r, "tag of the page that ends a revoked host's poll", page.InfoTag, "")
}

// exchangeMail queues one message per body size and checks that each arrives
// once and is confirmed.
func (r proxyRig) exchangeMail(sizes []int) {
	var want []string
	for i, size := range sizes {
		want = append(want, fmt.Sprintf("m%02d", i))
		r.host("aa", "send", "owner@bb", "--subject", want[i], "--body-file", r.write("body", strings.Repeat("x", size)))
	}
	r.sync("aa", "bb", "aa", "bb", "aa")
	got := jsonStrings(r.host("bb", "inbox", "--json"), "subject")
	slices.Sort(got)
	if !slices.Equal(got, want) {
		r.Errorf("inbox: got %v; want %v", got, want)
	}
	states := jsonStrings(r.host("aa", "sent", "--json"), "state")
	if !slices.Equal(states, slices.Repeat([]string{"confirmed", "delivered"}, len(sizes))) {
		r.Errorf("sent: got %v; want %d messages confirmed and delivered", states, len(sizes))
	}
}

// jsonStrings returns the values of all string members with a name, at any depth.
func jsonStrings(doc, name string) (values []string) {
	for _, m := range regexp.MustCompile(`"`+name+`":\s*"([^"]*)"`).FindAllStringSubmatch(doc, -1) {
		values = append(values, m[1])
	}
	return values
}
