package e2e

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/clitest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// systemd learns why a start is delayed, and that it has ended only once commands work.
func TestRelayNotifiesSystemd(t *testing.T) {
	t.Parallel()
	dir, notices := t.TempDir(), clitest.ListenAsSystemd(t)
	previous := serve(t, dir)
	start(t, dir, "NOTIFY_SOCKET="+notices.Path)
	if got := notices.Await("STATUS=another process has the store locked"); strings.Contains(got, "READY=1") {
		t.Errorf("systemd got %q; want no READY=1 yet", got)
	}
	previous.Kill()
	wantSubstrings(t, notices.Await("READY=1"), "STATUS=the store is being opened")
	// A reload works only through the running relay.
	runProgram(t, []string{"SUDO_USER=ann"}, "relay", "config", "reload", "--store-dir", dir).want(t, 0, "applied")
	if os.Getuid() == 0 {
		runProgram(t, []string{"SUDO_USER=ann"}, "relay", "rotate-epoch", "--store-dir", dir).want(t, 0, "")
		runProgram(t, nil, "relay", "admin", "log", "--actor", "ann", "--store-dir", dir).want(t, 0, "cli:root sudo:ann")
	}
}

func TestHostDaemonNotifiesSystemd(t *testing.T) {
	t.Parallel()
	notices := clitest.ListenAsSystemd(t)
	env := []string{"MBX_HOME=" + t.TempDir() + "/home", "NOTIFY_SOCKET=" + notices.Path}
	runProgram(t, env, "init", "--name", "alpha").want(t, 0, "")
	daemon := program(t, "daemon", "--no-lan")
	daemon.Env = append(daemon.Env, env...)
	spawn(t, daemon, regexp.MustCompile("ready"))
	notices.Await("READY=1")
}

// Railway stops restarting a service after ten exits, so failing syncs must cause none.
func TestFailingSyncsOnPlatform(t *testing.T) {
	t.Parallel()
	r := newWatchedRelay(t)
	testkit.NoError(t, os.Mkdir(r.dir, 0o700))
	r.env = append(r.env, "RAILWAY_SERVICE_NAME=relay", "RAILWAY_VOLUME_MOUNT_PATH="+r.dir, "MBX_RELAY_INIT=1", chosenOpen, "MBX_RELAY_BIND=127.0.0.1",
		"MBX_LOG_FORMAT=text", "TMPDIR="+t.TempDir())
	r.serve()
	r.alpha.enrol(t, r.url)
	r.beta.enrol(t, r.url)
	testkit.NoError(t, r.push())

	repair := r.failCalls(r.dir+"/relay.db-wal", "fsync,fdatasync", "EIO")
	r.wantPushToFail()
	r.WaitForText("will restart", 1)
	if status, problems := readiness(t, r.awaitHold()); status != 503 || !strings.Contains(problems[0], "unexpected error") {
		t.Errorf("while syncs fail: got %d, %q; want 503 and the reason", status, problems)
	}
	repair()
	r.WaitForText("listening on", 2)
	testkit.NoError(t, r.push())
	if got, code, err := r.beta.pull(r.url, 0, ""); err != nil || len(got.Items) < 2 {
		t.Errorf("pull: got %d, %v, %d items; want both accepted items", code, err, len(got.Items))
	}
}
