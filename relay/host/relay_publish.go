package host

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/host/relayclient"
	"github.com/agentmbx/agentmbx/relay/wire"
)

const (
	adRepublishInterval = 24 * time.Hour
	adRenewalMargin     = 7 * 24 * time.Hour // an advertisement with less left is renewed
)

// publishEncKey publishes this host's sealing key when the relay does not have it,
// when it ends soon, and once a day. The rotation chain and the sender list go
// with it, because info does not show whether the relay still has them.
func (s *session) publishEncKey(ctx context.Context, you *relayclient.You) error {
	r, err := hostdb.Load(ctx, s.db, hostdb.LoadRelay, s.url)
	if err != nil {
		return err
	}
	k := s.self.Keyring()
	enc := k.Enc.Public()
	now := s.now()
	want := s.enrolmentID() + " " + enc.String()
	published := !s.enrolled && you != nil && you.Ad != nil && you.Ad.EncPub == enc.String() && you.Ad.Exp.Sub(now) > adRenewalMargin &&
		(you.Ad.V1 == "" || you.Ad.V1 == enc.String()) // an older sender would seal for another key; none is harmless
	age := now.UnixMilli() - r.AdAt
	if published && r.AdFor == want && -wire.MaxAhead.Milliseconds() < age && age < adRepublishInterval.Milliseconds() {
		return nil
	}
	drift := !published && r.AdFor == want
	if drift && !s.transport.mayRepublish(now) {
		return nil // it has just been put right: a relay that denies it again may wait
	}
	iat := now
	if last := time.UnixMilli(r.AdAt); last.After(now) && last.Before(now.Add(wire.MaxAhead)) {
		iat = last.Add(time.Millisecond) // the clock went back a little: peers take only newer ones
	}
	caller := s.relayCaller()
	ad, sig := wire.MakeEncAd(k.Key, caller.Host, enc, iat, iat.Add(wire.EncAdLifetime))
	if err := s.client.PublishEncAd(ctx, caller, ad, sig); err != nil {
		return s.translateError(err)
	}
	if err := s.publishRotations(ctx); err != nil {
		return err
	}
	// For older senders; a relay that does not take it still has the record.
	if err := s.client.PublishEncKeyV1(ctx, caller, enc, k.Key.Sign(wire.EncKeyV1Payload(caller.Host, enc))); err != nil {
		s.log.Info("cannot publish the v1 encryption key", "relay", s.url, "err", err)
	}
	return s.db.Write(ctx, func(t *tx) error {
		if drift {
			if err := hostdb.Audit(t, "relay.enc_ad_missing", s.url); err != nil {
				return err
			}
		}
		return t.Exec("UPDATE relays SET ad_at = ?, ad_for = ?, senders_for = '' WHERE url = ?", iat.UnixMilli(), want, s.url)
	})
}

// mayRepublish allows one republication a minute to a relay that says it has no
// sealing key of ours.
func (rt *relayTransport) mayRepublish(now time.Time) bool {
	rt.mu.Lock()
	defer rt.mu.Unlock()
	if since := now.Sub(rt.republished); 0 <= since && since < time.Minute {
		return false
	}
	rt.republished = now
	return true
}

// sendersAhead is how far ahead of the clock a sender list may be dated: relays
// refuse more than wire.MaxAhead.
const sendersAhead = 4 * time.Minute

// publishSenderList publishes whom this host takes mail from: its peers. A host
// that never had one publishes nothing.
func (s *session) publishSenderList(ctx context.Context) error {
	r, err := hostdb.Load(ctx, s.db, hostdb.LoadRelay, s.url)
	if err != nil {
		return err
	}
	keys, err := hostdb.ReadValue(ctx, s.db, func(t *tx) ([]wire.PublicKey, error) { return hostdb.KeyList(t, "SELECT key FROM peers") })
	if err != nil {
		return err
	}
	slices.SortFunc(keys, func(a, b wire.PublicKey) int { return strings.Compare(a.String(), b.String()) })
	sum := sha256.New()
	for _, k := range keys {
		sum.Write(k[:])
	}
	want := s.enrolmentID() + " " + hex.EncodeToString(sum.Sum(nil))
	if r.SendersFor == want || len(keys) == 0 && r.SendersIAT == 0 {
		return nil
	}
	if len(keys) > wire.MaxSenders {
		s.log.Warn("too many peers for a sender list: any host enrolled at the relay can send mail to this one", "peers", len(keys))
		return nil
	}
	// Past the last one, also when the clock was set back, but never so far ahead
	// that a relay which lies about what it holds makes honest ones refuse it.
	now := s.now().UnixMilli()
	iat := min(max(now, r.SendersIAT+1), now+sendersAhead.Milliseconds())
	list, sig := wire.MakeSenderList(s.self.Keyring().Key, keys, time.UnixMilli(iat))
	err = s.client.PublishSenders(ctx, s.relayCaller(), list, sig)
	if status := statusOf(err); status == http.StatusConflict || status == http.StatusBadRequest {
		// A list of ours is newer than our clock or our memory: go past it. One
		// that is too new for the relay's clock starts over. Mail does not wait.
		next := iat + 10_000
		if status == http.StatusBadRequest {
			next = 1
		}
		s.log.Warn("the relay rejected the sender list; will retry", "relay", s.url, "err", err)
		return s.db.Exec(ctx, "UPDATE relays SET senders_iat = ? WHERE url = ?", next, s.url)
	}
	if err != nil {
		return s.translateError(err)
	}
	return s.db.Exec(ctx, "UPDATE relays SET senders_for = ?, senders_iat = ? WHERE url = ?", want, iat, s.url)
}
