// Package pace keeps a host's requests within a server's rate limit.
package pace

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/backoff"
)

// Requests per minute that a host accepts from a peer, and that a relay accepts if it does not publish its limit.
const (
	PeerLimit         = 600
	DefaultRelayLimit = 120
)

const (
	window = time.Minute

	// maxPerMinute is the highest limit that needs pacing. A host syncs its disk between
	// two requests, and cannot exceed it.
	maxPerMinute = 60_000

	// ReceiptDelay is how long receipts wait for mail to travel with, or for more receipts.
	ReceiptDelay = 500 * time.Millisecond
)

// Budget counts the requests to one server in the last minute. Mail may use two thirds of
// the limit at once. The rest is spread over the minute, so that a burst turns into batches
// and never into a long pause. Safe for concurrent use.
type Budget struct {
	mu    sync.Mutex
	limit int         // 0 for none
	sent  []time.Time // oldest first
}

// New returns the budget for a server that allows perMinute requests in any minute.
func New(perMinute int) *Budget {
	b := &Budget{}
	b.SetLimit(perMinute)
	return b
}

// SetLimit changes the server's limit. A fifteenth of it is left for requests that are not
// recorded here, such as those of commands.
func (b *Budget) SetLimit(perMinute int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.limit = perMinute - perMinute/15
	if perMinute > maxPerMinute {
		b.limit = 0
	}
}

// Do waits until the budget allows a request, calls request, and records it.
func (b *Budget) Do(ctx context.Context, request func() error) error {
	if wait := b.UntilMail(time.Now()); wait > 0 {
		if err := backoff.Sleep(ctx, wait); err != nil {
			return err
		}
	}
	err := request()
	b.spend(time.Now())
	return err
}

// spend records a request. Call it after the response, so that the request leaves this
// count no earlier than the server's.
func (b *Budget) spend(now time.Time) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.dropExpired(now)
	b.sent = append(b.sent, now)
}

func (b *Budget) dropExpired(now time.Time) {
	i, _ := slices.BinarySearchFunc(b.sent, now.Add(-window), time.Time.Compare)
	b.sent = b.sent[i:]
}

// UntilMail returns how long the next request with mail must wait, which is usually 0.
func (b *Budget) UntilMail(now time.Time) time.Duration {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.dropExpired(now)
	if b.limit == 0 || 3*len(b.sent) < 2*b.limit {
		return 0
	}
	// Find the shortest even gap that the budget lasts for, until each request has expired.
	last := b.sent[len(b.sent)-1]
	var gap time.Duration
	for i, at := range b.sent {
		left := max(0, b.limit-len(b.sent)+i)
		gap = max(gap, at.Add(window).Sub(last)/time.Duration(left+1))
	}
	return max(0, last.Add(gap).Sub(now))
}

// UntilReceipts is UntilMail for a request that has only receipts, the first of which has
// waited since the given time. full means that no more fit in it. Once a third of the budget
// is spent, such requests slow down and leave the rest to mail.
func (b *Budget) UntilReceipts(now, since time.Time, full bool) time.Duration {
	wait := b.UntilMail(now)
	b.mu.Lock()
	defer b.mu.Unlock()
	slowdown := time.Duration(2)
	if !full {
		wait, slowdown = max(wait, since.Add(ReceiptDelay).Sub(now)), 8
	}
	if b.limit == 0 || 3*len(b.sent) < b.limit {
		return wait
	}
	gap := min(window, slowdown*window/time.Duration(b.limit))
	return max(wait, since.Add(gap).Sub(now))
}
