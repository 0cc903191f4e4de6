package e2e

import (
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/drill"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// laptop has the context prod for a relay with encrypted backups, and works in its folder of copies.
type laptop struct {
	*uploadRelay
	home, copies, identity, url string

	requests      atomic.Int32
	holdDownloads atomic.Bool
	held          atomic.Int32 // downloads that wait for holdDownloads to end
}

func newLaptop(t *testing.T, relayHasIdentity bool) *laptop {
	id := newIdentity(t)
	encryption := "MBX_BACKUP_AGE_RECIPIENT=" + id.Recipient().String()
	if relayHasIdentity {
		encryption = "MBX_BACKUP_AGE_IDENTITY=" + id.String()
	}
	l := &laptop{uploadRelay: newUploadRelay(t, encryption), home: t.TempDir(), copies: t.TempDir()}
	l.identity = filepath.Join(l.home, "backup.key")
	writeFile(t, l.identity, id.String())
	relay := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: l.address})
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, q *http.Request) {
		l.requests.Add(1)
		if strings.HasSuffix(q.URL.Path, "/download") && l.holdDownloads.Load() {
			l.held.Add(1)
			testkit.WaitUntil(t, "downloads may go on", func() bool { return !l.holdDownloads.Load() })
		}
		relay.ServeHTTP(w, q)
	}))
	t.Cleanup(proxy.Close)
	t.Cleanup(func() { l.holdDownloads.Store(false) })
	l.url = proxy.URL
	l.run("context", "add", "prod", "--url", l.url, "--token-file", l.token).want(t, 0, "")
	l.run("context", "use", "prod").want(t, 0, "")
	return l
}

func (l *laptop) command(env []string, args ...string) *exec.Cmd {
	cmd := plainProgram(l.t, append(env, "HOME="+l.home, "XDG_CONFIG_HOME="+l.home), append([]string{"relay"}, args...)...)
	cmd.Dir = l.copies
	return cmd
}

func (l *laptop) run(args ...string) commandResult { return runToEnd(l.t, l.command(nil, args...)) }

func (l *laptop) wantCopies(n int) {
	l.t.Helper()
	testkit.Equal(l.t, "copies", len(testkit.Must(filepath.Glob(filepath.Join(l.copies, "*.json")))), n)
}

// flipByte damages a file and keeps its size. A second call repairs it.
func flipByte(t *testing.T, path string) {
	b := []byte(readFile(t, path))
	b[len(b)/2] ^= 1
	writeFile(t, path, string(b))
}

