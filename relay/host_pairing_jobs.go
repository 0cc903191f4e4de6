package relay

import (
	"context"
	"hash/fnv"
	"slices"
	"strconv"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// The slots of a job link form a pool, and are reused. Their host says in each offer which are taken:
// those whose reply accepts a job. It repeats its offers, so an outdated one does no lasting harm.

// isTaken reports whether a slot in a pool cannot receive a request.
func isTaken(s wire.PairSlot) bool { return !s.Request.IsZero() || s.Reply.Result == wire.PairAccepted }

// dropDecidedRequests removes the requests in pools that their host has replied to, and those in slots that it
// has given to another job. That job's next request finds another slot.
func dropDecidedRequests(slots []wire.PairSlot) {
	for i, s := range slots {
		isReply := func(other wire.PairSlot) bool { return other.Pool == s.Pool && other.Reply.Request == s.Request }
		if s.Pool == "" {
			continue
		}
		if s.Reply.Result == wire.PairAccepted || slices.ContainsFunc(slots, isReply) {
			slots[i].Request = wire.PairRequest{}
		}
	}
}

// requestInPool returns the reply to a job's request. If there is none, it leaves the request in a free slot.
func requestInPool(slots []wire.PairSlot, pool string, q wire.PairRequest, now time.Time) (wire.PairReply, error) {
	var free *wire.PairSlot
	refusal, waiting := errLinkUnknown, false
	for i := range slots {
		s := &slots[i]
		switch {
		case s.Pool != pool:
		case s.Reply.Request.HostKey == q.HostKey:
			return s.Reply, nil
		case now.UnixMilli() >= s.Expires:
			refusal = errLinkExpired
		case s.Request.HostKey == q.HostKey:
			waiting = true
		case isTaken(*s):
			refusal = errLinkBusy
		case free == nil:
			free = s
		}
	}
	if waiting {
		return wire.PairReply{}, nil
	}
	if free == nil {
		return wire.PairReply{}, refusal
	}
	free.Request = q
	return wire.PairReply{}, nil
}

// markDepartures sets Left in the slots whose accepted jobs have left the relay. A key that the relay does
// not know has not left, because a restore may have dropped its enrolment.
func markDepartures(v store.Reader, slots []wire.PairSlot) (err error) {
	hasJob := func(s wire.PairSlot) bool { return s.Pool != "" && s.Reply.Result == wire.PairAccepted }
	store.PrefetchEach(v, slots, func(s wire.PairSlot) {
		if hasJob(s) {
			prefetchLastEnrolment(v, s.Reply.Request.HostKey)
		}
	})
	for i, s := range slots {
		if !hasJob(s) {
			continue
		}
		if _, slots[i].Left, err = ReadDeparture(v, s.Reply.Request.HostKey); err != nil {
			return err
		}
	}
	return nil
}

// jobsTag returns the value for Page.JobsTag. It covers the slots, because a host may not have seen a request that has moved.
func (r *Relay) jobsTag(ctx context.Context, owner wire.PublicKey) (string, error) {
	slots, err := store.View(ctx, r.store, func(v store.Reader) ([]wire.PairSlot, error) {
		return store.StateJSON[[]wire.PairSlot](v, state.Pairing+owner.String())
	})
	sum, found := fnv.New64a(), false
	for _, s := range slots {
		if s.Pool != "" && !s.Request.IsZero() {
			_, _ = sum.Write([]byte(s.ID + s.Request.MAC)) // never fails
			found = true
		}
	}
	if err != nil || !found {
		return "", storeError(err)
	}
	return strconv.FormatUint(sum.Sum64(), 36), nil
}
