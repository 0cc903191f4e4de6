package e2e

//test:file raceprogram

import (
	"bufio"
	"bytes"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cli/relaycmd"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// A second relay on the same store waits and logs which process holds the lock. When the
// first is killed, it takes over with the same epoch.
//
//test:smoke
func TestSecondServeTakesOver(t *testing.T) {
	dir := t.TempDir()
	first := serve(t, dir, "RAILWAY_DEPLOYMENT_ID=dep-1")
	second := start(t, dir)
	host, err := os.Hostname()
	if err != nil {
		t.Fatal(err)
	}
	testkit.WaitUntil(t, "the second says that it waits, and for whom", func() bool {
		output := second.Output.String()
		return strings.Contains(output, fmt.Sprintf("pid=%d", first.Cmd.Process.Pid)) &&
			strings.Contains(output, "host="+host) && strings.Contains(output, "deployment=dep-1")
	})
	first.Kill()
	killed := time.Now()
	second.awaitServing()
	t.Logf("took over %s after the kill", time.Since(killed))
	if second.epoch != first.epoch {
		t.Errorf("got epoch %s; want %s", second.epoch, first.epoch)
	}
}

// A clean stop ends long polls first, exits 0, and leaves no socket behind.
//
//test:smoke
func TestStopsCleanly(t *testing.T) {
	for _, sig := range []syscall.Signal{syscall.SIGTERM, syscall.SIGINT} {
		t.Run(sig.String(), func(t *testing.T) {
			dir := t.TempDir()
			p := serve(t, dir)
			host := newClient("host")
			host.enrol(t, p.url)
			polled := make(chan error, 1)
			go func() {
				_, code, err := host.pull(p.url, 0, "&wait=25")
				if err == nil && code != 200 {
					err = fmt.Errorf("status %d", code)
				}
				polled <- err
			}()
			testkit.WaitUntil(t, "a long poll waits", func() bool {
				_, out, _ := command(t, nil, "relay", "status", "--json", "--store-dir", dir)
				return strings.Contains(out, `"long_polls": 1`)
			})
			p.Signal(sig)
			if err := <-polled; err != nil {
				t.Errorf("long poll: got %v; want an empty answer", err)
			}
			if code := p.Wait(); code != 0 {
				t.Errorf("got exit code %d; want 0\n%s", code, p.Output)
			}
			if _, err := os.Stat(filepath.Join(dir, "admin.sock")); !os.IsNotExist(err) {
				t.Errorf("admin.sock: got %v; want it gone", err)
			}
		})
	}
}

// The store's folder and files are private to their owner, regardless of the umask.
func TestStoreFileModes(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "store")
	p := serve(t, dir)
	defer p.Kill()
	if st, err := os.Stat(dir); err != nil || st.Mode().Perm() != 0o700 {
		t.Errorf("folder: got %v, %v; want mode 0700", st.Mode(), err)
	}
	for _, name := range []string{"relay.db", "relay.db-wal", "relay.db-shm", "relay.key", "relay.lock", "admin.sock", "reserve"} {
		if st, err := os.Stat(filepath.Join(dir, name)); err != nil {
			t.Errorf("%s: %v", name, err)
		} else if st.Mode().Perm() != 0o600 {
			t.Errorf("%s: got mode %v; want 0600", name, st.Mode().Perm())
		}
	}
}

