package relay_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/server/relaytest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// A sender gets one notice per item and target, even if it pushes the item again.
func TestNoticeNeverTwice(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	alpha, beta, gamma := r.Enrol("alpha"), r.Enrol("beta"), r.Enrol("gamma")
	it := relaytest.Mail(alpha, beta)
	both := relaytest.Mail(alpha, beta, gamma)
	r.push(alpha, it, both)
	r.Clock.Advance(14 * day)
	testkit.Equal(t, "a notice for each target", r.sweep().Notices, 3)
	r.Clock.Advance(7*day + time.Millisecond)
	testkit.Equal(t, "forgotten", r.sweep().Pruned, 3)
	r.pushed(alpha, it, "accepted") // a retry after the dedup horizon
	r.Clock.Advance(14 * day)
	s := r.sweep()
	testkit.Equal(t, "second expiry", fmt.Sprint(s.Expired.Envelopes, s.Notices, s.Skipped.Duplicate), "1 0 1")
}

// A notice is skipped, and counted, if the sender is revoked or over its quota.
func TestNoticeSkipped(t *testing.T) {
	t.Parallel()
	size := func(from, to string) int64 {
		return int64(len(wireOf(relaytest.Mail(wiretest.NewHost(from), wiretest.NewHost(to)))))
	}
	for _, tt := range []struct {
		name string
		set  func(*relay.Limits)
		do   func(r *rig, alpha, beta *wiretest.Host)
		want relay.SkippedNotices
	}{
		{"revoked", nil, func(r *rig, alpha, _ *wiretest.Host) { r.revoke(alpha) }, relay.SkippedNotices{NotEnrolled: 1}},
		{"rotated, then revoked", nil, func(r *rig, alpha, _ *wiretest.Host) { r.revoke(r.rotated(alpha)) }, relay.SkippedNotices{NotEnrolled: 1}},
		{"item cap", func(l *relay.Limits) { l.MaxQueueItems = 1 }, fill, relay.SkippedNotices{OverCap: 1}},
		{"byte cap", func(l *relay.Limits) { l.MaxQueueBytes = size("alpha", "beta") }, fill, relay.SkippedNotices{OverCap: 1}},
		{"owner items", func(l *relay.Limits) { l.MaxOwnerItems = 1 }, fill, relay.SkippedNotices{OverCap: 1}},
		{"owner bytes", func(l *relay.Limits) { l.MaxOwnerBytes = size("alpha", "beta") }, fill, relay.SkippedNotices{OverCap: 1}},
		{"target revoked", nil, func(r *rig, _, beta *wiretest.Host) { r.revoke(beta) }, relay.SkippedNotices{}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			r := newRig(t, withAccounts, func(s *setup) {
				if tt.set != nil {
					tt.set(&s.Limits)
				}
			})
			alpha, beta := r.Enrol("alpha", "acme"), r.Enrol("beta")
			r.pushed(alpha, relaytest.Mail(alpha, beta), "accepted")
			tt.do(r, alpha, beta)
			held := len(r.queue(alpha))
			r.Clock.Advance(14 * day)
			s := r.sweep()
			testkit.Equal(t, "expired", s.Expired, relay.ExpiredCounts{Envelopes: 1})
			testkit.Equal(t, "skipped", s.Skipped, tt.want)
			reported := 1 - int(tt.want.NotEnrolled+tt.want.OverCap)
			testkit.Equal(t, "notices", s.Notices, int64(reported))
			testkit.Equal(t, "queue of the sender", len(r.queue(alpha)), held+reported)
		})
	}
}
