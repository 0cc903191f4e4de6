package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/agentmbx/agentmbx/relay/safefile/sharetest"
)

// twoMachines returns one new path as two machines see it. Like sshfs, two bindfs mounts share
// neither locks nor memory.
func twoMachines(t *testing.T) (first, second string) {
	binary(t)
	disk := t.TempDir()
	first, _ = sharetest.Mount(t, disk)
	second, _ = sharetest.Mount(t, disk)
	return filepath.Join(first, "data"), filepath.Join(second, "data")
}

// sharedHome returns one host as two machines see it.
func sharedHome(t *testing.T) (first, second *homeDir) {
	a, b := twoMachines(t)
	wantCodeAndText(t, 0, "local disk and set MBX_HOME", "init", "--name", "cluster", "--home", a)
	return &homeDir{t: t, name: "cluster", dir: a}, &homeDir{t: t, name: "cluster", dir: b}
}

func wantCodeAndText(t *testing.T, code int, text string, args ...string) {
	t.Helper()
	if got, stdout, stderr := command(t, nil, args...); got != code || !strings.Contains(stdout+stderr, text) {
		t.Fatalf("%q: got exit code %d, %s%s; want %d and %q", args, got, stdout, stderr, code, text)
	}
}

// wantIntactInbox requires an intact home whose inbox has exactly the given messages.
func wantIntactInbox(t *testing.T, h *homeDir, ids []string) {
	t.Helper()
	inbox := h.run("inbox", "--all", "--limit", "1000", "--json")
	for _, id := range ids {
		if !strings.Contains(inbox, id) {
			t.Errorf("message %s is lost", id)
		}
	}
	if got := strings.Count(inbox, `"subject"`); got != len(ids) {
		t.Errorf("got %d messages; want %d", got, len(ids))
	}
	wantCodeAndText(t, 0, "passed the integrity check", "doctor", "--home", h.dir)
}

func mustSendToSelf(t *testing.T, h *homeDir) string {
	t.Helper()
	id, err := h.send(h, "note")
	if err != nil {
		t.Fatal(err)
	}
	return id
}

func TestSharedHomeRefusesSecondMachine(t *testing.T) {
	t.Parallel()
	first, second := sharedHome(t)
	wantCodeAndText(t, 0, "local disk and set MBX_HOME", "doctor", "--home", first.dir)
	first.start("--no-lan")
	sent := []string{mustSendToSelf(t, first)}
	wantCodeAndText(t, 3, "another machine is using it", "send", "owner", "--subject", "refused", "--body", "x", "--home", second.dir)
	wantCodeAndText(t, 3, "another machine is using it", "daemon", "--no-lan", "--home", second.dir)
	wantCodeAndText(t, 5, "another machine is using it", "doctor", "--home", second.dir)
	sent = append(sent, mustSendToSelf(t, first))

	first.daemon.kill()
	second.start("--no-lan")
	sent = append(sent, mustSendToSelf(t, second))
	second.stopDaemon()
	wantIntactInbox(t, first, sent)
}

func TestSharedHomeKeepsMailOfCompetingMachines(t *testing.T) {
	t.Parallel()
	first, second := sharedHome(t)
	var mu sync.Mutex
	var sent []string
	var group sync.WaitGroup
	for _, h := range []*homeDir{first, first, second, second} {
		group.Go(func() {
			for i := range 8 {
				id, err := h.send(h, fmt.Sprint(i))
				mu.Lock()
				if err == nil {
					sent = append(sent, id)
				} else if !strings.Contains(err.Error(), "another machine is using it") {
					t.Error(err)
				}
				mu.Unlock()
			}
		})
	}
	group.Wait()
	wantIntactInbox(t, second, append(sent, mustSendToSelf(t, first)))
}

// A paused daemon is like a laptop that sleeps. It wakes with an outdated view of the WAL.
func TestSharedHomeStopsMachineThatWasReplaced(t *testing.T) {
	if testing.Short() {
		t.Skip("waits for a claim to expire")
	}
	t.Parallel()
	first, second := sharedHome(t)
	first.start("--no-lan")
	sent := []string{mustSendToSelf(t, first)}
	signal := func(s os.Signal) {
		if err := first.daemon.cmd.Process.Signal(s); err != nil {
			t.Fatal(err)
		}
	}
	signal(syscall.SIGSTOP)
	second.start("--no-lan")
	sent = append(sent, mustSendToSelf(t, second))
	signal(syscall.SIGCONT)
	if code := first.daemon.wait(); code != 1 || !strings.Contains(first.daemon.stderr.String(), "another machine took it over") {
		t.Errorf("got exit code %d, %s; want 1 and the cause", code, first.daemon.stderr)
	}
	sent = append(sent, mustSendToSelf(t, second))
	second.daemon.kill()
	wantIntactInbox(t, second, sent)
}

func TestSharedStore(t *testing.T) {
	t.Parallel()
	first, second := twoMachines(t)
	const warning = "local disk and set MBX_RELAY_DIR"
	wantCodeAndText(t, 0, warning, "relay", "init", "--public-url", "http://127.0.0.1:7374", "--dry-run", "--store-dir", first)
	p := serve(t, first)
	await(t, "the relay logs the warning", func() bool { return strings.Contains(p.stderr.String(), warning) })
	wantCodeAndText(t, 0, warning, "relay", "status", "--store-dir", first)
	wantCodeAndText(t, 0, `"store-on-share"`, "relay", "status", "--json", "--store-dir", first)
	wantCodeAndText(t, 3, "another machine is using it", "relay", "backup", "--store-dir", second)
	wantCodeAndText(t, 5, fmt.Sprint("pid ", p.cmd.Process.Pid), "relay", "status", "--store-dir", second)

	next, stdout := start(t, second)
	await(t, "the second relay waits", func() bool { return strings.Contains(next.stderr.String(), "waiting for it to exit") })
	p.kill()
	if next.awaitServing(stdout); next.epoch != p.epoch {
		t.Errorf("got epoch %s; want %s", next.epoch, p.epoch)
	}
}
