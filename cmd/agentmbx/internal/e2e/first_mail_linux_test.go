package e2e

//test:file raceprogram

import (
	"bytes"
	"net"
	"net/http"
	"net/http/httputil"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/agentmbx/agentmbx/relay/evidence/postgres/postgrestest"
)

// machine runs commands as a user of a fresh machine would: in an empty home folder, with
// no variables but a relay's schedules, and in its own network namespace unless netns is "".
type machine struct {
	t           *testing.T
	netns, home string
}

func (m machine) command(args ...string) *exec.Cmd {
	cmd := programIn(m.t, m.netns, args...)
	cmd.Dir, cmd.Env = m.home, []string{"HOME=" + m.home, "PATH=" + os.Getenv("PATH")}
	cmd.Env = append(cmd.Env, schedulesFor(args)...)
	return cmd
}

func (m machine) run(args ...string) string { return m.output(m.command(args...)) }

func (m machine) output(cmd *exec.Cmd) string {
	m.t.Helper()
	r := runToEnd(m.t, cmd)
	if r.code != 0 {
		m.t.Fatalf("%q: got exit code %d\n%s", cmd.Args, r.code, r.errw)
	}
	return strings.TrimSpace(r.out)
}

// onEachPrivateRelay runs test with a relay that relay init has made, on SQLite and as two replicas.
func onEachPrivateRelay(t *testing.T, test func(t *testing.T, n *networks, server machine)) {
	const address = relayAddr + ":" + relayPort
	initArgs := []string{"relay", "init", "--public-url", "http://" + address}
	for backend, startRelay := range map[string]func(t *testing.T, netns string) machine{
		"SQLite": func(t *testing.T, netns string) machine {
			server := machine{t, netns, t.TempDir()}
			server.run(initArgs...)
			spawn(t, server.command("relay", "serve"), startupLines)
			return server
		},
		"replicas": func(t *testing.T, netns string) machine {
			_, dsn, err := postgrestest.Shared(t).OwnedDatabase(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			first, second := machine{t, "", t.TempDir()}, machine{t, "", t.TempDir()}
			cmd := first.command(initArgs...)
			cmd.Env = append(cmd.Env, "MBX_RELAY_DATABASE_URL="+dsn)
			first.output(cmd)
			if out, err := exec.Command("cp", "-Rp", first.home+"/.", second.home).CombinedOutput(); err != nil {
				t.Fatalf("copy the settings: %v: %s", err, out)
			}
			var replicas []string
			for _, m := range []machine{first, second} {
				_, lines := spawn(t, m.command("relay", "serve", "--bind", "127.0.0.1", "--port", "0"), startupLines)
				replicas = append(replicas, strings.TrimPrefix(lines[1], "http://"))
			}
			alternateIn(t, netns, address, replicas)
			return second
		},
	} {
		t.Run(backend, func(t *testing.T) {
			t.Parallel()
			n := newNetworks(t)
			n.connect()
			test(t, n, startRelay(t, n.relay))
		})
	}
}

// TestFromNothingToMail runs the five commands that set up a private relay and pair two hosts
// which reach only that relay. All three machines have the same hostname.
//
//test:gate
func TestFromNothingToMail(t *testing.T) {
	t.Parallel()
	onEachPrivateRelay(t, func(t *testing.T, n *networks, server machine) {
		home, work := machine{t, n.home, t.TempDir()}, machine{t, n.work, t.TempDir()}

		invite := server.run("relay", "admin", "invites", "create", "--uses", "2")
		home.run("join", invite)
		link := home.run("pair", "--invite", invite)
		joined := work.run("join", link)

		inviter := regexp.MustCompile(`pair(?:ed|ing) with (\S+)`).FindStringSubmatch(joined)
		if inviter == nil {
			t.Fatalf("join printed %q; want the peer's name", joined)
		}
		work.run("send", "owner@"+inviter[1], "--subject", "from work", "--body", "text")
		for _, m := range []machine{home, work} {
			spawn(t, m.command("daemon"), daemonReady)
		}
		id := regexp.MustCompile(`(?m)^(\w{26}) .*from work`).FindStringSubmatch(home.run("inbox", "--wait", "--timeout", "5m"))
		if id == nil {
			t.Fatal("the first message in the inbox is not the one from work")
		}
		home.run("reply", id[1], "--body", "text")
		if got := work.run("inbox", "--wait", "--timeout", "5m"); !strings.Contains(got, "from work") {
			t.Errorf("got the inbox %q; want the reply", got)
		}

		stranger := machine{t, n.work, t.TempDir()}.command("join", invite)
		if out, _ := stranger.CombinedOutput(); stranger.ProcessState.ExitCode() != 3 || !bytes.Contains(out, []byte("spent")) {
			t.Errorf("a third host joins: got %s, %s; want exit code 3 for a spent invite", stranger.ProcessState, out)
		}
	})
}

// alternateIn listens at address in a namespace, and sends each request to the next replica.
func alternateIn(t *testing.T, netns, address string, replicas []string) {
	var l net.Listener
	if err := inNamespace(netns, func() (err error) { l, err = net.Listen("tcp", address); return err }); err != nil {
		t.Fatalf("listen in %s: %v", netns, err)
	}
	var requests atomic.Int64
	server := &http.Server{Handler: &httputil.ReverseProxy{
		Rewrite: func(r *httputil.ProxyRequest) {
			r.Out.URL.Scheme, r.Out.URL.Host = "http", replicas[int(requests.Add(1))%len(replicas)]
		},
		ErrorHandler: func(w http.ResponseWriter, _ *http.Request, _ error) { w.WriteHeader(http.StatusBadGateway) },
	}}
	go server.Serve(l)
	t.Cleanup(func() { server.Close() })
}
