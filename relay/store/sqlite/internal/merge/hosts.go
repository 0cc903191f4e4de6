package merge

import (
	"bytes"
	"encoding/json"
	"errors"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// revocations keeps every revoked key revoked. A key that was revoked by its
// rotation is left to rotations, which moves its mail. If one source revoked a key
// outright and another rotated it, the revocation wins.
func (c *carry) revocations() error {
	rotatedAt := map[wire.PublicKey][]time.Time{}
	for _, a := range c.sources() {
		for _, r := range a.Rotations {
			rotatedAt[r.Old] = append(rotatedAt[r.Old], r.At)
		}
	}
	for _, a := range c.sources() {
		for _, e := range a.Revoked {
			if slices.ContainsFunc(rotatedAt[e.Key], e.RevokedAt.Equal) {
				c.retired[e.Key] = e
				continue
			}
			if err := c.revoke(e); err != nil {
				return err
			}
		}
	}
	return nil
}

func (c *carry) revoke(e store.Enrolment) error {
	was, err := c.t.Enrolment(e.Key)
	switch {
	case errors.Is(err, store.ErrNotFound):
		err = c.putRevoked(e)
	case err != nil:
		return err
	case was.Live():
		_, err = c.t.Revoke(e.Key, e.RevokedAt)
	default:
		return nil
	}
	c.done.Revocations++
	return err
}

// putRevoked records a revoked host that the backup does not know. The backup may
// still have data of a purged key, if its host was forgotten at the time.
func (c *carry) putRevoked(e store.Enrolment) error {
	if e.Purged() {
		e.AuthorizedBy = store.AuthorizedPurging
	}
	return c.t.PutRevoked(e)
}

// rotations applies those that the backup does not know. The sources are taken
// together, so that each chain is applied from its start whichever has its links.
func (c *carry) rotations() error {
	var todo []store.Rotation
	seen := map[wire.PublicKey]bool{}
	for _, a := range slices.Backward(c.sources()) { // if two disagree, the newer one wins
		for _, r := range a.Rotations {
			known, err := c.rotatedAway(r.Old)
			if err != nil {
				return err
			}
			if !known && !seen[r.Old] {
				todo, seen[r.Old] = append(todo, r), true
			}
		}
	}
	published, err := c.publishedFromLiveKeys(todo)
	if err != nil {
		return err
	}
	todo = append(todo, published...)
	leading := map[wire.PublicKey]int{} // how many of them still lead to a key
	for _, r := range todo {
		leading[r.New]++
	}
	for len(todo) > 0 {
		// A circle cannot be: a key that was rotated away is revoked.
		i := max(slices.IndexFunc(todo, func(r store.Rotation) bool { return leading[r.Old] == 0 }), 0)
		r := todo[i]
		todo = slices.Delete(todo, i, i+1)
		leading[r.New]--
		if err := c.rotate(r); err != nil {
			return err
		}
		c.done.Rotations++
	}
	return nil
}

// rotate brings one rotation into the restored store, as far as that knows the
// host. The new key is enrolled only in place of an old key that was live: no
// enrolment is carried.
func (c *carry) rotate(r store.Rotation) error {
	was, err := c.t.Enrolment(r.Old)
	switch {
	case errors.Is(err, store.ErrNotFound):
		then, ok := c.retired[r.Old]
		if !ok {
			then = store.Enrolment{Key: r.Old, Name: r.Name, EnrolledAt: r.At, RevokedAt: r.At}
		}
		if err := c.putRevoked(then); err != nil {
			return err
		}
		if err := c.t.MoveLists(r.Old, r.New); err != nil { // others may have named it
			return err
		}
		return c.t.RecordRotation(r)
	case err != nil:
		return err
	case !was.Live(): // it ended in another way
		c.cutOff = append(c.cutOff, r.New)
		return c.t.RecordRotation(r)
	}
	err = c.attempt(func() error { _, err := c.t.Rotate(r); return err })
	if errors.Is(err, store.ErrNameTaken) {
		c.warn("kept the rotation of %s to %s and moved its mail, but the name %q is taken in its account: the host must enrol again",
			r.Old.Fingerprint(), r.New.Fingerprint(), was.Name)
		err = c.followUnenrolled(r, was)
	}
	return err
}

// approvals removes each approval that a rotation took from a revoked key, so that the
// revocation wins on a relay that requires approval too.
func (c *carry) approvals() error {
	for _, key := range c.cutOff {
		key, err := c.t.CurrentKey(key)
		if err != nil {
			return err
		}
		n, err := c.t.Conn.Exec(`UPDATE policies SET value = NULL, changed_at = max(?, changed_at + 1)
			WHERE subject = ? AND kind = ? AND value ->> 'state' = ?`, c.r.At, key.String(), store.PolicyAdmission, store.AdmissionApproved)
		if err != nil {
			return err
		}
		if n > 0 {
			c.warn("removed the approval of %s, because an earlier key of that host is revoked", key.Fingerprint())
		}
	}
	return nil
}

// followUnenrolled is a rotation that leaves the new key's enrolment as it is.
func (c *carry) followUnenrolled(r store.Rotation, was store.Enrolment) error {
	account, err := c.t.AccountOf(r.New)
	if err != nil {
		return err
	}
	if _, err := c.t.Revoke(r.Old, r.At); err != nil {
		return err
	}
	if _, err := c.t.MoveQueue(r.Old, r.New, was.Account, account); err != nil {
		return err
	}
	if err := c.t.MoveLists(r.Old, r.New); err != nil {
		return err
	}
	return c.t.RecordRotation(r)
}

// senderLists takes over what targets said since of who may push to them.
func (c *carry) senderLists() error {
	return c.from.Conn.Query(func(r tables.Row) error {
		l := store.SenderList{Target: r.Key(0), Senders: tables.UnpackKeys(r.Bytes(1)), IAT: r.Time(2), Record: r.Bytes(3), Sig: r.Text(4)}
		if gone, err := c.rotatedAway(l.Target); gone || err != nil {
			return err
		}
		was, err := c.t.SenderList(l.Target)
		if err == nil && !l.IAT.After(was.IAT) {
			return nil
		}
		if err != nil && !errors.Is(err, store.ErrNotFound) {
			return err
		}
		c.done.SenderLists++
		return c.t.PutSenderList(l)
	}, "SELECT target_pubkey, senders, iat, record, sig FROM sender_lists")
}

// encKeys takes over newer v1 keys, which tell no time of their own: when they
// were received has to do. The same key published again is no news.
func (c *carry) encKeys() error {
	return c.from.Conn.Query(func(r tables.Row) error {
		host, k := r.Key(0), store.EncKey{EncPub: r.Text(2), Sig: r.Text(3), At: r.Time(4)}
		if gone, err := c.rotatedAway(host); gone || err != nil {
			return err
		}
		was, err := c.t.EncKey(host)
		if err == nil && (k.EncPub == was.EncPub && k.Sig == was.Sig || !c.descends && !k.At.After(was.At)) {
			return nil
		}
		if err != nil && !errors.Is(err, store.ErrNotFound) {
			return err
		}
		c.done.EncAds++
		return c.t.PutEncKey(host, r.Text(1), k)
	}, "SELECT host_pubkey, host_name, enc_pub, sig, at FROM enc_ads")
}

// encAds takes over newer v2 advertisements. A store that went on from the backup
// has the newer one whatever its clock said; between others the signed times tell.
func (c *carry) encAds() error {
	return c.from.Conn.Query(func(r tables.Row) error {
		host, ad := r.Key(0), store.EncAd{Record: r.Bytes(1), Sig: r.Text(2), At: r.Time(3)}
		if gone, err := c.rotatedAway(host); gone || err != nil {
			return err
		}
		was, err := c.t.EncAd(host)
		if err == nil && (bytes.Equal(ad.Record, was.Record) && ad.Sig == was.Sig || !c.descends && !signedAfter(ad, was)) {
			return nil
		}
		if err != nil && !errors.Is(err, store.ErrNotFound) {
			return err
		}
		c.done.EncAdRecords++
		return c.t.PutEncAd(host, ad)
	}, "SELECT host_pubkey, record, sig, at FROM enc_ad_records")
}

// signedAfter reports whether a is newer than b by what their host signed. When
// they were received has to do where one of them does not tell, or both the same.
func signedAfter(a, b store.EncAd) bool {
	signedA, okA := signedAt(a)
	signedB, okB := signedAt(b)
	if okA && okB && !signedA.Equal(signedB) {
		return signedA.After(signedB)
	}
	return a.At.After(b.At)
}

// signedAt is the iat of an advertisement, which was checked when it came.
func signedAt(ad store.EncAd) (time.Time, bool) {
	var doc struct {
		IAT string `json:"iat"`
	}
	if json.Unmarshal(ad.Record, &doc) != nil {
		return time.Time{}, false
	}
	at, err := wire.ParseTime(doc.IAT)
	return at, err == nil
}
