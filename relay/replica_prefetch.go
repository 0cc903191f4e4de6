package relay

import (
	"context"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/capability"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// prefetcher lists the reads of the frequent requests, for [store.WithPrefetch]. Its
// methods only announce reads, so they ignore every result.
type prefetcher struct {
	store.Reader
	r      *Relay
	caller Caller
}

// withPrefetch returns a context that, on a shared store, prefetches the caller's access
// checks and the queries in reads.
func (r *Relay) withPrefetch(ctx context.Context, caller Caller, now time.Time, reads func(prefetcher)) context.Context {
	if !r.Shared() {
		return ctx
	}
	return store.WithPrefetch(ctx, func(v store.Reader) {
		_, _ = v.Info()
		_, _ = v.Enrolment(caller.Key)
		_ = checkNotDeniedAt(v, caller.Key, caller.ClientID, Unauthorized, now)
		_ = checkNotBlocked(v, Unauthorized, caller.Account)
		reads(prefetcher{v, r, caller})
	})
}

func (v prefetcher) readForPush(items []preparedItem) {
	_ = checkNotInMaintenance(v.Reader)
	_, _ = hasLostWithheld(v.Reader, v.caller)
	targets := map[wire.PublicKey]bool{}
	for _, p := range items {
		for _, t := range p.targets {
			if !t.keyOK {
				continue
			}
			_, _ = v.Dedup(v.caller.Key, p.id, t.key)
			if !targets[t.key] {
				targets[t.key] = true
				v.readTarget(t.key)
			}
		}
	}
}

func (v prefetcher) readTarget(target wire.PublicKey) {
	e, _ := v.Enrolment(target)
	_, _, _ = v.Accepts(target, v.caller.Key)
	_, _ = v.r.limitsOf(v.Reader, store.Enrolment{Key: target, Account: e.Account})
	_, _ = v.QueueUsage(target)
	_, _ = v.ShareUsage(target, v.caller.Key)
	_, _ = capability.ReaderOf(v.Reader).FormerShareUsage(target, v.caller.Key)
	if e.Account != "" {
		_, _ = v.AccountUsage(e.Account)
	}
}

func (v prefetcher) readForAck(through float64) {
	capability.ReaderOf(v.Reader).PrefetchAck(v.caller.Key, int64(through))
}

func (v prefetcher) readForPull(after int64, limit int) {
	_, _ = v.Head(v.caller.Key)
	_ = v.Page(v.caller.Key, after, limit, func(store.Item) bool { return false })
}
