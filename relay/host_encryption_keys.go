package relay

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/capability"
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
	return r.updateAs(ctx, caller, func(c *txn) error {
		was, err := senderListTime(c, caller.Key)
		if ignoreNotFound(err) != nil {
			return err
		}
		// Truncate to the store's precision, or a replayed list would look newer than its
		// stored copy.
		if err == nil && !l.IAT.Truncate(time.Millisecond).After(was) {
			return newError(Conflict, "NOT_NEWER", "the stored list is as new or newer")
		}
		put := store.SenderList{Target: caller.Key, Senders: l.Senders, IAT: l.IAT, Record: l.Canonical, Sig: sig}
		if err := c.PutSenderList(put); err != nil {
			return err
		}
		if err := c.markListCurrent(caller.Key); err != nil {
			return err
		}
		return c.emitEffect(Effect{Kind: Listed, Host: caller.Key, Count: int64(len(l.Senders))})
	})
}

func senderListTime(v store.Reader, target wire.PublicKey) (time.Time, error) {
	times, err := capability.Optional[store.SenderListTimeReader](v)
	if err != nil {
		return time.Time{}, err
	}
	if times != nil {
		return times.SenderListTime(target)
	}
	l, err := v.SenderList(target)
	return l.IAT, err
}

// PutEncAd stores the caller's v2 encryption key advertisement.
func (r *Relay) PutEncAd(ctx context.Context, caller Caller, ad json.RawMessage, sig string) error {
	a, err := wire.ParseEncAd(ad, sig, caller.Name, caller.Key, r.now())
	if len(a.Canonical) > store.MaxEncAdBytes {
		err = &wire.AdError{Reason: "too large"}
	}
	if err != nil {
		return newError(BadRequest, "BAD_AD", err.Error())
	}
	return r.updateAs(ctx, caller, func(c *txn) error {
		return c.PutEncAd(caller.Key, store.EncAd{Record: a.Canonical, Sig: sig, At: r.now()})
	})
}

// PutEncKey stores the caller's v1 encryption key. The signature must cover the name
// under which the caller is enrolled.
func (r *Relay) PutEncKey(ctx context.Context, caller Caller, encPub, sig string) error {
	k, err := wire.ParseEncPublicKey(encPub)
	if err != nil {
		return newError(BadRequest, "BAD_KEY", "bad encryption key")
	}
	if sig == "" {
		return errMissingSignature
	}
	if !caller.Key.Verify(wire.EncKeyV1Payload(caller.Name, k), sig) {
		return newError(Unauthorized, "BAD_SIGNATURE", "the key is not signed by the host it is for")
	}
	return r.updateAs(ctx, caller, func(c *txn) error {
		return c.PutEncKey(caller.Key, caller.Name, store.EncKey{EncPub: encPub, Sig: sig, At: r.now()})
	})
}

// EncKeyAnswer holds the encryption keys that a host has published.
type EncKeyAnswer struct {
	Host    string
	HostKey wire.PublicKey
	V1      store.EncKey // EncPub is "" when there is none
	Ad      *store.EncAd // nil if there is no valid advertisement
	AdKey   string       // the encryption key in Ad
}

var errNoEncKey = newError(NotFound, "NOT_FOUND", "no encryption key known for that host")

// EncKey returns a host's encryption keys. It finds the host by key or, if key is
// empty, by a name that is unique on the relay or within the caller's account.
func (r *Relay) EncKey(ctx context.Context, caller Caller, key, host string) (a EncKeyAnswer, err error) {
	err = r.store.View(ctx, func(v store.Reader) error {
		e, err := r.findHost(v, caller, key, host)
		if err != nil {
			return err
		}
		a = EncKeyAnswer{Host: e.Name, HostKey: e.Key}
		if a.V1, err = currentEncKey(v, e); err != nil {
			return err
		}
		ad, parsed, err := currentAd(v, e, r.now())
		if err != nil {
			return err
		}
		if ad != nil {
			a.Ad, a.AdKey = ad, parsed.EncPub.String()
		}
		if a.Ad == nil && a.V1.EncPub == "" {
			return errNoEncKey
		}
		return nil
	})
	return a, storeError(err)
}

// currentEncKey returns a host's v1 encryption key, or the zero value if it has no valid
// one. The signature covers the host's name, so a rename invalidates the key.
func currentEncKey(v store.Reader, e store.Enrolment) (store.EncKey, error) {
	k, err := v.EncKey(e.Key)
	if err != nil {
		return store.EncKey{}, ignoreNotFound(err)
	}
	pub, err := wire.ParseEncPublicKey(k.EncPub)
	if err != nil || !e.Key.Verify(wire.EncKeyV1Payload(e.Name, pub), k.Sig) {
		return store.EncKey{}, nil
	}
	return k, nil
}

// currentAd returns a host's advertisement, or nil if it has none that is still valid.
func currentAd(v store.Reader, e store.Enrolment, now time.Time) (_ *store.EncAd, parsed wire.EncAd, err error) {
	ad, err := v.EncAd(e.Key)
	if err != nil {
		return nil, parsed, ignoreNotFound(err)
	}
	if parsed, err = wire.ParseEncAd(ad.Record, ad.Sig, e.Name, e.Key, now); err != nil {
		return nil, parsed, nil
	}
	return &ad, parsed, nil
}

func (r *Relay) findHost(v store.Reader, caller Caller, key, host string) (store.Enrolment, error) {
	if key == "" {
		return r.resolveName(v, caller, host, errNoEncKey, errNoEncKey)
	}
	k, err := wire.ParsePublicKey(key)
	if err != nil {
		return store.Enrolment{}, errNoEncKey
	}
	return liveEnrolment(v, k, errNoEncKey)
}

// resolveName returns the only live host with a name or, if there are several, the one in
// the caller's verified account, as v1 requires. A name with more than Limits.PerName hosts
// is always ambiguous.
func (r *Relay) resolveName(v store.Reader, caller Caller, name string, none, ambiguous error) (store.Enrolment, error) {
	if !wire.ValidHostName(name) {
		return store.Enrolment{}, none
	}
	perName := int(r.limits.Load().PerName)
	list, err := v.LiveByName(name, perName+1)
	if err != nil {
		return store.Enrolment{}, err
	}
	switch n := len(list); {
	case n == 0:
		return store.Enrolment{}, none
	case n == 1:
		return list[0], nil
	case n > perName, caller.Account == "":
		return store.Enrolment{}, ambiguous
	}
	e, err := v.LiveInAccount(caller.Account, name)
	if errors.Is(err, store.ErrNotFound) {
		return e, ambiguous
	}
	return e, err
}