// The relay uses the key in MBX_RELAY_KEY, never writes it to disk, and erases it from its
// environment.
func TestKeyFromEnvironment(t *testing.T) {
	key, err := wire.GenerateKey()
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	p := serve(t, dir, "MBX_RELAY_KEY="+key.Seed())
	if got := relayKey(t, p.url); got != key.Public() {
		t.Errorf("got relay key %s; want %s", got, key.Public())
	}
	if runtime.GOOS == "linux" {
		b, err := os.ReadFile(fmt.Sprintf("/proc/%d/environ", p.Cmd.Process.Pid))
		if err != nil {
			t.Fatal(err)
		}
		if !bytes.Contains(b, []byte("MBX_RELAY_LIMIT_PUSHES")) {
			t.Errorf("environ: got %d bytes without what was set; want the rest of it untouched", len(b))
		}
		if bytes.Contains(b, []byte(key.Seed())) {
			t.Error("the key stands in /proc/PID/environ")
		}
	}
	if _, err := os.Stat(filepath.Join(dir, "relay.key")); !os.IsNotExist(err) {
		t.Errorf("relay.key: got %v; want none", err)
	}
	p.Kill()
	code, out, errw := command(t, nil, "relay", "serve", "--port", "0", "--store-dir", dir)
	if code != 3 || !strings.Contains(errw, "MBX_RELAY_KEY") {
		t.Errorf("without its key: got code %d, %q; want 3 and what to do", code, errw)
	}
	other, _ := wire.GenerateKey()
	code, out2, errw2 := command(t, []string{"MBX_RELAY_KEY=" + other.Seed()}, "relay", "serve", "--port", "0", "--store-dir", dir)
	if code != 3 || !strings.Contains(errw2, key.Public().Fingerprint()) {
		t.Errorf("with another key: got code %d, %q; want 3 and the fingerprint of the store's", code, errw2)
	}
	code, out3, errw3 := command(t, []string{"MBX_RELAY_KEY=" + other.Seed()[:30] + "!!"}, "relay", "serve", "--port", "0", "--store-dir", dir)
	if code != 1 {
		t.Errorf("with junk: got code %d; want 1", code)
	}
	for _, s := range []string{out, errw, out2, errw2, out3, errw3} {
		for _, secret := range []string{key.Seed(), other.Seed(), other.Seed()[:30]} {
			if strings.Contains(s, secret) {
				t.Errorf("a message shows key material: %q", s)
			}
		}
	}
}

// Operator commands go through the running relay. If none is running, they lock the store
// and use it directly.
//
//test:smoke
func TestOperatorCommands(t *testing.T) {
	dir := t.TempDir()
	if code, _, errw := command(t, nil, "relay", "status", "--store-dir", dir); code != 5 || !strings.Contains(errw, "no relay is running") {
		t.Errorf("status without a store: got code %d, %q; want 5", code, errw)
	}
	if code, _, errw := command(t, nil, "relay", "log", "--store-dir", dir); code != 4 || !strings.Contains(errw, "there is no store") {
		t.Errorf("log without a store: got code %d, %q; want 4", code, errw)
	}
	p := serve(t, dir)
	code, out, errw := command(t, nil, "relay", "status", "--json", "--store-dir", dir)
	var facts relaycmd.StatusOutput
	if err := json.Unmarshal([]byte(out), &facts); err != nil || code != 0 || !facts.Running || !facts.Healthy || facts.Relay.Epoch != p.epoch {
		t.Errorf("status: got code %d, %q, %q, %v; want 0 and the epoch %s", code, out, errw, err, p.epoch)
	}
	code, out, errw = command(t, nil, "relay", "rotate-epoch", "--reason", "a test", "--store-dir", dir)
	m := regexp.MustCompile(`^epoch (\S+)\n$`).FindStringSubmatch(out)
	if code != 0 || m == nil || m[1] == p.epoch {
		t.Fatalf("rotate-epoch: got code %d, %q, %q; want 0 and a new epoch", code, out, errw)
	}
	if got := infoEpoch(t, p.url); got != m[1] {
		t.Errorf("the running relay has epoch %s; want %s", got, m[1])
	}
	p.Kill()
	code, out, errw = command(t, nil, "relay", "rotate-epoch", "--store-dir", dir)
	if code != 0 || out == "epoch "+m[1]+"\n" {
		t.Errorf("rotate-epoch without a relay: got code %d, %q, %q; want 0 and a new epoch", code, out, errw)
	}
	code, out, _ = command(t, nil, "relay", "log", "--json", "--op", "rotate-epoch", "--store-dir", dir)
	var entries []struct {
		Op      string
		Receipt struct{ From, To, Actor, Reason string }
	}
	if err := json.Unmarshal([]byte(out), &entries); err != nil || code != 0 || len(entries) != 2 {
		t.Fatalf("log: got code %d, %q, %v; want 0 and two entries", code, out, err)
	}
	if r := entries[1].Receipt; r.From != p.epoch || r.To != m[1] || r.Reason != "a test" || !strings.HasPrefix(r.Actor, "cli:") {
		t.Errorf("the first rotation: got %+v; want from, to, actor and reason", r)
	}
	again := serve(t, dir)
	if want := strings.TrimSpace(strings.TrimPrefix(entries[0].Receipt.To, "")); again.epoch != want {
		t.Errorf("served after it: got epoch %s; want %s", again.epoch, want)
	}
}

