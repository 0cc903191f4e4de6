package tui

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/admin/health"
	"github.com/agentmbx/agentmbx/admin/service"
	"github.com/agentmbx/agentmbx/backup/restore"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// withCondition is a relay that reports one condition.
type withCondition struct {
	*service.Local
	condition admin.Condition
}

func (s withCondition) Overview(ctx context.Context) (admin.Overview, error) {
	v, err := s.Local.Overview(ctx)
	v.Problems, v.Conditions = []string{s.condition.Text}, []admin.Condition{s.condition}
	return v, err
}

func (s withCondition) Status(ctx context.Context) (admin.Status, error) {
	st, err := s.Local.Status(ctx)
	st.Conditions = []admin.Condition{s.condition}
	return st, err
}

func (s withCondition) Conditions(context.Context) ([]admin.Condition, error) {
	return []admin.Condition{s.condition}, nil
}

// Every condition opens a screen that loads, and one q returns to the overview.
func TestEveryConditionOpens(t *testing.T) {
	t.Parallel()
	r := newRealRelay(t)
	for _, kind := range health.Kinds() {
		s := newDriver(t, withCondition{r.local, admin.Condition{ID: kind.ID, Text: "something is wrong"}}).press("1", "enter")
		s.lacks("something is wrong").sees("healthy", "q back").fits().press("q").sees("[1 Overview]", "q quit")
	}
}

func TestFailedBackupIsExplainedAndRepeated(t *testing.T) {
	t.Parallel()
	r := newRealRelay(t)
	folder := filepath.Join(r.dir, "backups")
	testkit.NoError(t, os.WriteFile(folder, nil, 0o600))
	r.press("6", "/").types("backup").press("enter", "n", "y", "1").sees("the last backup failed")
	r.command("conditions backup-failed").press("enter").sees("recent runs of backup", "failed", "│ refused: the backup folder", "n runs the backup again")
	testkit.NoError(t, os.Remove(folder))
	r.press("n", "y", "1").lacks("the last backup failed")
}

// The cursor stays visible on its way through more alarms and queues than the window holds.
func TestOverviewReachesEveryLink(t *testing.T) {
	t.Parallel()
	f := newFullService()
	f.overview.Problems = nil
	for i := range 12 {
		f.overview.Problems = append(f.overview.Problems, fmt.Sprint("problem ", i))
	}
	for _, size := range supportedSizes {
		s := newDriver(t, f).press("1")
		s.resize(size[0], size[1])
		for _, text := range f.overview.Problems {
			s.sees("▸ ! "+text).press("enter").sees("cause", text).press("esc", "j")
		}
		queues := f.overview.Deepest
		if strings.Contains(s.view(), "Oldest mail") {
			queues = slices.Concat(queues, f.overview.Longest)
		}
		for _, q := range queues {
			s.sees("▸").press("enter").sees(describe.HostLabel(q.Target)).press("esc", "j")
		}
		s.press("g").sees("▸ ! problem 0")
	}
}

// newDegradedRelay returns a relay that has the condition recovery-degraded.
func newDegradedRelay(t *testing.T) *realRelay {
	r := newRealRelay(t)
	err := r.store.Update(t.Context(), func(tx store.Tx) error {
		return tx.AppendLog(r.now, "restore", mustJSON(restore.Receipt{To: "epoch", Degraded: []string{"revocations are missing"}}))
	})
	testkit.NoError(t, err)
	return r
}

func TestDegradedRecoveryIsAcknowledged(t *testing.T) {
	t.Parallel()
	r := newDegradedRelay(t)
	r.command("conditions recovery").press("enter", "a", "esc", "esc", "r").sees("recovery-degraded")
	r.press("enter", "a").sees("Acknowledge recovery-degraded?").types("hosts checked").press("enter", "y")
	r.sees("acknowledged recovery-degraded").lacks("a acknowledge").command("conditions").lacks("recovery-degraded")
	if got := r.lastLogEntry("acknowledge"); !strings.Contains(got, "hosts checked") {
		t.Errorf("got log entry %s; want the reason in it", got)
	}
}

func TestKeptMailCanBeAcknowledged(t *testing.T) {
	t.Parallel()
	svc := withCondition{newRealRelay(t).local, admin.Condition{ID: "bucket-mail-kept", Text: "the bucket has mail"}}
	newDriver(t, svc).press("1", "enter", "a").sees("Acknowledge bucket-mail-kept?", "without merging")
}

func TestSuggestedCommandNamesTheContext(t *testing.T) {
	t.Parallel()
	r, f := newDegradedRelay(t), newFullService()
	f.overview.Problems = []string{"run: agentmbx relay backup"}
	s := newDriver(t, r.local, func(o *Options) {
		o.Contexts = []Context{
			{Name: "prod", Connect: func() (admin.API, error) { return r.local, nil }},
			{Name: "staging", Connect: func() (admin.API, error) { return f, nil }},
		}
		o.Suggest = func(text, context string) string {
			if context == "" || !strings.Contains(text, "agentmbx ") {
				return text
			}
			return text + " --context " + context
		}
	})
	s.resize(200, 40)
	s.command("ctx prod").command("conditions recovery").press("d").sees("acknowledge recovery-degraded --context prod")
	s.command("ctx staging").sees("agentmbx relay backup --context staging")
	s.command("ctx /data").command("conditions recovery").press("d").sees("next step").lacks("--context")
}
