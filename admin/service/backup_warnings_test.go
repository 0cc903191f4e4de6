package service_test

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/service"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// failingLog is a store whose relay log rejects the entries of backups with err, while fail is set.
type failingLog struct {
	service.Store
	fail *atomic.Bool
	err  error
}

type failingLogTx struct {
	store.Tx
	fail bool
	err  error
}

func (s failingLog) Update(ctx context.Context, fn func(store.Tx) error) error {
	return s.Store.Update(ctx, func(tx store.Tx) error { return fn(failingLogTx{tx, s.fail.Load(), s.err}) })
}

func (tx failingLogTx) AppendLog(at time.Time, op string, entry []byte) error {
	if tx.fail && op == "backup" {
		return tx.err
	}
	return tx.Tx.AppendLog(at, op, entry)
}

// Status reports a backup's warnings from a stored flag, whatever the run's detail says.
// It reads the detail only of a run that an earlier release stored.
func TestStatusReportsBackupWarnings(t *testing.T) {
	t.Parallel()
	var fail atomic.Bool
	var options service.Options
	r := newRig(t, func(o *service.Options) {
		o.Store = failingLog{o.Store, &fail, errors.New("the log is broken")}
		options = *o
	})
	want := func(step string, warned bool) {
		t.Helper()
		if got := r.problems(); strings.Contains(got, "the last backup: ") != warned {
			t.Errorf("%s: got problems %q; want a warning %v", step, got, warned)
		}
	}
	restart := func(detail string) {
		t.Helper()
		o := options
		o.Store = editedRuns{r.Store, detail}
		testkit.NoError(t, r.Close())
		var err error
		r.Local, err = service.New(o)
		testkit.NoError(t, err)
	}

	fail.Store(true)
	r.MustRunJob(admin.JobBackup, nil)
	want("a failed step", true)
	restart("reworded")
	want("a failed step in other words", true)

	r.MustRunJob(admin.JobBackup, nil)
	want("a clean run", false)
	restart("a file; WARNING: in its name")
	want("a clean run that quotes the marker", false)

	restart("")
	for detail, warned := range map[string]bool{"a.db: 0 items": false, "a.db: 0 items; WARNING: older backups could not be removed: busy": true} {
		r.Update(func(tx store.Tx) (err error) {
			run := store.Run{Job: admin.JobBackup, AskedBy: "test", Holder: "an earlier release", StartedAt: r.Now()}
			if run.ID, err = tx.StartRun(run); err != nil {
				return err
			}
			run.FinishedAt, run.Outcome, run.Detail = r.Now(), store.OutcomeOK, detail
			return tx.FinishRun(run, 10)
		})
		want(detail, warned)
	}
}

// An outage has its own condition, which ends with it.
func TestOutageOfTheDatabaseLeavesNoBackupWarning(t *testing.T) {
	t.Parallel()
	var fail atomic.Bool
	fail.Store(true)
	for _, outage := range []error{&store.UnavailableError{Reason: "it is restarting"}, store.ErrUnknownOutcome} {
		r := newRig(t, func(o *service.Options) { o.Store = failingLog{o.Store, &fail, outage} })
		testkit.Contains(t, "the run", r.MustRunJob(admin.JobBackup, nil).Detail, "interrupted, so not recorded in the relay log")
		testkit.Equal(t, "a warning remains", strings.Contains(r.problems(), "the last backup: "), false)
	}
}

// editedRuns is a store that replaces the detail of the runs that LastRun returns.
type editedRuns struct {
	service.Store
	detail string // "" keeps the stored one
}

type editedRunsReader struct {
	store.Reader
	detail string
}

func (s editedRuns) View(ctx context.Context, fn func(store.Reader) error) error {
	return s.Store.View(ctx, func(r store.Reader) error { return fn(editedRunsReader{r, s.detail}) })
}

func (r editedRunsReader) LastRun(job, outcome string) (store.Run, error) {
	run, err := r.Reader.LastRun(job, outcome)
	run.Detail = cmp.Or(r.detail, run.Detail)
	return run, err
}
