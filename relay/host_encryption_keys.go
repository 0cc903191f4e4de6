package relay

import (
	"cmp"
	"context"
	"encoding/json"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// PutEncAd stores the caller's v2 encryption key advertisement.
func (r *Relay) PutEncAd(ctx context.Context, caller Caller, ad json.RawMessage, sig string) error {
	a, err := wire.ParseEncAd(ad, sig, caller.Name, caller.Key, r.now())
	if len(a.Canonical) > store.MaxEncAdBytes {
		err = &wire.AdError{Reason: "too large"}
	}
	if err != nil {
		return newError(BadRequest, "BAD_AD", err.Error())
	}
	return r.updateAs(ctx, caller, func(tx *txn) error {
		return tx.PutEncAd(caller.Key, store.EncAd{Record: a.Canonical, Sig: sig, At: r.now()})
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
	return r.updateAs(ctx, caller, func(tx *txn) error {
		return tx.PutEncKey(caller.Key, caller.Name, store.EncKey{EncPub: encPub, Sig: sig, At: r.now()})
	})
}

// EncKeyResult holds the encryption keys that a host has published.
type EncKeyResult struct {
	Host    string
	HostKey wire.PublicKey
	V1      store.EncKey // EncPub is "" when there is none
	Ad      *store.EncAd // nil if there is no valid advertisement
	AdKey   string       // the encryption key in Ad
}

var errNoEncKey = newError(NotFound, "NOT_FOUND", "no encryption key known for that host")

// EncKey returns a host's encryption keys. It finds the host by key or, if key is
// empty, by a name that is unique on the relay or within the caller's account.
func (r *Relay) EncKey(ctx context.Context, caller Caller, key, host string) (a EncKeyResult, err error) {
	ctx = r.withReads(ctx, func(v store.Reader) {
		if e, err := r.findHost(v, caller, key, host); err == nil {
			prefetchEncKeys(v, e.Key)
		}
	})
	err = r.store.View(ctx, func(v store.Reader) error {
		e, err := r.findHost(v, caller, key, host)
		if err != nil {
			return err
		}
		a = EncKeyResult{Host: e.Name, HostKey: e.Key}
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

// EncKeyInfo describes the encryption keys that a host has published.
type EncKeyInfo struct {
	EncPub string // the v2 key, or ""
	Exp    time.Time
	V1     string // the v1 key, or ""
}

func readEncKeyInfo(v store.Reader, e store.Enrolment, now time.Time) (*EncKeyInfo, error) {
	v1, errV1 := currentEncKey(v, e)
	ad, parsed, errAd := currentAd(v, e, now)
	if err := cmp.Or(errV1, errAd); err != nil {
		return nil, err
	}
	if ad == nil && v1.EncPub == "" {
		return nil, nil
	}
	a := &EncKeyInfo{V1: v1.EncPub}
	if ad != nil {
		a.EncPub, a.Exp = parsed.EncPub.String(), parsed.Exp
	}
	return a, nil
}
