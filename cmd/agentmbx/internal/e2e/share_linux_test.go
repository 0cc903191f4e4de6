package e2e

//test:file realclock

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/agentmbx/agentmbx/relay/util/safefile/sharetest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// twoMachines returns one new path as two machines see it. Like sshfs, two bindfs mounts share
// neither locks nor memory.
func twoMachines(t *testing.T) (first, second string) {
	testkit.Program(t)
	disk := t.TempDir()
	first, _ = sharetest.Mount(t, disk)
	second, _ = sharetest.Mount(t, disk)
	return filepath.Join(first, "data"), filepath.Join(second, "data")
}

// sharedHome returns one host as two machines see it.
func sharedHome(t *testing.T) (first, second *homeDir) {
	a, b := twoMachines(t)
	runProgram(t, nil, "init", "--name", "cluster", "--home", a).want(t, 0, "local disk and set MBX_HOME")
	return &homeDir{t: t, name: "cluster", dir: a}, &homeDir{t: t, name: "cluster", dir: b}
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
	runProgram(t, nil, "doctor", "--home", h.dir).want(t, 0, "passed the integrity check")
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
	runProgram(t, nil, "doctor", "--home", first.dir).want(t, 0, "local disk and set MBX_HOME")
	first.start("--no-lan")
	sent := []string{mustSendToSelf(t, first)}
	runProgram(t, nil, "send", "owner", "--subject", "refused", "--body", "x", "--home", second.dir).want(t, 3, "another machine is using it")
	runProgram(t, nil, "daemon", "--no-lan", "--home", second.dir).want(t, 3, "another machine is using it")
	runProgram(t, nil, "doctor", "--home", second.dir).want(t, 5, "another machine is using it")
	sent = append(sent, mustSendToSelf(t, first))

	first.daemon.Kill()
	second.start("--no-lan")
	sent = append(sent, mustSendToSelf(t, second))
	second.daemon.Stop()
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
		first.daemon.Signal(s)
	}
	signal(syscall.SIGSTOP)
	second.start("--no-lan")
	sent = append(sent, mustSendToSelf(t, second))
	signal(syscall.SIGCONT)
	if code := first.daemon.Wait(); code != 1 || !strings.Contains(first.daemon.Output.String(), "another machine took it over") {
		t.Errorf("got exit code %d, %s; want 1 and the cause", code, first.daemon.Output)
	}
	sent = append(sent, mustSendToSelf(t, second))
	second.daemon.Kill()
	wantIntactInbox(t, second, sent)
}

func TestSharedStore(t *testing.T) {
	t.Parallel()
	first, second := twoMachines(t)
	const warning = "local disk and set MBX_RELAY_DIR"
	runProgram(t, nil, "relay", "init", "--public-url", "http://127.0.0.1:7374", "--dry-run", "--store-dir", first).want(t, 0, warning)
	p := serve(t, first)
	p.WaitForText(warning, 1)
	runProgram(t, nil, "relay", "status", "--store-dir", first).want(t, 0, warning)
	runProgram(t, nil, "relay", "status", "--json", "--store-dir", first).want(t, 0, `"store-on-share"`)
	runProgram(t, nil, "relay", "backup", "--store-dir", second).want(t, 3, "another machine is using it")
	runProgram(t, nil, "relay", "status", "--store-dir", second).want(t, 5, fmt.Sprint("pid ", p.Cmd.Process.Pid))

	next := start(t, second)
	next.WaitForText("waiting for it to exit", 1)
	p.Kill()
	if next.awaitServing(); next.epoch != p.epoch {
		t.Errorf("got epoch %s; want %s", next.epoch, p.epoch)
	}
}
