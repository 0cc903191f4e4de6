package restore

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/internal/backuptest"
	"github.com/agentmbx/agentmbx/backup/internal/rollback"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/storetest"
)

// restoreSteps lists the steps of a restore in order.
var restoreSteps = []struct {
	name string
	new  bool // the new store is in place once the step has run
}{{"fold", false}, {"copying", false}, {"copy", false}, {"renewing", false}, {"renew", false}, {"rollback", false}, {"aside", false},
	{"swap", true}, {"keep", true}, {"prune", true}}

// Each step fails twice: once before it runs, and once after it has taken effect. The store
// must be entirely the old or the new one, and the error must say which.
//
//test:slow
func TestRestoreFaults(t *testing.T) {
	t.Parallel()
	base, file := storeWithNewerChanges(t)
	old, want := readState(t, base), stateAfterRestore(t, base, file)
	boom := errors.New("the device failed")
	for i, s := range restoreSteps {
		for _, done := range []bool{false, true} {
			if done && (s.name == "copying" || s.name == "renewing") {
				continue // these are points within a step, and have no end
			}
			for _, fault := range []error{boom, store.ErrFull} {
				if fault != boom && !slices.Contains([]string{"copy", "renew", "rollback"}, s.name) {
					continue
				}
				t.Run(fmt.Sprintf("%s done %v %v", s.name, done, fault), func(t *testing.T) {
					storetest.SkipUnlessQuick(t, s.name == "swap" || s.name == "renew" && done || s.name == "keep" && !done)
					dir := copyDir(t, base)
					r, err := restoreInto(t, dir, file, func(o *testOptions) {
						o.onStep = func(name string, d bool) error {
							if name == s.name && d == done {
								return fault
							}
							return nil
						}
					})
					isNew := s.new && (done || i > 7)
					reported := s.name != "swap" || !done
					if reported && err == nil {
						t.Fatal("got nil; want the fault told")
					}
					now := readState(t, dir)
					switch {
					case isNew && (now.contents != want.contents || now.epoch != r.To):
						t.Errorf("got %+v, %v; want the new store: %+v", now, err, want)
					case isNew && err != nil && !strings.Contains(err.Error(), "was restored"):
						t.Errorf("got %v; want it to say that the backup is restored", err)
					case errors.Is(err, ErrRestored) != (isNew && err != nil):
						t.Errorf("got %v; want ErrRestored %v", err, isNew)
					case !isNew && now != old:
						t.Errorf("got %+v, %v; want the old store: %+v", now, err, old)
					case !isNew && s.name != "fold" && !strings.Contains(err.Error(), "the store was not changed"):
						t.Errorf("got %v; want it to say that the store is as it was", err)
					}
					if !isNew && fault == store.ErrFull && s.name != "fold" && !errors.Is(err, backup.ErrNoSpace) {
						t.Errorf("got %v; want ErrNoSpace", err)
					}
					if !isNew && slices.ContainsFunc(sortedNames(snapshot(t, dir)), func(n string) bool { return strings.Contains(n, "/") }) {
						t.Errorf("got %q; want nothing left", sortedNames(snapshot(t, dir)))
					}
					wantRestorable(t, dir, file, want, isNew)
				})
			}
		}
	}
}

// wantRestorable sweeps dir, checks that no temporary file remains, and restores again.
func wantRestorable(t *testing.T, dir, file string, want storeState, isNew bool) {
	t.Helper()
	if err := Sweep(dir); err != nil {
		t.Fatalf("sweep: %v", err)
	}
	files, rolled := sortedNames(snapshot(t, dir)), 0
	for _, name := range files {
		switch {
		case strings.HasPrefix(name, rollback.FolderName+"/"):
			rolled++
		case !slices.Contains([]string{"relay.db", "relay.db-wal", "relay.db-shm", "relay.key", "relay.lock", "reserve"}, name):
			t.Errorf("%s was left", name)
		}
	}
	if isNew && rolled != 2 || !isNew && rolled != 0 {
		t.Errorf("got %q; want the replaced store and its receipt %v", files, isNew)
	}
	for _, name := range backuptest.NamesIn(t, dir) {
		if strings.Contains(name, "partial") {
			t.Errorf("%s was left", name)
		}
	}
	r, err := restoreInto(t, dir, file, nil)
	if err != nil {
		t.Fatalf("again: %v", err)
	}
	if now := readState(t, dir); now.contents != want.contents || now.epoch != r.To {
		t.Errorf("again: got %+v; want %+v", now, want)
	}
}
