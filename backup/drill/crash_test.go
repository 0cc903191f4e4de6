package drill

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/agentmbx/agentmbx/backup/internal/backuptest"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func TestMain(m *testing.M) {
	backuptest.Children{"drill": drillAsChild}.Main()
	os.Exit(m.Run())
}

// drillAsChild runs a drill and prints each step as it begins. Its arguments are the
// backup's path, the relay's key, and the step at which to wait to be killed, or "".
func drillAsChild(args []string) error {
	file, seed, stay := args[0], args[1], args[2]
	key, err := wire.ParsePrivateKey(seed)
	if err != nil {
		return err
	}
	r, err := Run(context.Background(), Options{
		File: file, Scratch: filepath.Dir(file), Key: key, Limits: relay.DefaultLimits(), Version: "test", Now: testkit.NewClock(t0).Now,
		onStep: func(name string) error {
			if name == stay {
				testkit.WaitForKill("step " + name)
			}
			fmt.Println("step", name)
			return nil
		},
	})
	if err == nil && !r.Passed {
		err = errors.New(text(r))
	}
	fmt.Println("done", r.RTO, r.Took, backuptest.PeakMemoryKiB()>>10)
	return err
}

// startDrill runs a drill in a child process, which blocks at the step stay unless that is "".
func (s *site) startDrill(file, stay string) *testkit.Child {
	s.t.Helper()
	return backuptest.StartChild(s.t, "drill", file, s.key.Seed(), stay)
}

// TestCrashDrill kills a drill at the start and in the middle of each step. The live store
// must be unchanged, the sweep must remove the drill's files, and the next drill must pass.
//
//test:slow crash
func TestCrashDrill(t *testing.T) {
	backuptest.SkipUnlessCrashRun(t)
	s := newSite(t)
	file := s.backup()
	s.close()
	before := fingerprint(t, s.dir)
	for _, st := range steps {
		for round := range backuptest.Rounds() {
			stay := st.name
			if round%2 == 1 {
				stay = "" // the step keeps running until the signal arrives
			}
			child := s.startDrill(file, stay)
			child.WaitForLine("step " + st.name)
			child.Kill()
			if _, killed := child.Wait(); !killed && stay != "" {
				t.Fatalf("%s: the child exited; want it killed", st.name)
			}
			left := scratchIn(filepath.Dir(file))
			if stay != "" && len(left) != 1 {
				t.Errorf("%s: got %v left by the kill; want one folder, or this shows nothing", st.name, left)
			}
			wantSame(t, st.name+": the live store's folder", before, fingerprint(t, s.dir))
			if err := s.folder().SweepPartials(); err != nil {
				t.Errorf("%s: sweep: %v", st.name, err)
			}
			if left := scratchIn(filepath.Dir(file)); len(left) > 0 {
				t.Errorf("%s: got %v after the sweep; want nothing", st.name, left)
			}
			wantSame(t, st.name+": the live store's folder, swept", before, fingerprint(t, s.dir))
			if t.Failed() {
				t.FailNow()
			}
		}
	}
	if r, err := s.drill(t.Context(), s.options(file)); err != nil || !r.Passed {
		t.Errorf("the drill after them: got %v, %s", err, text(r))
	}
	s.open()
}
