package e2e

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/api"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/restore"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/util/sshtest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// sshLaptop has the context prod, for the store in dir behind a real sshd.
type sshLaptop struct {
	*sshtest.Server
	t         *testing.T
	dir, home string
	env       []string
}

func newSSHLaptop(t *testing.T) *sshLaptop {
	t.Helper()
	l := &sshLaptop{t: t, dir: t.TempDir(), home: t.TempDir()}
	l.Server = sshtest.Start(t, "MBX_RELAY_DIR="+l.dir, "MBX_CONTEXT=on-the-server") // the server must ignore its own selection
	l.env = []string{"PATH=" + l.ClientPath(), "HOME=" + l.home, "XDG_CONFIG_HOME=" + l.home, "LC_ALL=C.UTF-8"}
	l.install("")
	l.run("context", "add", "prod", "--ssh", l.User+"@server").want(t, 0, "")
	return l
}

// install puts agentmbx on the server. It first runs the shell commands in before.
func (l *sshLaptop) install(before string) {
	l.Script(l.Bin+"/agentmbx", fmt.Sprintf("%s\nexec '%s' \"$@\"", before, testkit.Program(l.t)))
}

// run runs a relay command, and requires that it leaves no ssh behind.
func (l *sshLaptop) run(args ...string) commandResult {
	l.t.Helper()
	before := len(l.Clients())
	result := runToEnd(l.t, plainProgram(l.t, l.env, append([]string{"relay"}, args...)...))
	l.wantEnded(l.Clients()[before:])
	return result
}

// onProd is like run for the context prod, and requires that the command logs in once at most.
func (l *sshLaptop) onProd(args ...string) commandResult {
	l.t.Helper()
	before := len(l.Clients())
	result := l.run(append(args, "--context", "prod")...)
	if n := len(l.Clients()) - before; n > 1 {
		l.t.Errorf("%q ran ssh %d times; want once", args, n)
	}
	return result
}

func (l *sshLaptop) wantEnded(ids []string) {
	l.t.Helper()
	if slices.ContainsFunc(ids, isProcess) {
		l.t.Errorf("one of the ssh processes %v is left", ids)
	}
}

func isProcess(id string) bool {
	return !errors.Is(syscall.Kill(testkit.Must(strconv.Atoi(id)), 0), syscall.ESRCH)
}

//test:gate
func TestSSHContextDownloadsUploadsAndRestores(t *testing.T) {
	t.Parallel()
	l := newSSHLaptop(t)
	serve(t, l.dir)
	l.install("printf 'a login script says hello'")
	l.onProd("status").want(t, 0, "ssh://"+l.User+"@server")
	l.run("context", "list", "--health").want(t, 0, "healthy")
	l.onProd("config", "show").want(t, 0, "")
	l.onProd("support-bundle", filepath.Join(l.home, "bundle.tar.gz")).want(t, 0, "")
	l.onProd("rekey").want(t, cmdutil.CodeRefused, "own machine")
	l.onProd("status", "--token-file", "token").want(t, cmdutil.CodeUsage, "only to a URL")

	saved := decode[backup.Manifest](t, l.onProd("backup", filepath.Join(l.home, "saved.db"), "--json"))
	l.onProd("backup", t.TempDir()+"/").want(t, 0, "")
	l.onProd("drill", saved.File, "--upload").want(t, 0, "")
	// Both ends share a disk here, but a path on the laptop must mean nothing to the relay.
	l.onProd("restore", saved.File, "--restart", "--yes").want(t, cmdutil.CodeNotFound, "--upload")
	restored := decode[restore.Receipt](t, l.onProd("restore", saved.File, "--upload", "--restart", "--yes", "--json"))
	wantServedEpoch(t, l.dir, restored.To)
	testkit.Equal(t, "the actor", restored.Actor, "ssh:"+l.User+" from:127.0.0.1 "+cmdutil.Actor())
	testkit.Contains(t, "the undo command", restored.Undo, "--context prod")
	l.onProd("restore", "latest", "--restart", "--yes").want(t, 0, "status --context prod")
	l.onProd("log", "--actor", "ssh:"+l.User).want(t, 0, "download")
}

