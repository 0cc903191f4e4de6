package compat

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/backup/offsite/s3test"
)

// A deployment is a fixture with hosts, such as that of 0.8.0: a relay that relay init set up, with its bucket, its
// hosts and its operator's contexts. The relay gets its settings only from the fixture's files.
//
// Those files and the links name servers such as relay.invalid. A proxy passes their
// requests to the test's servers.
type deployment struct {
	*fixture
	bucket  *s3test.Server
	servers sync.Map // addresses, by host name
}

func newDeployment(t *testing.T, b build) *deployment {
	return serveDeployment(unpack(t, b, fixture080))
}

// serveDeployment starts the bucket and the proxy for an unpacked fixture.
func serveDeployment(f *fixture) *deployment {
	d := &deployment{fixture: f}
	d.bucket = d.uploadBucket()
	d.servers.Store("bucket.invalid", strings.TrimPrefix(d.bucket.URL, "http://"))
	d.startProxy()
	d.redirectAlerts("ops")
	return d
}

// replaceIn replaces text, such as a loopback address or a path, in one of the fixture's files.
func (d *deployment) replaceIn(file, old, new string) {
	text := readFile(d.t, d.dir, file)
	if !strings.Contains(text, old) {
		d.t.Fatalf("%s does not name %s", file, old)
	}
	check(d.t, os.WriteFile(filepath.Join(d.dir, file), []byte(strings.ReplaceAll(text, old, new)), 0o600))
}

func (d *deployment) startProxy() {
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		addr, known := d.servers.Load(r.Host)
		if !known {
			http.Error(w, "no server is called "+r.Host, http.StatusBadGateway)
			return
		}
		// The server closes the body when the response begins. A transport that is still reading it would then cut the response off.
		body, err := io.ReadAll(r.Body)
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		r.Body = io.NopCloser(bytes.NewReader(body))
		forward := httputil.ReverseProxy{Rewrite: func(p *httputil.ProxyRequest) { p.Out.URL.Host = addr.(string) }}
		forward.ServeHTTP(w, r)
	}))
	d.t.Cleanup(proxy.Close)
	d.env = append(d.env, "HTTP_PROXY="+proxy.URL)
}

// start serves the relay at its old and its new URL.
func (d *deployment) start() server {
	relay := d.startRelay()
	d.servers.Store("relay.invalid", relay.addr)
	d.servers.Store("moved.invalid", relay.addr)
	return relay
}

func (d *deployment) link(name string) string {
	return strings.TrimSpace(readFile(d.t, d.dir, "links", name))
}

func (d *deployment) host(name string) host {
	return host{d.with("MBX_HOME=" + name), name, name + "-agent"}
}

// operator returns the operator's shell, with its contexts pointed at relay.
func (d *deployment) operator(relay server) *sandbox {
	const contexts = "operator/.config/agentmbx/contexts.yaml"
	d.replaceIn(contexts, "/srv/fixture", d.dir)
	d.replaceIn(contexts, "http://127.0.0.1:26901", relay.adminURL())
	return d.with("HOME="+filepath.Join(d.dir, "operator"), "MBX_RELAY_DIR=")
}

// keepOnlyTheSavedFile loses the volume, and puts back the file that relay init says to save.
func (d *deployment) keepOnlyTheSavedFile() {
	dir := filepath.Join(d.dir, "relay")
	saved := readFile(d.t, dir, "agentmbx.env")
	check(d.t, os.RemoveAll(dir))
	check(d.t, os.Mkdir(dir, 0o700))
	check(d.t, os.WriteFile(filepath.Join(dir, "agentmbx.env"), []byte(saved), 0o600))
	d.turnSchedulesOff()
}

// newMigratedDeployment is like newDeployment, after 0.8.0 has moved the store to PostgreSQL.
func newMigratedDeployment(t *testing.T, b build) *deployment {
	f, migrated := unpackAsWritten(t, b, fixture080), unpackAsWritten(t, b, fixture080Copies)
	check(t, os.Remove(filepath.Join(f.dir, "relay/relay.db")))
	check(t, tool(migrated.dir, "cp", "-Rp", "migrated/.", f.dir))
	f.postponeExpiry(time.Since(writtenAt[fixture080]))
	server, dsn := newDatabase(t)
	server.Exec(t, dsn, readFile(t, f.dir, "postgres.sql"))
	d := serveDeployment(f)
	d.replaceIn("relay/agentmbx.env", "\nMBX_RELAY_KEY=", "\nMBX_RELAY_DATABASE_URL="+dsn+"\nMBX_RELAY_KEY=")
	return d
}

func (d *deployment) observeLists() map[string]any {
	lists := map[string]any{"move": d.json("relay admin move")}
	for name, command := range map[string]string{
		"hosts":   "hosts list",
		"invites": "invites list",
		"tokens":  "tokens list",
		"items":   "items list --target studio",
		"held":    "quarantine list --kind held",
		"denials": "deny list",
	} {
		lists[name] = listAt(d.json("relay admin "+command), "items")
	}
	return lists
}

func TestStoredDeployment(t *testing.T) {
	t.Parallel()
	for name, open := range map[string]func(*testing.T, build) *deployment{"SQLite": newDeployment, "PostgreSQL": newMigratedDeployment} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := open(t, current)
			relay := d.start()
			d.expectObserved("lists", d.observeLists())
			d.checkAccess(relay, "spent", "revoked")
			d.host("guest").run("join --name guest --timeout 1m", d.link("invite"))
			d.checkHolds("held", "held late")
			d.checkPairing(d.host("tablet"))

			phone := d.host("phone")
			phone.run("join --name phone --timeout 1m", d.link("pair"))
			phone.run("mailbox add", phone.mailbox)
			d.checkPairing(phone)
			d.checkMove()
			d.checkBucket()
		})
	}
}

