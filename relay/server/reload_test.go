package server_test

//test:file core

import (
	"context"
	"sync/atomic"
	"testing"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func (r *rig) setLimits(change func(*relay.Limits)) {
	l := relay.DefaultLimits()
	change(&l)
	r.Relay.SetLimits(l)
}

func TestSetLimits(t *testing.T) {
	r := newRig(t)
	a, b := r.enrol("a"), r.enrol("b")
	push := func(items ...m) *reply { return r.call(a, "POST", "/v2/relay/items", m{"items": items}) }
	push(mail(a, b), mail(a, b)).wantStatus(200)

	r.setLimits(func(l *relay.Limits) { l.PushesPerMinute, l.EnrolPerMinute = 1, 1 })
	testkit.Equal(t, "the earlier push still counts", push(mail(a, b)).results()[0].Status, "rejected:rate")
	r.call(nil, "POST", "/v1/relay/challenge", m{}).wantStatus(429)

	r.setLimits(func(l *relay.Limits) { l.MaxBatch, l.MaxPull, l.MaxQueueItems = 1, 1, 1 })
	push(mail(a, b), mail(a, b)).wantStatus(400, "BAD_BATCH")
	push(mail(a, b)).wantStatus(200)
	testkit.Equal(t, "page", len(r.call(b, "GET", "/v2/relay/items", nil).page().Items), 1)
	testkit.Equal(t, "info", r.call(nil, "GET", "/v2/relay/info", nil).json()["limits"].(map[string]any)["max_batch"], any(1.0))

	r.setLimits(func(*relay.Limits) {})
	testkit.Equal(t, "items queued before the quota was lowered", len(r.call(b, "GET", "/v2/relay/items", nil).page().Items), 2)
}

// readWatcher calls afterRead when a read of the store has ended.
type readWatcher struct {
	store.Store
	afterRead func()
}

func (s readWatcher) View(ctx context.Context, read func(store.Reader) error) error {
	defer s.afterRead()
	return s.Store.View(ctx, read)
}

func TestPollThatWatchesTheInfo(t *testing.T) {
	for name, change := range map[string]func(*rig){
		"a limit": func(r *rig) { r.setLimits(func(l *relay.Limits) { l.MaxBatch, l.MaxWaitS = 1, 3600 }) },
		"a move": func(r *rig) {
			_, _, err := r.Relay.SetMove(t.Context(), "https://new.example", relay.Action{Actor: "ann"})
			testkit.NoError(t, err)
		},
	} {
		t.Run(name, func(t *testing.T) {
			// A poll is counted before its first read, and compares later tags with the one that it reads then.
			var r *rig
			var pollHasRead atomic.Bool
			watcher := readWatcher{afterRead: func() { pollHasRead.Store(r != nil && r.Relay.LongPolls() == 1) }}
			r = newRig(t, longPolls, func(s *setup) {
				s.Wrap = func(st store.Store) store.Store {
					watcher.Store = st
					return watcher
				}
			})
			b := r.enrol("b")
			tagOf := func(target string) any { return r.call(b, "GET", target, nil).json()["info_tag"] }
			before := tagOf("/v2/relay/info")
			testkit.Equal(t, "the tag of a page", tagOf("/v2/relay/items?watch=info"), before)
			testkit.Equal(t, "the tag without the parameter", tagOf("/v2/relay/items"), nil)
			tags := make(chan any, 1)
			go func() { tags <- tagOf(waitAnHour + "&watch=info") }()
			testkit.WaitUntil(t, "the poll has read the tag", pollHasRead.Load)
			change(r)
			after := testkit.Receive(t, "the poll", tags)
			testkit.Equal(t, "the tag has changed", after != before, true)
			testkit.Equal(t, "the tag of the info", tagOf("/v2/relay/info"), after)
		})
	}
}

func TestSetLimitsKeepsWaitingPolls(t *testing.T) {
	r := newRig(t, longPolls, limits(func(l *relay.Limits) { l.PollsPerKey = 1 }))
	a, b := r.enrol("a"), r.enrol("b")
	replies := make(chan *reply, 2)
	poll := func() { replies <- r.call(b, "GET", waitAnHour, nil) }
	go poll()
	r.wantLongPolls(1)
	r.setLimits(func(l *relay.Limits) { l.PollsPerKey, l.BodyBytesInFlight, l.MaxWaitS = 2, 8<<20, 3600 })
	go poll()
	r.wantLongPolls(2)
	r.setLimits(func(l *relay.Limits) { l.Polls = 1 })
	r.mustPush(a, mail(a, b))
	for range 2 {
		testkit.Equal(t, "items", len(testkit.Receive(t, "the poll", replies).page().Items), 1)
	}
}
