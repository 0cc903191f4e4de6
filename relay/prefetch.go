package relay

import (
	"context"
	"time"

	"github.com/agentmbx/agentmbx/internal/capability"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// The functions in this file list what the frequent requests read, for
// [store.WithPrefetch]. They decide nothing, and so ignore every result.

func (r *Relay) prefetchPush(ctx context.Context, from Caller, items []prepared) context.Context {
	if !r.Shared() {
		return ctx
	}
	now := r.now()
	return store.WithPrefetch(ctx, func(v store.Reader) {
		r.prefetchCaller(v, from, now)
		_ = acceptsPushes(v)
		targets := map[wire.PublicKey]bool{}
		for _, p := range items {
			for _, t := range p.targets {
				if !t.keyOK {
					continue
				}
				_, _ = v.Dedup(from.Key, p.id, t.key)
				if !targets[t.key] {
					targets[t.key] = true
					r.prefetchTarget(v, from.Key, t.key)
				}
			}
		}
	})
}

func (r *Relay) prefetchTarget(v store.Reader, sender, target wire.PublicKey) {
	e, _ := v.Enrolment(target)
	_, _, _ = v.Accepts(target, sender)
	_, _ = r.limitsOf(v, store.Enrolment{Key: target, Account: e.Account})
	_, _ = v.QueueUsage(target)
	_, _ = v.ShareUsage(target, sender)
	_, _ = formerShare(v, target, sender)
	if e.Account != "" {
		_, _ = v.AccountUsage(e.Account)
	}
}

func (r *Relay) prefetchAck(ctx context.Context, who Caller, through float64) context.Context {
	if !r.Shared() {
		return ctx
	}
	now := r.now()
	return store.WithPrefetch(ctx, func(v store.Reader) {
		r.prefetchCaller(v, who, now)
		if acks, _ := capability.Optional[store.AckPrefetcher](v); acks != nil {
			acks.PrefetchAck(who.Key, int64(through))
		}
	})
}

func (r *Relay) prefetchPage(ctx context.Context, who Caller, after int64, limit int, now time.Time) context.Context {
	if !r.Shared() {
		return ctx
	}
	return store.WithPrefetch(ctx, func(v store.Reader) {
		r.prefetchCaller(v, who, now)
		_, _ = v.Head(who.Key)
		_ = v.Page(who.Key, after, limit, func(store.Item) bool { return false })
	})
}

func (r *Relay) prefetchCaller(v store.Reader, who Caller, now time.Time) {
	_, _ = v.Info()
	_, _ = v.Enrolment(who.Key)
	_ = deniedAt(v, who.Key, who.ClientID, Unauthorized, now)
	_ = refuseBlocked(v, Unauthorized, who.Account)
}
