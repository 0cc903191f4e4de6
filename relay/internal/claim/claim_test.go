package claim

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// process returns a running process on the machine with the given name.
func process(machine string) holder {
	return holder{host: machine, boot: "boot-" + machine, device: "1", namespace: "7", pid: os.Getpid(), nonce: newNonce()}
}

// inFolder runs a test with a simulated clock on a database that has a WAL index.
func inFolder(t *testing.T, test func(*testing.T, folder)) {
	synctest.Test(t, func(t *testing.T) {
		f := folder{filepath.Join(t.TempDir(), "a.db")}
		testkit.NoError(t, os.WriteFile(f.database+"-shm", nil, 0o600))
		test(t, f)
	})
}

// hold acquires a claim, and returns it with the time that it took.
func hold(t *testing.T, f folder, h holder) (*Claim, time.Duration) {
	t.Helper()
	began := time.Now()
	c, err := acquire(t.Context(), f, h)
	testkit.NoError(t, err)
	t.Cleanup(func() { testkit.NoError(t, c.Release()) })
	return c, time.Since(began)
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

func TestRefusesAnotherMachine(t *testing.T) {
	for name, change := range map[string]func(*holder){
		"other kernel, same hostname": func(h *holder) { h.boot = "other" },
		"second mount":                func(h *holder) { h.device = "2" },
		"hidden boot ID":              func(h *holder) { h.boot, h.host = "", "b" },
	} {
		t.Run(name, func(t *testing.T) {
			inFolder(t, func(t *testing.T, f folder) {
				first, _ := hold(t, f, process("a"))
				time.Sleep(time.Minute)
				other := process("a")
				change(&other)
				if _, err := acquire(t.Context(), f, other); !errors.Is(err, ErrInUse) || !strings.Contains(err.Error(), " on a)") {
					t.Fatalf("got %v; want a refusal that names the holder", err)
				}
				testkit.NoError(t, first.Check())
				testkit.NoError(t, first.Release())
				if _, took := hold(t, f, other); took != 0 {
					t.Errorf("after a release: waited %s; want no wait", took)
				}
			})
		})
	}
}

func TestOneMachineNeverWaits(t *testing.T) {
	for name, change := range map[string]func(*holder){
		"another command":   func(*holder) {},
		"another container": func(h *holder) { h.host, h.namespace = "container", "8" },
		"hidden boot ID":    func(h *holder) { h.boot = "" },
	} {
		t.Run(name, func(t *testing.T) {
			inFolder(t, func(t *testing.T, f folder) {
				first, _ := hold(t, f, process("a"))
				testkit.NoError(t, os.WriteFile(filepath.Join(f.path(), ".nfs0001"), nil, 0o600))
				second := process("a")
				change(&second)
				if _, took := hold(t, f, second); took != 0 || !exists(f.database+"-shm") {
					t.Errorf("waited %s; want no wait, and the WAL index kept", took)
				}
				time.Sleep(time.Minute)
				testkit.NoError(t, first.Check())
			})
		})
	}
}

func TestTakesOverFromPausedMachine(t *testing.T) {
	for name, skew := range map[string]time.Duration{"clock ahead": 1000 * time.Hour, "clock behind": -1000 * time.Hour} {
		t.Run(name, func(t *testing.T) {
			inFolder(t, func(t *testing.T, f folder) {
				paused, _ := hold(t, f, process("a"))
				paused.stop()
				testkit.NoError(t, os.Chtimes(f.file(paused.holder), time.Time{}, time.Now().Add(skew)))
				time.Sleep(time.Hour)
				testkit.NoError(t, paused.Check()) // no other machine claimed it meanwhile

				next, took := hold(t, f, process("b"))
				if took < expiry || took > expiry+time.Second || exists(f.database+"-shm") {
					t.Errorf("waited %s; want %s, and the WAL index removed", took, expiry)
				}
				testkit.NoError(t, next.Release())
				if err := paused.Check(); !errors.Is(err, ErrLost) {
					t.Errorf("got %v; want ErrLost, although the other machine has left", err)
				}
			})
		})
	}
}

func TestRenewalDuringTakeoverKeepsEveryoneOut(t *testing.T) {
	inFolder(t, func(t *testing.T, f folder) {
		paused, _ := hold(t, f, process("a"))
		paused.stop()
		taker := process("b")
		stale, err := f.watch(t.Context(), taker)
		testkit.NoError(t, err)
		testkit.NoError(t, paused.Check())
		testkit.NoError(t, f.takeOver(taker, stale))
		if _, took := hold(t, f, taker); took < trustFor || !errors.Is(paused.Check(), ErrLost) {
			t.Errorf("waited %s, and the holder got %v; want it stopped first", took, paused.Check())
		}
	})
}

// A machine that dies while it is being refused leaves a claim beside those of the holder.
func TestTakeoverKeepsIndexInUse(t *testing.T) {
	inFolder(t, func(t *testing.T, f folder) {
		hold(t, f, process("a"))
		testkit.NoError(t, f.add(process("b")))
		hold(t, f, process("a"))
		if !exists(f.database + "-shm") {
			t.Error("the WAL index was removed under a running process")
		}
	})
}

func TestClaimsOfKilledProcessesAreRemoved(t *testing.T) {
	child := exec.Command("true")
	testkit.NoError(t, child.Run())
	inFolder(t, func(t *testing.T, f folder) {
		killed, remounted, container := process("a"), process("a"), process("a")
		killed.pid = child.Process.Pid
		remounted.pid, remounted.device = child.Process.Pid, "2"
		container.namespace = "8"
		testkit.NoError(t, errors.Join(f.add(killed), f.add(remounted), f.add(container)))
		testkit.NoError(t, os.Chtimes(f.file(container), time.Time{}, time.Unix(1, 0)))
		c, took := hold(t, f, process("a"))
		testkit.NoError(t, c.Undo())
		if took != 0 || exists(f.path()) {
			t.Errorf("waited %s; want no wait, and no claim left", took)
		}
	})
}

func TestMachinesThatArriveTogetherTakeTurns(t *testing.T) {
	inFolder(t, func(t *testing.T, f folder) {
		testkit.NoError(t, f.add(process("dead")))
		var inside atomic.Int32
		var group sync.WaitGroup
		for _, machine := range []string{"a", "b", "c", "d"} {
			group.Go(func() {
				for range 20 {
					c, err := acquire(t.Context(), f, process(machine))
					if err != nil {
						t.Error(err)
						return
					}
					if n := inside.Add(1); n != 1 {
						t.Errorf("%d machines have the database", n)
					}
					time.Sleep(pollEvery / 2)
					inside.Add(-1)
					if err := errors.Join(c.Check(), c.Release()); err != nil {
						t.Error(err)
					}
				}
			})
		}
		group.Wait()
	})
}

func TestLocalDiskIsClaimedOnlyOnceShared(t *testing.T) {
	f := folder{filepath.Join(t.TempDir(), "a.db")}
	c, err := Acquire(t.Context(), f.database)
	testkit.NoError(t, errors.Join(err, c.Check(), c.Release(), c.Undo()))
	if c != nil || exists(f.path()) {
		t.Fatalf("got %v; want no claim and no folder", c)
	}
	synctest.Test(t, func(t *testing.T) {
		hold(t, f, process("client"))
		if _, err := Acquire(t.Context(), f.database); !errors.Is(err, ErrInUse) {
			t.Errorf("on the file server: got %v; want ErrInUse", err)
		}
		if inUse, err := InUse(t.Context(), f.database); !inUse || err != nil {
			t.Errorf("got %t, %v; want it in use", inUse, err)
		}
	})
}
