package client

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/backoff"
)

// minPollGap is the first pause of a PollPacer.
const minPollGap = 100 * time.Millisecond

// PollPacer spaces out long polls that end at once without mail, as they do when the relay is at its
// limit of polls or a proxy rejects them. It uses the system clock.
type PollPacer struct {
	early int // consecutive polls that were not held
}

// Pause follows a poll that brought nothing new. Unless the poll was held, it waits for a time that
// doubles up to two seconds.
func (p *PollPacer) Pause(ctx context.Context, started time.Time, wait time.Duration) {
	lasted := time.Since(started)
	if lasted >= min(wait/2, minDelay) {
		p.Reset()
		return
	}
	gap := backoff.Double(minPollGap, minDelay, p.early)
	p.early++
	_ = backoff.Sleep(ctx, gap-rand.N(gap/4)-lasted) // the caller checks ctx
}

// Reset makes the next pause the shortest.
func (p *PollPacer) Reset() { p.early = 0 }
