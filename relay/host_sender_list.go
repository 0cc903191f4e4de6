package relay

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Limits on a sender list, which leave space for a few unknown members. They are not part
// of wire.ParseSenderList, which must accept the lists that earlier versions stored.
const (
	maxListBytes  = 50 << 10 // in canonical form
	maxListValues = wire.MaxSenders + 100
)

var errListSize = newError(BadRequest, "BAD_LIST", "the list has over 1,024 keys or over 50 KiB")

// PutSenders replaces the list of hosts that may push to the caller. The list must be
// signed by the caller and newer than the stored one.
func (r *Relay) PutSenders(ctx context.Context, caller Caller, list json.RawMessage, sig string) error {
	if bytes.Count(list, []byte(",")) > maxListValues {
		return errListSize
	}
	l, err := wire.ParseSenderList(list, sig, caller.Key, r.now())
	switch {
	case errors.Is(err, wire.ErrBadSignature) && sig == "":
		return errMissingSignature
	case errors.Is(err, wire.ErrBadSignature):
		return newError(Unauthorized, "BAD_SIGNATURE", "the list is not signed by the host it is for")
	case err != nil:
		return newError(BadRequest, "BAD_LIST", err.Error())
	case len(l.Canonical) > maxListBytes:
		return errListSize
	}
	ctx = r.withPrefetch(ctx, caller, r.now(), prefetcher.readForSenderList)
	return r.updateAs(ctx, caller, func(tx *txn) error {
		was, err := tx.SenderListTime(caller.Key)
		if ignoreNotFound(err) != nil {
			return err
		}
		// Truncate to the store's precision, or a replayed list would look newer than its
		// stored copy.
		if err == nil && !l.IAT.Truncate(time.Millisecond).After(was) {
			return newError(Conflict, "NOT_NEWER", "the stored list is as new or newer")
		}
		put := store.SenderList{Target: caller.Key, Senders: l.Senders, IAT: l.IAT, Record: l.Canonical, Sig: sig}
		if err := tx.PutSenderList(put); err != nil {
			return err
		}
		if err := tx.markListCurrent(caller.Key); err != nil {
			return err
		}
		return tx.emitEffect(Effect{Kind: Listed, Host: caller.Key, Count: int64(len(l.Senders))})
	})
}