// If the store's path is too long for a socket, the relay puts the socket in a private
// temporary folder.
func TestLongStorePath(t *testing.T) {
	dir := filepath.Join(t.TempDir(), strings.Repeat("long-", 25))
	p := serve(t, dir)
	if code, out, errw := command(t, nil, "relay", "status", "--details", "--store-dir", dir); code != 0 || !strings.Contains(out, p.epoch) {
		t.Errorf("status: got code %d, %q, %q; want 0", code, out, errw)
	}
	addr, err := os.ReadFile(filepath.Join(dir, "admin.addr"))
	if err != nil {
		t.Fatal(err)
	}
	private := filepath.Dir(strings.TrimSpace(string(addr)))
	if st, err := os.Stat(private); err != nil || st.Mode().Perm() != 0o700 {
		t.Errorf("%s: got %v, %v; want a folder of mode 0700", private, st, err)
	}
	p.Signal(syscall.SIGTERM)
	p.Wait()
	if _, err := os.Stat(private); !os.IsNotExist(err) {
		t.Errorf("%s: got %v; want it gone", private, err)
	}
}

// If its port is in use, the relay exits 1 and names the port.
func TestPortTaken(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	port := fmt.Sprint(l.Addr().(*net.TCPAddr).Port)
	code, _, errw := command(t, nil, "relay", "serve", "--port", port, "--store-dir", t.TempDir())
	if code != 1 || !strings.Contains(errw, port) {
		t.Errorf("got code %d, %q; want 1 and the port", code, errw)
	}
}

// With JSON logging, each line of stdout is an object with the "message" and "level" fields
// that hosting platforms expect.
func TestJSONLogs(t *testing.T) {
	dir := t.TempDir()
	p := startRelay(t, plainProgram(t, []string{"MBX_LOG_FORMAT=json"}, "relay", "serve", "--store-dir", dir, "--port", "0"))
	p.WaitUntil("it serves", func() bool { return strings.Contains(p.stdout.String(), `"message":"serving"`) })
	p.Stop()
	for line := range strings.Lines(p.stdout.String()) {
		var rec map[string]any
		if err := json.Unmarshal([]byte(line), &rec); err != nil || rec["message"] == nil || rec["level"] != "info" {
			t.Errorf("got line %q, %v; want JSON with message and level", line, err)
		}
	}
}

// A relay that is waiting for the store's lock exits 0 on SIGTERM.
func TestStopWhileWaiting(t *testing.T) {
	dir := t.TempDir()
	first := serve(t, dir)
	second := start(t, dir)
	second.WaitForText("waiting", 1)
	second.Stop()
	if got := infoEpoch(t, first.url); got != first.epoch {
		t.Errorf("the first: got epoch %s; want %s", got, first.epoch)
	}
}

// Even if the lock file is deleted, a second relay detects the first through its socket.
func TestLockFileRemoved(t *testing.T) {
	dir := t.TempDir()
	first := serve(t, dir)
	if err := os.Remove(filepath.Join(dir, "relay.lock")); err != nil {
		t.Fatal(err)
	}
	code, _, errw := command(t, nil, "relay", "serve", "--port", "0", "--store-dir", dir)
	if code != 3 || !strings.Contains(errw, "is still running") {
		t.Errorf("got code %d, %q; want 3", code, errw)
	}
	if code, _, errw := command(t, nil, "relay", "status", "--store-dir", dir); code != 0 {
		t.Errorf("status of the first: got code %d, %q; want 0", code, errw)
	}
	if got := infoEpoch(t, first.url); got != first.epoch {
		t.Errorf("the first: got epoch %s; want %s", got, first.epoch)
	}
}

