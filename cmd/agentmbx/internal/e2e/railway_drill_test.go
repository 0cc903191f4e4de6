package e2e

import (
	"encoding/json"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cli/relaycmd"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/railway"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// railwayService simulates a Railway service with a volume, variables and deployments. Each
// container has its own address, as it does behind Railway's proxy.
type railwayService struct {
	t      *testing.T
	volume string
	vars   []string
}

func newRailwayService(t *testing.T) *railwayService {
	t.Helper()
	key, err := wire.GenerateKey()
	if err != nil {
		t.Fatal(err)
	}
	s := &railwayService{t: t, volume: filepath.Join(t.TempDir(), "data")}
	if err := os.MkdirAll(filepath.Join(s.volume, "lost+found"), 0o755); err != nil {
		t.Fatal(err)
	}
	s.vars = []string{
		"RAILWAY_ENVIRONMENT_NAME=production", "RAILWAY_SERVICE_NAME=relay", "RAILWAY_VOLUME_MOUNT_PATH=" + s.volume, "RAILWAY_VOLUME_NAME=relay-volume",
		"RAILWAY_PUBLIC_DOMAIN=relay.up.railway.app", "MBX_RELAY_KEY=" + key.Seed(), "MBX_RELAY_DIR=", "MBX_LOG_FORMAT=",
	}
	return s
}

// deployment is a container of the service.
type deployment struct {
	*process
	env []string
}

// container returns the start command, environment and URL of a new deployment.
func (s *railwayService) container(id string, vars ...string) (*exec.Cmd, []string, string) {
	port := quietPort(s.t)
	env := append(append([]string{"PORT=" + port, "RAILWAY_DEPLOYMENT_ID=" + id}, s.vars...), vars...)
	cmd := program(s.t, "relay", "serve")
	cmd.Env = append(cmd.Env, env...)
	return cmd, env, "http://127.0.0.1:" + port
}

// deploy starts a deployment and waits for a line of its log.
func (s *railwayService) deploy(id, line string, vars ...string) *deployment {
	s.t.Helper()
	cmd, env, url := s.container(id, vars...)
	p, _ := spawn(s.t, cmd, regexp.MustCompile(line))
	p.url = url
	return &deployment{p, env}
}

// remove ends a deployment as Railway does with no draining time, by SIGTERM and an
// immediate SIGKILL.
func (d *deployment) remove() {
	_ = d.Cmd.Process.Signal(syscall.SIGTERM)
	d.Kill()
}

// ssh runs a command in the deployment.
func (d *deployment) ssh(want int, args ...string) string {
	d.t.Helper()
	code, out, errw := command(d.t, d.env, args...)
	if code != want {
		d.t.Fatalf("%q: got code %d, %s%s; want %d", args, code, out, errw, want)
	}
	return out + errw
}

// TestHostedRestoreDrill follows the runbook's restore drill on a simulated Railway: first
// start, mail, snapshot, backup, a killed container, a restoring deployment and the
// comparison. The new deployment must wait while the old one holds the volume.
func TestHostedRestoreDrill(t *testing.T) {
	t.Parallel()
	s := newRailwayService(t)
	const serving = `"message":"serving"`

	// Without MBX_RELAY_INIT, the relay refuses an empty volume and writes nothing to it.
	cmd, env, _ := s.container("dep-0")
	out, _ := cmd.CombinedOutput()
	if code := cmd.ProcessState.ExitCode(); code != cmdutil.CodeRefused || !strings.Contains(string(out), "MBX_RELAY_INIT=1") || !strings.Contains(string(out), s.volume) {
		t.Fatalf("on an empty volume: got code %d, %s; want 3, the path and what to set", code, out)
	}
	if left, err := os.ReadDir(s.volume); err != nil || len(left) != 1 || left[0].Name() != "lost+found" {
		t.Fatalf("got %v, %v on the volume; want it as it was", left, err)
	}
	if code, output, _ := command(t, env, "railway", "check"); code != cmdutil.CodeUnhealthy || !strings.Contains(output, "which is empty") {
		t.Fatalf("check: got code %d, %s; want 5 for the empty volume", code, output)
	}

	first := s.deploy("dep-1", serving, "MBX_RELAY_INIT=1", chosenOpen)
	a, b := newClient("a"), newClient("b")
	a.enrol(t, first.url)
	b.enrol(t, first.url)
	pub := relayKey(t, first.url)
	early, late := a.item(b), a.item(b)
	push := func(url string, items ...pushItem) (statuses string) {
		t.Helper()
		results, err := a.push(url, pub, items...)
		if err != nil {
			t.Fatal(err)
		}
		for _, r := range results {
			statuses += r.Status + " "
		}
		return statuses
	}
	if got := push(first.url, early); got != "accepted " {
		t.Fatalf("got %q; want the mail accepted", got)
	}
	before := filepath.Join(t.TempDir(), "before.json")
	code, snapshot, errw := command(t, nil, "railway", "snapshot", first.url)
	if code != 0 {
		t.Fatalf("snapshot: got code %d, %s", code, errw)
	}
	writeFile(t, before, snapshot)
	var receipt backup.Manifest
	if err := json.Unmarshal([]byte(first.ssh(0, "relay", "backup", "--json")), &receipt); err != nil {
		t.Fatal(err)
	}
	if got := push(first.url, late); got != "accepted " { // not in the backup
		t.Fatalf("got %q; want the mail accepted", got)
	}
	if output := first.ssh(0, "railway", "check"); !strings.Contains(output, "railway check: healthy") || !regexp.MustCompile(`backup +last succeeded less than a minute ago`).MatchString(output) {
		t.Errorf("check beside the relay: got %s; want a healthy service with a backup", output)
	}

	// The next deployment starts while the old container still holds the volume.
	restoring := []string{"MBX_RELAY_INIT=1", "MBX_RELAY_RESTORE_FROM=" + receipt.File}
	second := s.deploy("dep-2", `another process has the store`, restoring...)
	if output := second.Output.String(); !strings.Contains(output, `"deployment":"dep-1"`) {
		t.Errorf("got %s; want the deployment that has the store", output)
	}
	if code, body := get(t, second.url+"/readyz"); code != http.StatusServiceUnavailable || !strings.Contains(body, "another process has the store") {
		t.Errorf("readyz of the waiting one: got %d, %s; want 503 and why", code, body)
	}
	if output := second.ssh(cmdutil.CodeUnhealthy, "railway", "check"); !strings.Contains(output, "another deployment holds the store's lock") || !strings.Contains(output, "deployment dep-1") {
		t.Errorf("check beside the old one: got %s; want that dep-1 has the store", output)
	}
	first.remove()
	code, output, errw := command(t, nil, "railway", "compare", before, second.url, "--wait", testkit.Timeout.String())
	if code != 0 || !strings.Contains(output, "restored: the same relay key "+pub.Fingerprint()) {
		t.Fatalf("compare: got code %d, %s%s; want 0", code, output, errw)
	}

	// The restore has kept the newer item, so both are duplicates when they are resent.
	if got := push(second.url, early, late); got != "duplicate duplicate " {
		t.Errorf("pushed again: got %q; want both known", got)
	}
	p, _, err := b.pull(second.url, 0, "")
	if err != nil || len(p.Items) != 2 || p.Items[0].ID == p.Items[1].ID {
		t.Errorf("got %d items, %v; want both once", len(p.Items), err)
	}
	if err := b.ack(second.url, p.Epoch, p.LastSeq); err != nil {
		t.Error(err)
	}

	// A redeploy with the same variables must not restore again.
	code, snapshot, errw = command(t, nil, "railway", "snapshot", second.url)
	if code != 0 {
		t.Fatalf("snapshot: got code %d, %s", code, errw)
	}
	writeFile(t, before, snapshot)
	testkit.WaitUntil(t, "the backup after the restore has finished", func() bool {
		j := decode[relaycmd.StatusOutput](t, runProgram(t, second.env, "relay", "status", "--json")).Relay.Job(admin.JobBackup)
		return j.Wanted == "" && j.Running == nil
	})
	second.remove()
	checkStoppedStore(t, s, second)
	third := s.deploy("dep-3", serving, restoring...)
	if code, _, errw := command(t, nil, "railway", "compare", before, third.url, "--wait", "0"); code != cmdutil.CodeUnhealthy || !strings.Contains(errw, "nothing was restored") {
		t.Errorf("compare after a redeploy: got code %d, %s; want 5, the same epoch", code, errw)
	}
	if p, _, err := b.pull(third.url, 0, ""); err != nil || len(p.Items) != 0 {
		t.Errorf("got %d items, %v; want those acknowledged gone", len(p.Items), err)
	}
	compareOtherKey(t, third.url, snapshot)
}

// checkStoppedStore checks that `railway check` reads the store of a killed relay and
// leaves no new files.
func checkStoppedStore(t *testing.T, s *railwayService, d *deployment) {
	t.Helper()
	files := func() (list []string) {
		left, err := os.ReadDir(s.volume)
		if err != nil {
			t.Fatal(err)
		}
		for _, f := range left {
			if !strings.HasPrefix(f.Name(), "relay.db-") { // opening the store checkpoints its WAL
				list = append(list, f.Name())
			}
		}
		return list
	}
	before := files()
	output := d.ssh(0, "railway", "check")
	for _, want := range []string{`relay key +MBX_RELAY_KEY matches the store`, `backup +last succeeded`, `lock +the store is not locked`, `warn +relay +the relay is not running`} {
		if !regexp.MustCompile(want).MatchString(output) {
			t.Errorf("check of a store at rest: got %s; want %q", output, want)
		}
	}
	if after := files(); !slices.Equal(after, before) {
		t.Errorf("got %v; want the files of before: %v", after, before)
	}
}

// compareOtherKey checks that `railway compare` fails without waiting if the snapshot has
// another relay's key.
func compareOtherKey(t *testing.T, url, snapshot string) {
	t.Helper()
	key, err := wire.GenerateKey()
	if err != nil {
		t.Fatal(err)
	}
	var other railway.Snapshot
	if err := json.Unmarshal([]byte(snapshot), &other); err != nil {
		t.Fatal(err)
	}
	other.RelayKey, other.Fingerprint = key.Public().String(), key.Public().Fingerprint()
	doc, err := json.Marshal(other)
	if err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(t.TempDir(), "other.json")
	writeFile(t, file, string(doc))
	began := time.Now()
	code, out, errw := command(t, nil, "railway", "compare", file, url, "--json")
	var c railway.Comparison
	if err := json.Unmarshal([]byte(out), &c); err != nil || code != cmdutil.CodeUnhealthy || c.Verdict != railway.OtherKey || c.Tries != 1 {
		t.Errorf("another key: got code %d, %s%s after %s; want 5 at the first try", code, out, errw, time.Since(began))
	}
}