func TestLocalCopyIsVerifiedLocally(t *testing.T) {
	t.Parallel()
	l := newLaptop(t, true)
	local := decode[backup.Manifest](t, l.run("backup", "./", "--json")).File
	name := filepath.Base(local)
	original := filepath.Join(l.dir, "backups", name)
	l.run("backup", "monday.db.age").want(t, 0, "")

	before := l.requests.Load()
	verify := []string{"verify", "./monday.db.age", "--identity", l.identity}
	for _, cmd := range []*exec.Cmd{
		l.command(nil, verify...),
		l.command(nil, append(verify, "--context", "prod")...),
		l.command(nil, append(verify, "--url", l.url)...),
		l.command([]string{"MBX_CONTEXT=prod"}, verify...),
		l.command([]string{"MBX_ADMIN_URL=" + l.url}, verify...),
		l.command(nil, append([]string{"admin", "backups"}, verify...)...),
	} {
		runToEnd(t, cmd).want(t, 0, "a good backup")
	}
	l.run("verify", local).want(t, cmdutil.CodeUsage, "--identity")
	l.run("verify", "./missing.db").want(t, cmdutil.CodeNotFound, "this machine has no file")
	testkit.Equal(t, "requests for paths", l.requests.Load(), before)
	l.run("verify", "monday.db.age", "--identity", l.identity).want(t, 0, "a good backup")
	l.run("verify", "latest").want(t, 0, l.dir)
	l.run("verify", filepath.Join(l.home, "missing.db")).want(t, cmdutil.CodeNotFound, "remote relay's machine")

	// A name that means two files.
	pair := decode[struct {
		backup.Report
		LocalCopy backup.Report `json:"local_copy"`
	}](t, l.run("verify", name, "--json"))
	if !pair.Good || pair.File != original || !pair.LocalCopy.Good || filepath.Base(pair.LocalCopy.File) != name {
		t.Errorf("got %+v; want good reports of both files", pair)
	}
	l.run("drill", name).want(t, 0, "drill passed")
	wrong := filepath.Join(l.home, "wrong.key")
	writeFile(t, wrong, newIdentity(t).String())
	l.run("verify", name, "--identity", wrong).want(t, cmdutil.CodeUnhealthy, "cannot be decrypted")

	flipByte(t, local)
	l.run("verify", name, "--json").want(t, cmdutil.CodeUnhealthy, "\n  \"good\": false")
	l.run("verify", name, "--identity", l.identity).want(t, cmdutil.CodeUnhealthy, "NOT a good backup")
	for _, args := range [][]string{{"drill", name}, {"restore", name, "--dry-run"}, {"restore", name, "--restart", "--yes"}} {
		l.run(args...).want(t, cmdutil.CodeRefused, "differs from the relay's backup")
	}
	wantServedEpoch(t, l.dir, l.epoch)
	flipByte(t, local)
	flipByte(t, original)
	l.run("verify", name, "--identity", l.identity).want(t, cmdutil.CodeUnhealthy, original)
	l.run("verify", "./"+name, "--identity", l.identity).want(t, 0, "a good backup")

	revoked := l.createToken("revoked")
	l.local("admin", "tokens", "revoke", "revoked", "--yes").want(t, 0, "")
	l.run("verify", name, "--identity", l.identity, "--token-file", revoked, "--quiet").want(t, 0, "on the relay was not verified")
	l.Stop()
	l.run("verify", name, "--identity", l.identity).want(t, 0, "on the relay was not verified")
}

func TestIdentityIsALocalFile(t *testing.T) {
	t.Parallel()
	l := newLaptop(t, false)
	name := filepath.Base(decode[backup.Manifest](t, l.run("backup", "./", "--json")).File)
	l.run("verify", name).want(t, cmdutil.CodeUsage, "encrypted")
	l.run("verify", name, "--identity", l.identity).want(t, 0, "it has the SHA-256 of the file on this machine")
	if log := l.local("log", "--op", "run-job", "--json").out; strings.Contains(log, l.identity) {
		t.Errorf("the relay was given the identity:\n%s", log)
	}
	if _, err := os.Stat("/proc/self/cwd"); err == nil { // a path that leads nowhere in the relay's process
		writeFile(t, filepath.Join(l.copies, "backup.key"), readFile(t, l.identity))
		l.run("verify", "latest", "--identity", "/proc/self/cwd/backup.key").want(t, 0, "a good backup")
		l.run("drill", "latest", "--identity", "/proc/self/cwd/backup.key").want(t, 0, "drill passed")
	}
}

// cronResult has the fields that the flags for cron add.
type cronResult struct {
	backup.Manifest
	Skipped bool
	Drill   *drill.Receipt
}

