package relay_test

import (
	"slices"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
)

func TestOnlyALastingShortageIsAProblem(t *testing.T) {
	r := newRig(t, limits(func(l *relay.Limits) { l.Polls, l.PollsPerKey = 1, 1 }))
	alpha, beta := r.caller(r.Enrol("alpha")), r.caller(r.Enrol("beta"))
	q := relay.PullQuery{Wait: time.Hour}
	defer r.Relay.StartPoll(alpha, q).Close()
	for _, step := range []struct {
		name  string
		event func()
		times int // 30 s apart
		want  bool
	}{
		{"a host above its own limit", func() { r.Relay.StartPoll(alpha, q).Close() }, 9, false},
		{"a burst", r.Relay.RecordShortage, 4, false},
		{"a pause", func() {}, 2, false},
		{"another burst", r.Relay.RecordShortage, 4, false},
		{"a poll that cannot wait", func() { r.Relay.StartPoll(beta, q).Close() }, 1, true},
		{"30 s later", func() {}, 1, true},
		{"a minute later", func() {}, 1, false},
	} {
		for range step.times {
			r.Clock.Advance(30 * time.Second)
			step.event()
		}
		if got := slices.ContainsFunc(r.Relay.Findings(relay.Status{}), func(f relay.Finding) bool { return f.Kind == relay.FindingMemoryShort }); got != step.want {
			t.Errorf("%s: got memory-short %v; want %v", step.name, got, step.want)
		}
	}
}
