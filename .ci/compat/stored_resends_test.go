package compat

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"
)

func TestStoredReplacements(t *testing.T) {
	t.Parallel()
	d := newWithoutBucket(t, "relay")
	laptop, studio := d.host("laptop"), d.host("studio")
	d.expectObserved("sent", at(laptop.json("sent"), "messages"))
	expired := textAt(d.expected, "expired")
	if code, got := laptop.try("resend --yes " + expired); code != 4 {
		t.Errorf("another resend of the expired message: got exit code %d and %v; want 4", code, got)
	}

	d.start()
	replacement := textAt(laptop.json("sent", expired), "routes.0.resent_as")
	eventually(t, func() error {
		if syncHosts(studio, laptop); at(laptop.json("sent", replacement), "routes.0.state") != "confirmed" {
			return errors.New("the replacement is not confirmed")
		}
		return nil
	})
	if got := textAt(studio.json("read", replacement), "tags"); got != "[agentmbx:replaces:"+expired+"]" {
		t.Errorf("got the tags %s; want one that names %s", got, expired)
	}
}

// During the outage, the relay has gone back to a store without the last message.
func TestStoredOutage(t *testing.T) {
	t.Parallel()
	d := newWithoutBucket(t, "relay")
	laptop, studio := d.host("laptop"), d.host("studio")
	if laptop.fact("relay outage") == "" {
		t.Fatal("the fixture has no outage")
	}
	for _, table := range []string{"items", "dedup"} {
		d.edit("relay/relay.db", fmt.Sprintf("DELETE FROM %s WHERE item_id = '%s'", table, textAt(d.expected, "new")))
	}
	// The stored deadline, after which the host gives the message up, is two months after it was sent.
	d.edit("laptop/host.db", fmt.Sprint("UPDATE relay_sent SET deadline = deadline + ", time.Since(writtenAt[fixture0120]).Milliseconds()))
	d.start()
	eventually(t, func() error {
		syncHosts(laptop, studio)
		if code, _ := studio.try("read " + textAt(d.expected, "new")); code != 0 {
			return errors.New("the lost message has not arrived")
		}
		return nil
	})
	if got := laptop.fact("relay outage"); got != "" {
		t.Errorf("the outage after the resend: got %q; want none", got)
	}
}

// The host job left while home was admitting it, so only withdrawn_at says that it has gone.
func TestStoredWithdrawal(t *testing.T) {
	t.Parallel()
	d := newWithoutBucket(t, "relay")
	home := d.host("home")
	awaitPeers(home, func() {}, "job")
	d.start()
	awaitPeers(home, func() { syncHosts(home) }, "")
}

// With incremental vacuum, prune shrinks host.db without rewriting it.
func TestStoredHomeIsPruned(t *testing.T) {
	t.Parallel()
	d := newWithoutBucket(t, "relay")
	archive := d.host("archive")
	size := func() int64 {
		info, err := os.Stat(filepath.Join(d.dir, "archive/host.db"))
		check(t, err)
		return info.Size()
	}
	before := size()
	d.expectObserved("prune", archive.json("prune --older-than 0s"))
	if after := size(); after > before/2 {
		t.Errorf("host.db went from %d to %d bytes; want less than half", before, after)
	}
	d.expect("auto_vacuum", d.query("archive/host.db", "PRAGMA auto_vacuum"))
	archive.wantSubjects("inbox --all owner", "open")
}

func TestStoredCommandRecord(t *testing.T) {
	t.Parallel()
	d := newWithoutBucket(t, "relay")
	studio := d.host("studio")
	locks, err := filepath.Glob(filepath.Join(d.dir, "studio/*.builder.*.lock"))
	if err != nil || len(locks) != 4 {
		t.Fatalf("got the files %q and %v; want those of the command, the standby, the task and the worker", locks, err)
	}
	studio.takeOverTask(textAt(d.expected, "task"), locks)
}

// takeOverTask runs a worker until it has repeated a dead worker's task, and removed that worker's files.
func (h host) takeOverTask(id string, locks []string) {
	worker := h.worker("--mailbox builder -- /bin/sh -c", "echo attempt $MBX_TASK_ATTEMPT")
	check(h.t, worker.Start())
	defer func() { check(h.t, errors.Join(worker.Process.Signal(syscall.SIGTERM), worker.Wait())) }()
	eventually(h.t, func() error {
		if thread := h.run("thread", id); !strings.Contains(thread, "attempt 2") {
			return fmt.Errorf("got the thread %s; want the reply of a second attempt", thread)
		}
		for _, lock := range locks {
			if _, err := os.Stat(lock); err == nil {
				return fmt.Errorf("%s remains", lock)
			}
		}
		return nil
	})
}
