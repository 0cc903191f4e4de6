package restore

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestRecoveryReportsUpToWhenItIsComplete(t *testing.T) {
	t.Parallel()
	source, file := storeWithNewerChanges(t)
	taken := testkit.Must(restoreInto(t, t.TempDir(), file, nil)).TakenAt
	earlier, later, latest := taken.Add(-time.Hour), taken.Add(time.Hour), taken.Add(2*time.Hour)
	for name, c := range map[string]struct {
		dir        string
		inBucket   Cutoff
		mailLosses []string
		want       *Cutoff
	}{
		"newer than the backup": {dir: t.TempDir(), inBucket: Cutoff{later, latest}, want: &Cutoff{later, latest}},
		"older than the backup": {dir: t.TempDir(), inBucket: Cutoff{earlier, earlier}, want: &Cutoff{taken, taken}},
		"mail of 0.12.0":        {dir: t.TempDir(), inBucket: Cutoff{Revocations: later}, want: &Cutoff{taken, later}},
		"a damaged segment":     {dir: t.TempDir(), inBucket: Cutoff{later, latest}, mailLosses: []string{"damaged"}, want: &Cutoff{taken, latest}},
		"no revocation record":  {dir: t.TempDir(), inBucket: Cutoff{Mail: later}},
		"over an intact store":  {dir: source, inBucket: Cutoff{later, latest}},
	} {
		t.Run(name, func(t *testing.T) {
			r := testkit.Must(restoreInto(t, c.dir, file, func(o *testOptions) {
				o.Cutoff = func() Cutoff { return c.inBucket }
				o.Mail = func(context.Context, store.Info, map[string]int64, func([]store.Item) error) ([]string, error) {
					return c.mailLosses, nil
				}
			}))
			if r.Cutoff == nil || c.want == nil {
				testkit.Equal(t, "cutoff", r.Cutoff, c.want)
				return
			}
			testkit.Equal(t, "cutoff", *r.Cutoff, *c.want)
			testkit.Equal(t, "it is a warning", slices.Contains(r.Warnings, c.want.describe()), true)
			testkit.EqualSlices(t, "losses", r.Degraded, c.mailLosses)
		})
	}
}