// If the socket is deleted, status still reports the running relay's process.
func TestStatusWithoutSocket(t *testing.T) {
	dir := t.TempDir()
	p := serve(t, dir)
	if err := os.Remove(filepath.Join(dir, "admin.sock")); err != nil {
		t.Fatal(err)
	}
	code, _, errw := command(t, nil, "relay", "status", "--store-dir", dir)
	if code != 5 || !strings.Contains(errw, fmt.Sprintf("pid %d", p.Cmd.Process.Pid)) {
		t.Errorf("got code %d, %q; want 5 and the process", code, errw)
	}
}

// If its store is deleted or replaced, the relay refuses mail and reports the problem at
// once. It resumes when the same store is back.
//
//test:smoke
func TestStoreRemovedWhileServing(t *testing.T) {
	for name, take := range map[string]func(dir string) error{
		"deleted":          os.RemoveAll,
		"its file deleted": func(dir string) error { return os.Remove(filepath.Join(dir, "relay.db")) },
		"moved away":       func(dir string) error { return os.Rename(filepath.Join(dir, "relay.db"), filepath.Join(dir, "away")) },
		"replaced": func(dir string) error {
			b, err := os.ReadFile(filepath.Join(dir, "relay.db"))
			if err != nil {
				return err
			}
			path := filepath.Join(dir, "other")
			if err := os.WriteFile(path, b, 0o600); err != nil {
				return err
			}
			return os.Rename(path, filepath.Join(dir, "relay.db"))
		},
	} {
		t.Run(name, func(t *testing.T) {
			dir := filepath.Join(t.TempDir(), "store")
			p := serve(t, dir)
			alpha, beta := newClient("alpha"), newClient("beta")
			alpha.enrol(t, p.url)
			beta.enrol(t, p.url)
			if err := take(dir); err != nil {
				t.Fatal(err)
			}
			if status, problems := readiness(t, p.url); status != 503 || !strings.Contains(strings.Join(problems, "; "), "was moved, deleted or replaced") {
				t.Errorf("health: got %d, %q; want 503 and the reason", status, problems)
			}
			var reply struct{ Code string }
			in := map[string]any{"items": []pushItem{alpha.item(beta)}}
			code, err := alpha.call(p.url, "POST", "/v2/relay/items", in, &reply)
			if err != nil || code != 503 || reply.Code != "STORE_GONE" {
				t.Errorf("push: got %d %q, %v; want 503 STORE_GONE", code, reply.Code, err)
			}
			if name != "moved away" {
				return
			}
			if err := os.Rename(filepath.Join(dir, "away"), filepath.Join(dir, "relay.db")); err != nil {
				t.Fatal(err)
			}
			if status, problems := readiness(t, p.url); status != 200 || len(problems) > 0 {
				t.Errorf("health with the store back: got %d, %q; want 200", status, problems)
			}
		})
	}
}

