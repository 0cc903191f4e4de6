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

// withRenewalPrefetch is withPrefetch for a host that enrols again with the same credential.
func (r *Relay) withRenewalPrefetch(ctx context.Context, key wire.PublicKey, g Grant) context.Context {
	e, now := store.Enrolment{Key: key, Account: g.Account, ClientID: g.ClientID, SessionEnds: g.SessionEnds}, r.now()
	return r.withPrefetch(ctx, Caller{e}, now, func(p prefetcher) {
		_, _ = issuerDenied(p.Reader, e, now)
		_, _, _ = readPolicy[forgottenHost](p.Reader, store.PolicyForgotten, key.String())
		_, _ = readSignIns(p.Reader, key)
		_, _ = isDisplaced(p.Reader, key)
	})
}

func (p prefetcher) readForPush(items []preparedItem) {
	_ = checkNotInMaintenance(p.Reader)
	_, _ = hasLostWithheld(p.Reader, p.caller)
	targets := map[wire.PublicKey]bool{}
	for _, it := range items {
		for _, t := range it.targets {
			if !t.keyOK {
				continue
			}
			_, _ = p.Dedup(p.caller.Key, it.id, t.key)
			if !targets[t.key] {
				targets[t.key] = true
				p.readTarget(t.key)
			}
		}
	}
}

func (p prefetcher) readTarget(target wire.PublicKey) {
	e, _ := p.Enrolment(target)
	_, _, _ = p.Accepts(target, p.caller.Key)
	_, _ = p.r.limitsOf(p.Reader, store.Enrolment{Key: target, Account: e.Account})
	_, _ = p.QueueUsage(target)
	_, _ = p.ShareUsage(target, p.caller.Key)
	_, _ = capability.ReaderOf(p.Reader).FormerShareUsage(target, p.caller.Key)
	if e.Account != "" {
		_, _ = p.AccountUsage(e.Account)
	}
}

func (p prefetcher) readForAck(through float64) {
	capability.ReaderOf(p.Reader).PrefetchAck(p.caller.Key, int64(through))
}

func (p prefetcher) readForPull(after int64, limit int) {
	_, _ = p.Head(p.caller.Key)
	_ = p.Page(p.caller.Key, after, limit, func(store.Item) bool { return false })
}