// Whatever is called "late" in the fixture happened after the backup, so only the bucket's
// incremental records have it. A recovery keeps the invite for several uses, and holds what was discarded since.
func TestRecoveryOfStoredDeployment(t *testing.T) {
	t.Parallel()
	for name, restore := range map[string]func(*deployment){
		"at start": func(*deployment) {},
		"by hand":  func(d *deployment) { d.run("relay restore", bucketURL) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := newDeployment(t, current)
			d.keepOnlyTheSavedFile()
			restore(d)
			relay := d.start()
			lists := d.observeLists()
			for _, section := range []string{"hosts", "tokens", "items", "denials", "move"} {
				d.expectObserved("lists."+section, lists[section])
			}
			d.checkAccess(relay, "spent", "revoked")
			d.host("guest").run("join --name guest --timeout 1m", d.link("invite"))
			d.checkHolds("discarded late", "held", "held late")
			d.checkPairing(d.host("tablet"))
			d.checkMove()
			d.checkBucket()
		})
	}
}

func TestStoredDeploymentWhileStopped(t *testing.T) {
	t.Parallel()
	d := newDeployment(t, current)
	d.expectObserved("lists", d.observeLists())
	d.run("relay config check --probe")
	d.run("relay drill")
}

// checkAccess tries every host's key, every admin token and the invites that must not work.
func (d *deployment) checkAccess(relay server, endedInvites ...string) {
	d.checkContexts(relay)
	for host := range d.keys {
		d.expect("enrolments."+host, d.enrol(relay, host, ""))
	}
	outsider := d.host("outsider")
	for _, link := range endedInvites {
		if code, _ := outsider.try("join --name outsider --timeout 1s " + d.link(link)); code == 0 {
			d.t.Errorf("a host joined with the %s invite", link)
		}
	}
	if link := d.run("relay admin invites create"); !strings.HasPrefix(link, "mbxlink1") {
		d.t.Errorf("a new invite: got %q; want a link, as agentmbx.env asks", link)
	}
}

func (d *deployment) checkContexts(relay server) {
	operator := d.operator(relay)
	_, status := operator.try("relay status")
	d.expect("fingerprint", at(status, "relay.fingerprint"))
	for context, want := range map[string]string{"prod": "write", "watch": "read", "retired": "none", "late": "none", "local": "write"} {
		got := "none"
		if code, _ := operator.try("relay admin tokens list --context " + context); code == 0 {
			got = "read"
		}
		if code, _ := operator.try("relay admin invites create --context " + context); code == 0 {
			got = "write"
		}
		if got != want {
			d.t.Errorf("access with the context %s: got %s; want %s", context, got, want)
		}
	}
}

// awaitMail runs to's daemon until its mailbox has exactly the messages with these subjects.
func awaitMail(to host, want ...string) {
	to.t.Helper()
	eventually(to.t, func() error {
		to.run("daemon --once --no-lan")
		var got []string
		for _, m := range listAt(to.json("inbox --all", to.mailbox), "messages") {
			got = append(got, textAt(m, "subject"))
		}
		if slices.Sort(got); !slices.Equal(got, want) {
			return fmt.Errorf("mail at %s: got %q; want %q", to.name, got, want)
		}
		return nil
	})
}

// checkHolds requires that the held messages arrive only once they are released.
func (d *deployment) checkHolds(subjects ...string) {
	studio := d.host("studio")
	awaitMail(studio, "queued")
	for _, held := range listAt(d.json("relay admin quarantine list --kind held"), "items") {
		d.run("relay admin items release --yes --reason test studio", textAt(held, "item.seq"))
	}
	awaitMail(studio, append(subjects, "queued")...)
}

// checkPairing completes the pairing of a host that has used one of laptop's links.
func (d *deployment) checkPairing(joined host) {
	laptop := d.host("laptop")
	sync := func() {
		laptop.run("daemon --once --no-lan")
		joined.run("daemon --once --no-lan")
	}
	sync()
	exchange(d.t, joined, laptop, sync)
}

// checkMove retires the old URL. desktop had followed the move already, and the others have since.
func (d *deployment) checkMove() {
	d.servers.Delete("relay.invalid")
	for _, name := range []string{"desktop", "laptop", "studio"} {
		want := map[string]any{"relay_url": "http://moved.invalid", "relay.state": "ok"}
		if got := d.host(name).json("daemon --once --no-lan"); !matches(got, want) {
			d.t.Errorf("the daemon of %s: got %v; want %v", name, got, want)
		}
	}
}

// checkBucket requires that the relay continues the release's backups, and takes the release's
// marker for its own.
func (d *deployment) checkBucket() {
	d.run("relay backup")
	d.run("relay drill")
	_, status := d.try("relay status")
	backups, err := strconv.Atoi(textAt(status, "relay.offsite.backups"))
	check(d.t, err)
	if backups < 2 {
		d.t.Errorf("got %d backups in the bucket; want the release's and a new one", backups)
	}
	for _, condition := range listAt(status, "relay.conditions") {
		// Other conditions come with the fixture's age, such as that of a clock jump.
		if id := textAt(condition, "id"); strings.HasPrefix(id, "bucket-") || id == "recovery-degraded" {
			d.t.Errorf("got the condition %v", condition)
		}
	}
}
