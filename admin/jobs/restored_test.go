package jobs

import (
	"context"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestIntervalJobHasNoResultFromBeforeARestore(t *testing.T) {
	t.Parallel()
	for _, op := range []string{"restore", "rotate-epoch"} {
		do := func(context.Context, *Task) (string, error) { return "", nil }
		r := newRig(t, Job{Name: "disk", Every: time.Minute, Do: do}, Job{Name: "drill", Do: do})
		r.started(Request{Job: "disk", By: "ann"})
		r.started(Request{Job: "drill", By: "ann"})
		r.restart(day)
		testkit.Equal(t, "a result after a restart", r.stateOf("disk").Last != nil, true)

		testkit.NoError(t, r.store.Update(t.Context(), func(tx store.Tx) error { return tx.AppendLog(r.now(), op, []byte("{}")) }))
		r.restart(time.Second)
		r.poll()
		if s := r.stateOf("disk"); s.Last != nil || s.LastOK != nil {
			t.Errorf("after %s: got %+v and %+v; want no run", op, s.Last, s.LastOK)
		}
		testkit.Equal(t, "the last drill is kept", r.stateOf("drill").LastOK != nil, true)
		testkit.Equal(t, "the history", r.outcomes("disk"), "ok")

		r.advance(time.Minute, time.Minute)
		r.restart(time.Second)
		testkit.Equal(t, "a result after the next run", r.stateOf("disk").LastOK != nil, true)
	}
}
