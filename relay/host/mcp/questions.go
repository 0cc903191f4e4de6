package mcp

import (
	"context"
	"crypto/rand"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/agentmbx/agentmbx/relay/host"
	"github.com/agentmbx/agentmbx/relay/util/backoff"
)

const (
	// questionLife is how long replies stay reserved after the client last sent or waited for their question.
	questionLife = time.Hour
	// renewalInterval is well within the minute for which host.Agent reserves replies.
	renewalInterval = 20 * time.Second
)

// questions are the sent messages whose replies are reserved for this server's client, so that
// another client of the mailbox does not take a reply while this one is between two calls.
type questions struct {
	client string
	now    func() time.Time

	mu       sync.Mutex
	askedAt  map[string]time.Time // or last waited for, by message ID
	renewErr error                // of the last renewal
}

func newQuestions() *questions {
	return &questions{client: rand.Text(), now: time.Now, askedAt: map[string]time.Time{}}
}

func (q *questions) add(id string) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.askedAt[id] = q.now()
}

// current forgets the old questions, and returns the others.
func (q *questions) current() []string {
	q.mu.Lock()
	defer q.mu.Unlock()
	maps.DeleteFunc(q.askedAt, func(_ string, at time.Time) bool { return q.now().Sub(at) >= questionLife })
	return slices.Collect(maps.Keys(q.askedAt))
}

// warnings reports a renewal that failed.
func (q *questions) warnings() []string {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.renewErr == nil {
		return nil
	}
	return []string{"another client of this mailbox may take your answers, because they cannot be reserved: " + q.renewErr.Error()}
}

// keepReserved renews the reservations until stop is called, which releases them.
func (q *questions) keepReserved(ctx context.Context, open Opener) (stop func() error) {
	ctx, cancel := context.WithCancel(ctx)
	var renewing sync.WaitGroup
	renewing.Go(func() {
		for backoff.Sleep(ctx, renewalInterval) == nil {
			q.renew(ctx, open)
		}
	})
	return func() error {
		cancel()
		renewing.Wait()
		return q.apply(context.WithoutCancel(ctx), open, host.Agent.ReleaseReplies)
	}
}

func (q *questions) renew(ctx context.Context, open Opener) {
	err := q.apply(ctx, open, host.Agent.ReserveReplies)
	q.mu.Lock()
	defer q.mu.Unlock()
	q.renewErr = err
}

func (q *questions) apply(ctx context.Context, open Opener, change func(host.Agent, context.Context, string, ...string) error) error {
	ids := q.current()
	if len(ids) == 0 {
		return nil
	}
	return open(ctx, func(a host.Agent) error { return change(a, ctx, q.client, ids...) })
}

// await makes a question of the message that a wait names as its thread, if the agent sent it.
func (q *questions) await(ctx context.Context, a host.Agent, thread string) error {
	id, err := a.SentID(ctx, thread)
	if errors.Is(err, host.ErrNoMessage) || errors.Is(err, host.ErrAmbiguousID) {
		return nil
	}
	if err != nil {
		return err
	}
	q.add(id)
	return a.ReserveReplies(ctx, q.client, id)
}
