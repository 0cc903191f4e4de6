package fleet

import (
	"cmp"
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"github.com/agentmbx/agentmbx/relay/client"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// cursor is a host's position in its queue.
type cursor struct {
	epoch    string
	position int64
	unacked  int       // items up to position
	ackAt    time.Time // when to ack them
}

var (
	errNewEpoch    = errors.New("the epoch has changed")
	errInfoChanged = errors.New("the relay's info has changed")
)

func (h *host) pollLoop(ctx context.Context) {
	for ctx.Err() == nil {
		s := h.currentSession()
		if s == nil {
			select {
			case <-ctx.Done():
			case <-h.opened:
			}
			continue
		}
		if h.pullBackoff.Remaining() > 0 {
			h.pullBackoff.Wait(ctx)
			continue
		}
		if h.receiving.Acquire(ctx, 1) != nil {
			return
		}
		err := h.pull(ctx, s, PollWait)
		h.receiving.Release(1)
		if err != nil {
			h.pullBackoff.Fail(client.CauseOf(err))
			h.dropSession(s, err)
			signal(h.wake)
		}
	}
}

// stream is the kind of a host's next streamed poll.
type stream int

const (
	probe        stream = iota
	randomLength        // after a probe or a failure
	fullLength
)

// requestPage makes one pull.
func (h *host) requestPage(ctx context.Context, s *session, q client.PageQuery) (client.Page, error) {
	if q.Wait == 0 {
		return h.api.Pull(ctx, h.caller, q)
	}
	q.WatchInfo, q.InfoTag = true, s.Tag
	h.mu.Lock()
	q.PeersTag = cmp.Or(h.tags.poll, h.tags.lookup, "unknown")
	h.mu.Unlock()
	switch limit := min(s.MaxStream, maxStream); {
	case limit == 0:
	case h.stream == probe:
		q.Wait, q.Stream = probeWait, 2*probeWait
	case h.stream == randomLength:
		q.Stream = limit - rand.N(limit-q.Wait)
	default:
		q.Stream = limit
	}
	keptAlive := false
	page, err := h.api.PollPage(ctx, h.caller, q, func(keepAlive bool) error {
		if keepAlive {
			keptAlive = true
			h.recordTag(q.PeersTag)
		}
		return nil
	})
	probeEndedByMail := err == nil && h.stream == probe && len(page.Items) > 0
	switch {
	case err != nil:
		h.stream = min(h.stream, randomLength)
	case keptAlive && !probeEndedByMail:
		h.stream = min(h.stream+1, fullLength)
	}
	h.recordTag(page.PeersTag)
	if err == nil && page.InfoTag != s.Tag {
		return page, errInfoChanged
	}
	return page, err
}

func (h *host) recordTag(tag string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.tags.poll = tag
	if tag != "" && tag == h.tags.lookup {
		h.tags.confirmed = time.Now().Add(-rand.N(lookupInterval / 2))
	}
}

// pull reads one page, and acks it unless that can wait. The caller must hold h.receiving.
func (h *host) pull(ctx context.Context, s *session, wait time.Duration) error {
	if h.isCutOff(s) {
		h.stream = min(h.stream, randomLength)
		return errRelayStopped
	}
	h.mu.Lock()
	after, started := h.cursor.position, time.Now()
	h.mu.Unlock()
	page, err := h.requestPage(ctx, s, client.PageQuery{
		After: after, Limit: s.Limits.MaxPull, MaxBytes: s.Limits.MaxPullBytes, Epoch: s.Epoch, Wait: wait,
	})
	if err != nil {
		return err
	}
	h.pullBackoff.Reset()
	if len(page.Items) == 0 {
		h.pacer.Pause(ctx, started, wait)
		return nil
	}
	h.pacer.Reset()
	hasMail := false
	for _, it := range page.Items {
		if it.Kind == wire.KindReceipt {
			h.receiveReceipt(it)
		} else {
			h.receiveEnvelope(it, page.Epoch)
			hasMail = true
		}
	}
	if err := h.advanceCursor(page, hasMail || wait == 0); err != nil {
		return err
	}
	defer signal(h.wake) // pushLoop sends a postponed ack
	return h.ackIfDue(ctx)
}

func (h *host) advanceCursor(page client.Page, ackNow bool) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	c := &h.cursor
	if c.epoch != page.Epoch {
		return errNewEpoch
	}
	if c.unacked == 0 {
		c.ackAt = time.Now().Add(receiptAckDelay)
	}
	c.position, c.unacked = page.LastSeq, c.unacked+len(page.Items)
	if ackNow || c.unacked > maxUnackedReceipts {
		c.ackAt = time.Now()
	}
	return nil
}

func (h *host) untilAckDue() time.Duration {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.cursor.unacked == 0 {
		return sessionLife
	}
	return time.Until(h.cursor.ackAt)
}

// ackIfDue acks through the cursor. If that fails, the next ack covers the items.
func (h *host) ackIfDue(ctx context.Context) error {
	h.mu.Lock()
	c := h.cursor
	due := c.unacked > 0 && !time.Now().Before(c.ackAt)
	if due {
		h.cursor.unacked = 0
	}
	h.mu.Unlock()
	if !due {
		return nil
	}
	_, err := h.api.Ack(ctx, h.caller, c.epoch, c.position)
	return err
}
