package pace

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/ratelimit"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

var t0 = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)

// Whatever the pattern of mail, the servers' limiter refuses nothing and no request waits long.
func TestBudgetStaysWithinTheLimit(t *testing.T) {
	for seed := range uint64(100) {
		random := rand.New(rand.NewPCG(seed, 0))
		limit := []int{1, 5, 30, 120, 600}[seed%5]
		b, server, now := New(limit), ratelimit.New(limit, 1), t0
		var pause time.Duration
		for i := range 2000 {
			if random.IntN(100) == 0 {
				pause = time.Millisecond << random.IntN(13)
			}
			now = now.Add(pause)
			wait := b.UntilMail(now)
			if wait > 4*time.Minute/time.Duration(limit) {
				t.Fatalf("seed %d, request %d: got a wait of %s at %d a minute", seed, i, wait, limit)
			}
			now = now.Add(wait)
			if !server.Allow("host", now) {
				t.Fatalf("seed %d: request %d was refused", seed, i)
			}
			b.spend(now)
		}
	}
}

func TestFloodStartsAtOnceAndUsesTheBudget(t *testing.T) {
	b, now := New(120), t0
	atOnce, total := 0, 0
	for ; now.Before(t0.Add(10 * time.Minute)); now = now.Add(b.UntilMail(now)) {
		b.spend(now)
		total++
		if now.Equal(t0) {
			atOnce++
		}
	}
	testkit.Equal(t, "requests without a wait", atOnce, 75)
	if total < 1100 {
		t.Errorf("got %d requests in ten minutes; want at least 1100", total)
	}
}

func TestSteadyReceiptsDoNotDelayMail(t *testing.T) {
	b, now := New(120), t0
	testkit.Equal(t, "wait of a full batch", b.UntilReceipts(now, now, true), 0)
	for range 500 {
		wait := b.UntilReceipts(now, now, false)
		if wait < ReceiptDelay || wait > 5*time.Second {
			t.Fatalf("got a wait of %s; want %s to 5s", wait, ReceiptDelay)
		}
		now = now.Add(wait)
		b.spend(now)
		testkit.Equal(t, "wait of mail", b.UntilMail(now), 0)
	}
}

func TestSteadyMailDoesNotStarveReceipts(t *testing.T) {
	b, now := New(PeerLimit), t0
	for range 300 {
		now = now.Add(100 * time.Millisecond)
		b.spend(now)
	}
	testkit.Equal(t, "wait after a second", b.UntilReceipts(now, now.Add(-time.Second), false), 0)
}