func TestTransfersOverSSHSurviveADroppedLink(t *testing.T) {
	t.Parallel()
	l := newSSHLaptop(t)
	serve(t, l.dir)
	file, program := filepath.Join(l.home, "saved.db"), "'"+testkit.Program(t)+`' "$@"`
	const cut = "dd bs=1 count=50000"
	for _, tc := range []struct {
		firstLogin string
		args       []string
	}{
		{program + " | " + cut, []string{"backup", file}},
		{cut + " | " + program, []string{"drill", file, "--upload"}},
	} {
		before := len(l.Clients())
		l.install(fmt.Sprintf(`if mkdir "$HOME/%s"; then %s; exit; fi`, tc.args[0], tc.firstLogin))
		l.run(append(tc.args, "--context", "prod")...).want(t, 0, "")
		testkit.Equal(t, "logins of "+tc.args[0], len(l.Clients())-before, 2)
	}
}

func TestSSHContextWithSudoAndAFolder(t *testing.T) {
	t.Parallel()
	l := newSSHLaptop(t)
	dir := filepath.Join(t.TempDir(), `it's $(true); "x" *`)
	testkit.NoError(t, os.Mkdir(dir, 0o700))
	serve(t, dir)
	l.run("context", "remove", "prod").want(t, 0, "")
	l.run("context", "add", "prod", "--ssh", "ssh://"+l.User+"@127.0.0.1:"+l.Port, "--sudo", "--store-dir", dir).want(t, 0, "")

	l.Script(l.Bin+"/sudo", `echo 'sudo: a password is required' >&2; exit 1`)
	l.onProd("status").want(t, cmdutil.CodeRefused, "a password is required")

	l.Script(l.Bin+"/sudo", `[ "$1" = -n ] && shift && exec env -u SSH_CONNECTION SUDO_USER=ops "$@"`)
	l.onProd("admin", "tokens", "create", "cron").want(t, 0, "")
	if os.Geteuid() == 0 { // SUDO_USER counts only for root
		l.onProd("log", "--actor", "ssh:ops").want(t, 0, "ssh:ops via:sudo cli:")
	}

	// A claim is not a login.
	testkit.Must(api.At(dir).Reload(t.Context(), admin.Action{Actor: "ssh:ann"}))
	if entries := testkit.Must(api.At(dir).Log(t.Context(), admin.LogFilter{Actor: "ssh:ann", Limit: 1})); len(entries) > 0 {
		t.Errorf("got %v for a claimed SSH user; want nothing", entries)
	}
}

func TestSSHContextErrors(t *testing.T) {
	t.Parallel()
	l := newSSHLaptop(t)
	wantFailure := func(text string) {
		t.Helper()
		got := l.onProd("admin", "maintenance", "on", "--reason", "test", "--yes")
		got.want(t, cmdutil.CodeFailed, text)
		if strings.Contains(got.errw, "may have been applied") || strings.Contains(got.errw, "\x1b") {
			t.Errorf("got %q; want a printable, definite failure", got.errw)
		}
		l.onProd("status").want(t, cmdutil.CodeUnhealthy, text)
	}
	wantFailure("no relay is running in " + l.dir)
	l.install(`printf '\033[2JThis account is not available'; exit 1`)
	wantFailure("This account is not available")
	l.install("yes | head -c 100000")
	wantFailure("a login script on the server printed")
	l.install(`set -- relay a-later-command`)
	wantFailure("upgrade it")
	l.install("exec agentmbx-that-is-missing")
	wantFailure("a program is missing on the server")
	writeFile(t, l.KnownHosts, "")
	wantFailure("Host key verification failed")
	l.env = append(l.env, "PATH="+t.TempDir())
	wantFailure("install OpenSSH's client")
}

func TestSSHUserWithoutAccessToTheSocket(t *testing.T) {
	t.Parallel()
	setpriv, err := exec.LookPath("setpriv")
	if err != nil {
		t.Skipf("running the server's end as another user requires setpriv: %v", err)
	}
	l, home := newSSHLaptop(t), relayUserFolder(t)
	serve(t, l.dir)
	l.install(fmt.Sprintf(`HOME='%s' exec '%s' --reuid %d --regid %[3]d --clear-groups '%s' "$@"`, home, setpriv, relayUser.Uid, testkit.Program(t)))
	l.onProd("admin", "hosts").want(t, cmdutil.CodeRefused, "--sudo")
}

