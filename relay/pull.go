package relay

import (
	"context"
	"errors"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// PullQuery selects a page of a host's queue.
type PullQuery struct {
	After int64
	Limit int           // 0 means Limits.MaxPull
	Epoch string        // "" matches any epoch
	Wait  time.Duration // how long to wait for a first item

	// MaxBytes, if positive, lowers Limits.MaxPullBytes for this page.
	MaxBytes int64
}

// Page is one page of a queue.
type Page struct {
	Epoch   string
	HeadSeq int64
	Items   []store.Item
	LastSeq int64
	More    bool
}

// Pull returns the caller's queued items after q.After, including expired ones that
// have not been swept. If there are none, it waits up to q.Wait for an item or a new
// epoch. The wait also ends with the caller's session, or on [Relay.StopPolls].
func (r *Relay) Pull(ctx context.Context, who Caller, q PullQuery) (Page, error) {
	return r.PullWithin(ctx, who, q, unlimited{})
}

// PageBudget limits the memory of one pull. Its methods must not block.
type PageBudget interface {
	// Reserve reports whether an item of this size may be added to the page.
	Reserve(bytes int64) bool
	// Idle is called before the pull waits. Nothing reserved so far is still in use.
	Idle()
}

// ErrPageBudget is returned when a [PageBudget] refuses an item.
var ErrPageBudget = errors.New("the page exceeds its memory budget")

type unlimited struct{}

func (unlimited) Reserve(int64) bool { return true }
func (unlimited) Idle()              {}

// PullWithin is [Relay.Pull], but reserves memory for each item as it is read. It
// returns the whole page or [ErrPageBudget].
func (r *Relay) PullWithin(ctx context.Context, who Caller, q PullQuery, budget PageBudget) (Page, error) {
	if q.Wait <= 0 {
		return r.pageWithin(ctx, who, q, budget)
	}
	// Wait first, look then: what is committed in between closes the channel.
	woken, done, ok := r.polls.wait(who.Key)
	if !ok {
		return r.pageWithin(ctx, who, q, budget)
	}
	defer func() { done() }()
	timeout := time.NewTimer(r.untilSessionEnds(who, q.Wait))
	defer timeout.Stop()
	for epoch := ""; ; {
		p, err := r.pageWithin(ctx, who, q, budget)
		if err != nil || len(p.Items) > 0 || epoch != "" && p.Epoch != epoch { // a new epoch is news, too
			return p, err
		}
		epoch = p.Epoch
		budget.Idle()
		select {
		case <-woken:
			done()
			if woken, done, ok = r.polls.wait(who.Key); !ok {
				done = func() {}
				return r.pageWithin(ctx, who, q, budget)
			}
		case <-timeout.C:
			return r.pageWithin(ctx, who, q, budget)
		case <-ctx.Done():
			return Page{}, ctx.Err()
		}
	}
}

// untilSessionEnds is the wait, cut at the end of the caller's session.
func (r *Relay) untilSessionEnds(who Caller, wait time.Duration) time.Duration {
	if r.issuer == nil {
		return wait
	}
	return max(0, min(wait, who.SessionEnds.Sub(r.now())))
}

// Waiting returns the size in bytes of the caller's queued mail, excluding held items.
// It bounds the size of a page before the page is read.
func (r *Relay) Waiting(ctx context.Context, who Caller) (bytes int64, err error) {
	err = r.store.View(ctx, func(v store.Reader) error {
		q, err := v.Queue(who.Key)
		bytes = q.Bytes - q.Held.Bytes
		return err
	})
	return bytes, storeError(err)
}

// readPage reads one page. The caller is looked at again: it may have been revoked,
// denied or rotated away while it waited.
func (r *Relay) readPage(ctx context.Context, who Caller, q PullQuery, budget PageBudget) (p Page, err error) {
	limit := int(r.limits.Load().MaxPull)
	if q.Limit > 0 && q.Limit < limit {
		limit = q.Limit
	}
	maxBytes := r.limits.Load().MaxPullBytes
	if q.MaxBytes > 0 {
		maxBytes = min(maxBytes, q.MaxBytes)
	}
	overBudget, now := false, r.now()
	err = r.store.View(r.prefetchPage(ctx, who, q.After, limit+1, now), func(v store.Reader) error {
		in, err := v.Info()
		if err != nil {
			return err
		}
		// The first read has fixed the snapshot, so a current cache entry also holds for it.
		if !r.cachedWelcome(who.Key) {
			if err := r.stillWelcomeAt(v, who.Key, now); err != nil {
				return err
			}
		}
		p = Page{Epoch: in.Epoch, LastSeq: q.After}
		if p.HeadSeq, err = v.Head(who.Key); err != nil {
			return err
		}
		if q.Epoch != "" && q.Epoch != in.Epoch {
			return &Error{Kind: Conflict, Code: "EPOCH", Text: "the epoch has changed", At: &Position{in.Epoch, p.HeadSeq}}
		}
		bytes := int64(0)
		return v.Page(who.Key, q.After, limit+1, func(it store.Item) bool {
			bytes += it.Size
			if len(p.Items) == limit || len(p.Items) > 0 && bytes > maxBytes {
				p.More = true
				return false
			}
			if overBudget = !budget.Reserve(it.Size); overBudget {
				return false
			}
			p.Items = append(p.Items, it)
			p.LastSeq = it.Seq
			return true
		})
	})
	if err == nil && overBudget {
		return Page{}, ErrPageBudget
	}
	return p, storeError(err)
}

// cachedWelcome reports whether the caller cache shows that stillWelcome would pass.
// It is false on a shared store, where the version would take a second connection.
func (r *Relay) cachedWelcome(key wire.PublicKey) bool {
	if r.Shared() {
		return false
	}
	version, stable := r.hostVersion()
	h, now := Hop{Key: key.String()}, r.now()
	return stable && r.stillValid(h, r.callers.get(version, h.callerName(), now), now)
}

func (r *Relay) stillWelcome(v store.Reader, key wire.PublicKey) error {
	return r.stillWelcomeAt(v, key, r.now())
}

func (r *Relay) stillWelcomeAt(v store.Reader, key wire.PublicKey, now time.Time) error {
	e, err := v.Enrolment(key)
	if errors.Is(err, store.ErrNotFound) || err == nil && !e.Live() {
		return errHop
	}
	if err != nil { // the store's trouble: a 401 would make the host enrol again
		return err
	}
	return r.welcomeAt(v, e, now)
}

// AckResult is the state of a queue after an ack.
type AckResult struct {
	AckedThrough, Deleted, HeadSeq int64
}

// Ack removes the caller's items up to and including the seq through, which is a JSON
// number. It returns an [*Error] with the queue's [Position] if epoch is not current,
// or if through is not an integer from 0 to the queue's head. A seq beyond the head
// suggests that the store was rolled back.
func (r *Relay) Ack(ctx context.Context, who Caller, epoch string, through float64) (a AckResult, err error) {
	return r.ackQueue(r.prefetchAck(ctx, who, through), who.Key, func(c *change) (int64, int64, error) {
		if err := r.stillWelcome(c, who.Key); err != nil {
			return 0, 0, err
		}
		in, err := c.Info()
		if err != nil {
			return 0, 0, err
		}
		head, err := c.Head(who.Key)
		if err != nil {
			return 0, 0, err
		}
		at := &Position{in.Epoch, head}
		if epoch != in.Epoch {
			return 0, 0, &Error{Kind: Conflict, Code: "EPOCH", Text: "the epoch has changed", At: at}
		}
		if !(through >= 0 && through <= float64(head)) || through != float64(int64(through)) {
			return 0, 0, &Error{Kind: BadRequest, Code: "BAD_ACK", Text: "through is no sequence number of this queue", At: at}
		}
		return int64(through), head, nil
	})
}

// StopPolls ends all long polls and makes later pulls return immediately. It is the
// first step of a shutdown.
func (r *Relay) StopPolls() { r.polls.close() }
