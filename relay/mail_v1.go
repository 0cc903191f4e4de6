package relay

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// The v1 endpoints serve hosts that do not support v2. They use the same store, with the
// same guarantees. This file contains only the differences.

// V1Result is the result of a v1 push: how many envelopes were stored, in order, and
// why the next one was rejected.
type V1Result struct {
	Stored int
	Error  string
}

// OverBatchV1 returns the result for a push of more than Limits.MaxBatch envelopes.
func (r *Relay) OverBatchV1() V1Result {
	return V1Result{Error: fmt.Sprintf("more than %d envelopes in a batch", r.limits.Load().MaxBatch)}
}

// PushV1 stores envelopes in order and stops at the first that is refused.
func (r *Relay) PushV1(ctx context.Context, from Caller, wires [][]byte) (V1Result, error) {
	if len(wires) > int(r.limits.Load().MaxBatch) {
		return r.OverBatchV1(), nil
	}
	if allowed, err := r.rates.allowPush(ctx, r.store, from); err != nil {
		return V1Result{}, err
	} else if !allowed {
		r.recordRateLimited(from, r.skimV1(wires))
		return V1Result{Error: "rate limit exceeded"}, nil
	}
	ready, err := r.prepareV1(ctx, from, wires)
	if err != nil {
		return V1Result{}, err
	}
	outcomes, err := r.pushAll(ctx, from, ready)
	if err != nil {
		return V1Result{}, err
	}
	r.recordOutcomes(from, ready, outcomes)
	var res V1Result
	for _, o := range outcomes {
		if o.refusal != nil {
			res.Error = o.refusal.reason
			break
		}
		res.Stored++
	}
	return res, nil
}

// skimV1 reads the IDs and host names of a push that is over the rate limit. It
// reads no more than one item's worth of bytes, and nothing from the store.
func (r *Relay) skimV1(wires [][]byte) []preparedItem {
	items := make([]preparedItem, len(wires))
	budget := r.limits.Load().MaxItemBytes
	for i, w := range wires {
		budget -= int64(len(w))
		if budget < 0 {
			break
		}
		head, err := wire.CheckEnvelope(w)
		if err != nil {
			continue
		}
		items[i].id = head.ID
		for _, addr := range head.To {
			t := namedTarget(addr)
			if !slices.ContainsFunc(items[i].targets, func(other preparedTarget) bool { return other.name == t.name }) {
				items[i].targets = append(items[i].targets, t)
			}
		}
	}
	return items
}

// namedTarget returns a target with only the host name of a v1 address, for recording a rejection.
func namedTarget(addr string) preparedTarget {
	_, host, _ := wire.SplitAddress(addr)
	if !wire.ValidHostName(host) {
		return preparedTarget{}
	}
	return preparedTarget{name: strings.Clone(host)}
}

// v1Envelope is an envelope whose addresses are not yet resolved.
type v1Envelope struct {
	id      string
	refusal *itemError
	to      []string
	wire    []byte
	hash    [32]byte
}

// prepareV1 checks envelopes and resolves their addresses. It stops after the first that is
// refused, because later ones are not stored.
func (r *Relay) prepareV1(ctx context.Context, from Caller, wires [][]byte) (ready []preparedItem, err error) {
	var envelopes []v1Envelope
	for _, w := range wires {
		e := r.checkV1(w)
		envelopes = append(envelopes, e)
		if e.refusal != nil {
			break
		}
	}
	err = r.view(ctx, func(v store.Reader) error {
		store.PrefetchEach(v, envelopes, func(e v1Envelope) {
			for _, addr := range e.to {
				_, _ = r.resolveAddress(v, from, addr)
			}
		})
		ready = nil
		for _, e := range envelopes {
			p, err := r.resolveV1(v, from, e)
			ready = append(ready, p)
			if err != nil || p.refusal != nil {
				return err
			}
		}
		return nil
	})
	return ready, err
}

func (r *Relay) checkV1(w []byte) v1Envelope {
	if int64(len(w)) > r.limits.Load().MaxItemBytes {
		return v1Envelope{refusal: errItemSize}
	}
	head, err := wire.CheckEnvelope(w)
	switch {
	case err != nil:
		return v1Envelope{id: head.ID, refusal: malformedError(err.Error())}
	case !head.Sealed:
		return v1Envelope{id: head.ID, refusal: malformedError("envelope body is not sealed")}
	}
	return v1Envelope{id: head.ID, to: head.To, wire: w, hash: wire.Hash(w)}
}

// resolveV1 resolves an envelope's addresses to one target per host. If any host cannot be
// resolved, the whole envelope is rejected.
func (r *Relay) resolveV1(v store.Reader, from Caller, e v1Envelope) (preparedItem, error) {
	p := preparedItem{id: e.id, kind: wire.KindEnvelope, v1: true, refusal: e.refusal}
	for _, addr := range e.to {
		host, err := r.resolveAddress(v, from, addr)
		if refusal, ok := errors.AsType[*itemError](err); ok {
			p.refusal, p.targets = refusal, []preparedTarget{namedTarget(addr)}
			return p, nil
		}
		if err != nil {
			return p, err
		}
		if !containsTarget(p.targets, host.Key) { // several addresses on one host share a copy
			p.targets = append(p.targets, preparedTarget{key: host.Key, keyOK: true, wire: e.wire, hash: e.hash})
		}
	}
	if len(p.targets) > int(r.limits.Load().MaxTargets) {
		p.refusal = malformedError("too many recipient hosts")
	}
	return p, nil
}

func (r *Relay) resolveAddress(v store.Reader, from Caller, addr string) (store.Enrolment, error) {
	_, host, _ := wire.SplitAddress(addr)
	return r.resolveName(v, from, host, errRecipientUnknown, errRecipientAmbiguous)
}

// V1Page is a page of a queue for a v1 host. It contains only envelopes.
type V1Page struct {
	Items  []store.Item
	Cursor int64
}

// V1 returns the page as a v1 host receives it.
func (p Page) V1() V1Page {
	v1 := V1Page{Cursor: p.HeadSeq}
	if p.More {
		v1.Cursor = p.LastSeq
	}
	for _, it := range p.Items {
		if it.Kind == store.KindEnvelope {
			v1.Items = append(v1.Items, it)
		}
	}
	return v1
}

// AckV1 removes the caller's items up to and including cursor. A cursor beyond the
// queue's head is treated as the head.
func (r *Relay) AckV1(ctx context.Context, caller Caller, cursor float64) error {
	if !(cursor >= 0) {
		return newError(BadRequest, "BAD_ACK", "bad cursor")
	}
	ctx = r.withPrefetch(ctx, caller, r.now(), func(p prefetcher) { p.readForAckThrough(int64(cursor)) })
	_, err := r.ackQueue(ctx, caller, func(tx *txn) (int64, int64, error) {
		head, err := tx.Head(caller.Key)
		return int64(min(cursor, float64(head))), head, err
	})
	return err
}