func TestBackupIfOlderThan(t *testing.T) {
	t.Parallel()
	l := newLaptop(t, true)
	line := []string{"backup", "./", "--if-older-than", "1h", "--drill", "--token-file", l.createToken("cron", "--backups")}
	cron := func(args ...string) commandResult { return l.run(append(line, args...)...) }
	l.run("backup", "--if-older-than", "1h").want(t, cmdutil.CodeUsage, "name one")
	cron("--if-older-than", "0").want(t, cmdutil.CodeUsage, "positive")
	cron("--redact").want(t, cmdutil.CodeUsage, "redacted")
	l.run("backup", "missing/", "--if-older-than", "1h").want(t, cmdutil.CodeNotFound, "destination folder")
	cron("--dry-run").want(t, 0, "then run a drill")

	other := newUploadRelay(t)
	other.remote("backup", l.copies).want(t, 0, "")
	first := decode[cronResult](t, cron("--json"))
	if first.Skipped || first.Drill == nil || !first.Drill.Passed || first.Drill.SHA256 != first.SHA256 {
		t.Fatalf("got %+v; want a backup and its drill", first)
	}
	before := l.requests.Load()
	second := decode[cronResult](t, cron("--json", "--keep", "1"))
	if !second.Skipped || second.File != first.File || second.Drill != nil {
		t.Errorf("got %+v; want the first copy", second)
	}
	testkit.Equal(t, "a quiet run", cron("--quiet"), commandResult{})
	cron("--dry-run").want(t, 0, "would take no backup")
	testkit.Equal(t, "requests", l.requests.Load(), before)
	l.remote("backup", l.copies, "--if-older-than", "1h").want(t, 0, "no backup is needed")
	l.local("backup", l.copies, "--if-older-than", "1h").want(t, 0, "no backup is needed")
	l.wantCopies(2)

	flipByte(t, first.File)
	cron().want(t, 0, "drill passed")
	cron("--if-older-than", "1ms", "--keep", "1").want(t, 0, "drill passed")
	l.wantCopies(2) // with the other relay's
}

func TestFailedDrillKeepsOlderCopies(t *testing.T) {
	t.Parallel()
	l := newLaptop(t, false)
	l.local("backup", l.copies, "--drill", "--identity", l.identity).want(t, 0, "drill passed")

	// The server's cron line needs no identity, and its drill is in the relay log.
	l.local("backup").want(t, 0, "")
	l.local("backup", l.copies, "--drill", "--keep", "1", "--quiet").want(t, 0, "")
	l.wantCopies(1)
	testkit.Equal(t, "logged drills", strings.Count(l.local("log", "--op", "drill", "--json").out, `"relay-drill"`), 2)

	// The relay's own identity does not fit its recipient.
	l.Stop()
	l.process = serve(t, l.dir, append(l.env, "MBX_BACKUP_AGE_IDENTITY="+newIdentity(t).String())...)
	l.run("backup", "./", "--drill", "--keep", "1", "--quiet").want(t, cmdutil.CodeUnhealthy, "its drill did not pass")
	l.wantCopies(2)
}

func TestOverlappingBackups(t *testing.T) {
	t.Parallel()
	l := newLaptop(t, true)
	start := func() *process { return launch(t, l.command(nil, "backup", "./", "--if-older-than", "1h")) }
	startHeld := func() *process {
		held := l.held.Load()
		l.holdDownloads.Store(true)
		p := start()
		p.WaitUntil("the download begins", func() bool { return l.held.Load() > held })
		return p
	}
	startHeld().Kill()
	first, second := startHeld(), start()
	second.WaitForText("waiting for another backup", 1)
	l.holdDownloads.Store(false)
	testkit.Equal(t, "exit codes", [2]int{first.Wait(), second.Wait()}, [2]int{})
	testkit.Contains(t, "the second run", second.Output.String(), "no backup is needed")
	l.wantCopies(1)
	testkit.Equal(t, "backups, with the killed run's", len(decode[[]admin.LogEntry](t, l.local("log", "--op", "run-job", "--actor", "127.0.0.1", "--json"))), 2)

	l.copies = t.TempDir()
	hung := startHeld()
	hung.Signal(syscall.SIGSTOP)
	l.holdDownloads.Store(false)
	l.run("backup", "./", "--if-older-than", "200ms", "--quiet").want(t, 0, "end that process if it has hung")
	l.wantCopies(1)
	hung.Kill()
}