// The relay makes a world-readable key file private, and removes a partial key file left by
// a crash.
func TestKeyFileIsMadePrivate(t *testing.T) {
	dir := t.TempDir()
	key, err := wire.GenerateKey()
	if err != nil {
		t.Fatal(err)
	}
	path, partial := filepath.Join(dir, "relay.key"), filepath.Join(dir, "relay.key.1.partial")
	for _, p := range []string{path, partial} {
		if err := os.WriteFile(p, wire.FormatKeyFile(key), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	old := time.Now().Add(-time.Hour)
	if err := os.Chtimes(partial, old, old); err != nil {
		t.Fatal(err)
	}
	p := serve(t, dir)
	if got := relayKey(t, p.url); got != key.Public() {
		t.Errorf("got relay key %s; want %s", got, key.Public())
	}
	if st, err := os.Stat(path); err != nil || st.Mode().Perm() != 0o600 {
		t.Errorf("relay.key: got %v, %v; want mode 0600", st.Mode(), err)
	}
	if _, err := os.Stat(partial); !os.IsNotExist(err) {
		t.Errorf("partial: got %v; want it gone", err)
	}
	if st, err := os.Stat(dir); err != nil || st.Mode().Perm() != 0o700 {
		t.Errorf("folder: got %v, %v; want mode 0700", st.Mode(), err)
	}
}

// The signed payload of a body of quotes has twice its size. That of control characters would
// have six times, so they are refused first. Concurrent requests must not multiply the memory.
// The race detector would distort that measurement.
//
//test:norace
func TestSignatureCheckOfHostileBodiesIsBounded(t *testing.T) {
	p := serve(t, t.TempDir(), "GOGC=", "GOMAXPROCS=") // measure with the runtime's defaults
	host := newClient("host")
	host.enrol(t, p.url)
	var all sync.WaitGroup
	for i := range 16 {
		body, want := bytes.Repeat([]byte{"\"\x01"[i%2]}, 8<<20), []int{401, 400}[i%2]
		all.Go(func() {
			req, err := http.NewRequest("POST", p.url+"/v2/relay/items", bytes.NewReader(body))
			if err != nil {
				t.Error(err)
				return
			}
			ts, _ := wire.SignHop(host.Key, "POST", "/v2/relay/items", nil, time.Now())
			req.Header.Set(wire.HeaderKey, host.Pub().String())
			req.Header.Set(wire.HeaderTS, ts)
			req.Header.Set(wire.HeaderSig, wire.EncodeBase64(make([]byte, 64)))
			resp, err := host.http.Do(req)
			if err != nil {
				t.Error(err)
				return
			}
			resp.Body.Close()
			if resp.StatusCode != want && resp.StatusCode != 503 {
				t.Errorf("got %d; want %d, or 503 BUSY", resp.StatusCode, want)
			}
		})
	}
	all.Wait()
	if runtime.GOOS != "linux" {
		return
	}
	b, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", p.Cmd.Process.Pid))
	if err != nil {
		t.Fatal(err)
	}
	m := regexp.MustCompile(`VmHWM:\s+(\d+) kB`).FindSubmatch(b)
	if m == nil {
		t.Fatalf("no VmHWM in %s", b)
	}
	if kb, _ := strconv.Atoi(string(m[1])); kb > 400<<10 {
		t.Errorf("got a peak of %d MiB; want at most 400", kb>>10)
	}
}

// A second signal ends the relay without waiting for open requests.
func TestSecondSignalEndsAtOnce(t *testing.T) {
	p := serve(t, t.TempDir())
	host := newClient("host")
	host.enrol(t, p.url)
	addr := strings.TrimPrefix(p.url, "http://")
	c, err := net.Dial("tcp", addr) // an unfinished request delays the shutdown
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	ts, sig := wire.SignHop(host.Key, "POST", "/v2/relay/ack", nil, time.Now())
	fmt.Fprintf(c, "POST /v2/relay/ack HTTP/1.1\r\nHost: x\r\nExpect: 100-continue\r\nContent-Length: 10\r\n%s: %s\r\n%s: %s\r\n%s: %s\r\n\r\n",
		wire.HeaderKey, host.Pub(), wire.HeaderTS, ts, wire.HeaderSig, sig)
	// The relay sends 100 Continue once its handler is reading the body.
	if line, err := bufio.NewReader(c).ReadString('\n'); !strings.Contains(line, "100 Continue") {
		t.Fatalf("got %q, %v; want 100 Continue", line, err)
	}
	p.Signal(syscall.SIGTERM)
	testkit.WaitUntil(t, "the port is closed", func() bool {
		c, err := net.Dial("tcp", addr)
		if err == nil {
			c.Close()
		}
		return err != nil
	})
	p.Signal(syscall.SIGTERM)
	if code := p.Wait(); code != -1 {
		t.Errorf("got exit code %d; want the end by the signal itself\n%s", code, p.Output)
	}
}