func TestBadSSHContextsRunNothing(t *testing.T) {
	t.Parallel()
	l := newSSHLaptop(t)
	for _, flags := range []string{"--ssh=-V", "--ssh=a;true", "--ssh= --store-dir /a", "--sudo --store-dir /a", "--ssh server --store-dir ~/a", "--ssh server --url https://127.0.0.1"} {
		l.run(append([]string{"context", "add", "bad"}, strings.Fields(flags)...)...).want(t, cmdutil.CodeUsage, "")
	}
	for _, fields := range []string{"ssh: -V", "ssh: a;true", "ssh: server, store_dir: /a", "ssh_store_dir: /a", "ssh: server, ssh_store_dir: a", "ssh: server, sudo: maybe"} {
		writeFile(t, filepath.Join(l.home, "agentmbx/contexts.yaml"), "contexts: [{name: prod, "+fields+"}]")
		l.onProd("status").want(t, cmdutil.CodeUsage, "contexts.yaml")
	}
	testkit.Equal(t, "runs of ssh", len(l.Clients()), 0)
}

func TestLogFollowsOverSSH(t *testing.T) {
	t.Parallel()
	l := newSSHLaptop(t)
	relay, onServer := serve(t, l.dir), relayCommandIn(t, l.dir)
	p := launch(t, plainProgram(t, l.env, "relay", "log", "-f", "--context", "prod"))
	p.WaitForText("start", 1)

	relay.Stop()
	p.WaitForText("waiting", 1)
	serve(t, l.dir)
	onServer("admin", "maintenance", "on", "--reason", "after-the-restart", "--yes").want(t, 0, "")
	p.WaitForText("after-the-restart", 1)
	testkit.Equal(t, "logins after a restart", len(l.Clients()), 1)

	l.DropLinks()
	onServer("admin", "maintenance", "off", "--reason", "after-the-drop", "--yes").want(t, 0, "")
	p.WaitForText("after-the-drop", 1)
	testkit.Equal(t, "logins after a dropped link", len(l.Clients()), 2)

	p.Signal(os.Interrupt)
	testkit.Equal(t, "the exit code", p.Wait(), 0)
	l.wantEnded(l.Clients())
}

// ssh may ask about a host key before the TUI opens, but never in it.
func TestTUIOverSSH(t *testing.T) {
	t.Parallel()
	l := newSSHLaptop(t)
	serve(t, l.dir)
	l.run("context", "add", "again", "--ssh", "server").want(t, 0, "")
	writeFile(t, l.KnownHosts, "")
	m := newTmux(t, 120, 30, l.env, testkit.Program(t), "relay", "admin", "--context", "prod", "--refresh", "300ms")
	m.awaitText("continue connecting")
	m.keys("yes", "Enter")
	m.awaitText("[1 Overview]", "healthy")
	testkit.Equal(t, "logins", len(l.Clients()), 1)

	knownHosts := readFile(t, l.KnownHosts)
	writeFile(t, l.KnownHosts, "")
	l.DropLinks()
	m.keys(":ctx again", "Enter")
	m.awaitText("again  ssh://server", "Host key verification failed")
	writeFile(t, l.KnownHosts, knownHosts)
	m.awaitText("healthy")
	m.keys(":ctx prod", "Enter")
	m.awaitText("prod  ", "healthy")
	m.keys("C-c")
	m.awaitText("ended with")
	l.wantEnded(l.Clients())
}

// Ctrl-C must not end ssh before the command has cancelled its plan.
func TestInterruptOverSSHCancelsARestore(t *testing.T) {
	t.Parallel()
	l := newSSHLaptop(t)
	serve(t, l.dir)
	l.onProd("backup").want(t, 0, "")
	m := newTmux(t, 120, 40, l.env, "/bin/sh", "-c", `trap : INT; "$0" relay restore latest --restart --context prod; echo "exit code $?"; read _`, testkit.Program(t))
	m.awaitText("replace its store", "prod (ssh://")
	m.keys("C-c")
	m.awaitText("exit code")
	testkit.Equal(t, "logins", len(l.Clients()), 2)
	l.wantEnded(l.Clients())
	l.onProd("restore", "latest", "--restart", "--yes").want(t, 0, "")
}
