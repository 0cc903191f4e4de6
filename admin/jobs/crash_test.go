package jobs

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

const childDir = "MBX_JOBS_CHILD" // the store folder of the child process

func TestMain(m *testing.M) {
	testkit.ChildMain(childDir, child)
	os.Exit(m.Run())
}

// child runs one job that prints "begun" and never ends.
func child(dir string) error {
	st, err := sqlite.Open(context.Background(), sqlite.Options{Dir: dir, Free: smallDevice})
	if err != nil {
		return err
	}
	r, err := New(Options{Store: st, Jobs: []Job{{Name: "backup", Do: func(context.Context, *Task) (string, error) {
		testkit.WaitForKill("begun")
		return "", nil
	}}}})
	if err != nil {
		return err
	}
	_, err = r.Start(context.Background(), Request{Job: "backup", By: "child"})
	r.runs.Wait()
	return err
}

// A process that is killed during a run leaves its lease behind. The next process marks the
// run as crashed and can run the job again.
//
//test:crash
func TestCrashLeavesALease(t *testing.T) {
	rounds := 2
	if n, err := strconv.Atoi(os.Getenv("MBX_TORTURE_ROUNDS")); err == nil {
		rounds = n
	}
	r, w := daily(t)
	testkit.Succeeds(t, "close the runner", r.Close())
	for n := range rounds {
		testkit.Succeeds(t, "close the store", r.store.Close())
		testkit.StartChild(t, testkit.Command(childDir+"="+r.dir)).KillAt("begun")

		r.openStore()
		var orphaned store.Run
		testkit.Succeeds(t, "view", r.store.View(ctx, func(rd store.Reader) (err error) { orphaned, err = rd.LastRun("backup", ""); return err }))
		r.wall.Set(orphaned.StartedAt.Add(time.Minute))
		r.boot()
		testkit.Equal(t, "before the first poll", brief(r.stateOf("backup").Last), fmt.Sprintf("child crashed %q", crashedText))
		r.poll()
		testkit.Equal(t, "a new store's schedule does not ask for it", w.times(), "")
		r.requestRun("backup", "the test")
		r.poll()
		testkit.Equal(t, "taken over", r.list("backup")[0].Outcome+" "+r.list("backup")[1].Outcome, "ok crashed")
		testkit.Equal(t, "rows", len(r.list("backup")), 2*n+2)
		w.times()
		testkit.Succeeds(t, "close the runner", r.Close())
	}
	r.boot()
}
