package jobs

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// A refused request neither counts as a failure nor hides one, also after a restart.
func TestRefusedRunIsNoFailure(t *testing.T) {
	t.Parallel()
	errRefused := errors.New("not now")
	var result error
	r := newRigWith(t, Options{
		Refused: func(run Run) bool { return errors.Is(run.Err, errRefused) },
		Jobs:    []Job{{Name: "backup", Cron: "0 * * * *", Do: func(context.Context, *Task) (string, error) { return "taken", result }}},
	})
	request := func(err error) Run { result = err; return r.started(Request{Job: "backup", By: "op"}) }
	r.wall.Advance(time.Hour - time.Minute)
	for range 3 {
		testkit.Equal(t, "what the requester sees", request(errRefused).Detail, "not now")
	}
	r.restart(0)
	testkit.Equal(t, "the last run", r.stateOf("backup").Last, nil)

	result = nil
	r.advance(2*time.Minute, time.Minute)
	testkit.Equal(t, "the scheduled run was not delayed", r.stateOf("backup").LastOK != nil, true)

	failed := request(errors.New("a gremlin"))
	for range 10 {
		request(errRefused)
	}
	r.restart(0)
	testkit.Equal(t, "the last run", r.stateOf("backup").Last.ID, failed.ID)
}
