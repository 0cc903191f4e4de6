package fleet

import (
	"context"
	"errors"
	"time"

	"github.com/agentmbx/agentmbx/relay/backoff"
	"github.com/agentmbx/agentmbx/relay/host/relayclient"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// cursor is a host's position in its queue.
type cursor struct {
	epoch    string
	position int64
	unacked  int       // items up to position
	ackAt    time.Time // when to ack them
}

var errNewEpoch = errors.New("the epoch has changed")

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
		if h.receiving.Acquire(ctx, 1) != nil {
			return
		}
		err := h.pull(ctx, s, PollWait)
		h.receiving.Release(1)
		if err != nil {
			h.dropSession(s)
			signal(h.wake)
			_ = backoff.Sleep(ctx, retryPause)
		}
	}
}

// pull reads one page, and acks it unless that can wait. The caller must hold h.receiving.
func (h *host) pull(ctx context.Context, s *session, wait time.Duration) error {
	if h.isCutOff(s) {
		return errRelayStopped
	}
	h.mu.Lock()
	after, started := h.cursor.position, time.Now()
	h.mu.Unlock()
	page, err := h.api.PullPage(ctx, h.caller, relayclient.PageQuery{
		After: after, Limit: s.Limits.MaxPull, MaxBytes: s.Limits.MaxPullBytes, Epoch: s.Epoch, Wait: wait,
	})
	switch {
	case err != nil:
		return err
	case len(page.Items) == 0 && wait > 0 && time.Since(started) < minPollGap:
		return backoff.Sleep(ctx, minPollGap)
	case len(page.Items) == 0:
		return nil
	}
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

func (h *host) advanceCursor(page relayclient.Page, ackNow bool) error {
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
