package host

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/agentmbx/agentmbx/relay/client"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/wire"
)

const (
	adRepublishInterval = 24 * time.Hour
	adRenewalMargin     = 7 * 24 * time.Hour // renew an advertisement that expires sooner than this
)

// publishEncKey publishes this host's encryption key advertisement if the relay lacks it,
// if it expires soon, and otherwise once a day. The rotation chain and the sender list are
// republished with it, unless the relay has shown that it has them.
func (s *session) publishEncKey(ctx context.Context, you *client.You) error {
	r, err := s.db.Load(ctx, hostdb.LoadRelay, s.url)
	if err != nil {
		return err
	}
	k := s.self.Keyring()
	enc := k.Enc.Public()
	now := s.now()
	want := s.enrolmentID() + " " + enc.String()
	published := !s.enrolled && you != nil && you.Ad != nil && you.Ad.EncPub == enc.String() && you.Ad.Exp.Sub(now) > adRenewalMargin &&
		(you.Ad.V1 == "" || you.Ad.V1 == enc.String()) // a wrong v1 key would mislead older senders; a missing one is harmless
	age := now.UnixMilli() - r.AdAt
	if published && r.AdFor == want && -wire.MaxAhead.Milliseconds() < age && age < adRepublishInterval.Milliseconds() {
		return nil
	}
	drift := !published && r.AdFor == want
	if drift && !s.transport.republishes.allow(now) {
		s.transport.sessions.doubtInfo()
		return nil // just republished, so wait before trying again
	}
	iat := now
	if last := time.UnixMilli(r.AdAt); last.After(now) && last.Before(now.Add(wire.MaxAhead)) {
		iat = last.Add(time.Millisecond) // the clock went back slightly, and peers accept only newer advertisements
	}
	caller := s.relayCaller()
	ad, sig := wire.MakeEncAd(k.Key, caller.Host, enc, iat, iat.Add(wire.EncAdLifetime))
	if err := s.client.PublishEncAd(ctx, caller, ad, sig); err != nil {
		return s.translateSetupError(err)
	}
	if err := s.publishRotations(ctx); err != nil {
		return err
	}
	if err := s.lookUpOwnKeys(ctx); err != nil {
		return err
	}
	// Older senders need the v1 key. A failure is only logged, because the relay has the
	// advertisement.
	if err := s.client.PublishEncKeyV1(ctx, caller, enc, k.Key.Sign(wire.EncKeyV1Payload(caller.Host, enc))); err != nil {
		s.log.Info("cannot publish the v1 encryption key", "relay", s.url, "err", err)
	}
	return s.db.Write(ctx, func(t *hostdb.Tx) error {
		if drift {
			if err := hostdb.Audit(t, "relay.enc_ad_missing", s.url); err != nil {
				return err
			}
		}
		return hostdb.SetAdPublished(t, s.url, want, iat.UnixMilli())
	})
}

// republishLimit limits how often a relay can make this host publish its encryption key again. Passes
// and commands use it while they open a session, and mu guards it.
type republishLimit struct {
	mu   sync.Mutex
	last time.Time // when the relay was last found without the key
}

// allow reports whether to republish now to a relay that claims to lack this host's
// encryption key. It allows that once a minute.
func (l *republishLimit) allow(now time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if since := now.Sub(l.last); 0 <= since && since < time.Minute {
		return false
	}
	l.last = now
	return true
}

// sendersAhead is how far in the future a sender list may be dated. Relays reject more than
// wire.MaxAhead.
const sendersAhead = 4 * time.Minute

// publishSenderList publishes the keys of this host's peers as the senders that it accepts.
// A host that has never had a peer publishes nothing.
func (s *session) publishSenderList(ctx context.Context) error {
	keys, err := s.db.ReadValue(ctx, hostdb.PeerKeys)
	if err != nil {
		return err
	}
	return s.publishSenders(ctx, keys)
}

func (s *session) publishSenders(ctx context.Context, keys []wire.PublicKey) error {
	r, err := s.db.Load(ctx, hostdb.LoadRelay, s.url)
	if err != nil {
		return err
	}
	digest := sendersDigest(keys)
	want := s.enrolmentID() + " " + digest
	neverNeeded := len(keys) == 0 && r.SendersIAT == 0
	if r.SendersFor == want || neverNeeded {
		return nil
	}
	if len(keys) > wire.MaxSenders {
		s.log.Warn("too many peers for a sender list: any host enrolled at the relay can send mail to this one", "peers", len(keys))
		return nil
	}
	// Date the list after the previous one, even if the clock was set back. Cap the date, so
	// that a relay which lies about its stored list cannot push it so far ahead that honest
	// relays reject it.
	now := s.now().UnixMilli()
	iat := min(max(now, r.SendersIAT+1), now+sendersAhead.Milliseconds())
	list, sig := wire.MakeSenderList(s.self.Keyring().Key, keys, time.UnixMilli(iat))
	err = s.client.PublishSenders(ctx, s.relayCaller(), list, sig)
	if status := statusOf(err); status == http.StatusConflict || status == http.StatusBadRequest {
		// 409 means that the relay has a list dated later than this host's clock or stored
		// date, so try a later date next time. 400 means that the date is too far ahead for
		// the relay's clock, so reset it. Neither holds up mail.
		next := iat + 10_000
		if status == http.StatusBadRequest {
			next = 1
		}
		s.log.Warn("the relay rejected the sender list; will retry", "relay", s.url, "err", err)
		return s.db.Write(ctx, func(t *hostdb.Tx) error { return hostdb.SetSendersTime(t, s.url, next) })
	}
	if err != nil {
		return s.translateSetupError(err)
	}
	return s.db.Write(ctx, func(t *hostdb.Tx) error {
		if err := hostdb.SetFact(t, hostdb.SenderListFact, s.describeSenderList(digest, iat)); err != nil {
			return err
		}
		return hostdb.SetSendersPublished(t, s.url, want, iat)
	})
}

// sendersDigest sorts keys, and returns their hash.
func sendersDigest(keys []wire.PublicKey) string {
	slices.SortFunc(keys, func(a, b wire.PublicKey) int { return strings.Compare(a.String(), b.String()) })
	sum := sha256.New()
	for _, k := range keys {
		sum.Write(k[:])
	}
	return hex.EncodeToString(sum.Sum(nil))
}

func (s *session) describeSenderList(digest string, iat int64) string {
	return fmt.Sprint(s.hostKey.Public(), " ", digest, " ", iat)
}

// confirmSenderList saves publishing the sender list again if the relay's has the time of the one that
// this host published last, and the peers are still the same.
func (s *session) confirmSenderList(ctx context.Context, you *client.You) error {
	if s.enrolled || you == nil || you.SendersIAT.IsZero() {
		return nil
	}
	var digest string
	iat := you.SendersIAT.UnixMilli()
	return s.db.WriteIf(ctx, func(t *hostdb.Tx) (bool, error) {
		r, err := hostdb.LoadRelay(t, s.url)
		if err != nil || r.SendersFor != "" {
			return false, err
		}
		keys, errKeys := hostdb.PeerKeys(t)
		last, errLast := hostdb.Fact(t, hostdb.SenderListFact)
		digest = sendersDigest(keys)
		return last == s.describeSenderList(digest, iat), errors.Join(errKeys, errLast)
	}, func(t *hostdb.Tx) error { return hostdb.SetSendersPublished(t, s.url, s.enrolmentID()+" "+digest, iat) })
}
