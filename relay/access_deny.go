package relay

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/storeio"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// The deny list is one table of reversible bans. It holds the operator's denials (see
// admin_hosts.go) and those from a hosted relay's issuer.

// Sources of the denials that come from an issuer.
const (
	SourceIssuer     = "issuer"      // the issuer pushed the list
	SourceIssuerList = "issuer-list" // the relay fetched the list
)

const (
	// minDenialLife is the minimum duration of an issuer's denial, so that the denial
	// outlasts every token issued before it.
	minDenialLife = LongestSession + tokenLeeway
	// tokenLeeway is the clock skew that is tolerated when a token is verified.
	tokenLeeway = time.Minute
	// expiredDenialRetention is how long an expired denial is still listed.
	expiredDenialRetention = 24 * time.Hour
	// denyListRetention is the longest that an applied list's ID is kept. After that, a
	// replay is refused because of its iat.
	denyListRetention = 7 * 24 * time.Hour
	// denyBatch limits the entries in one transaction, because other writes wait for it.
	denyBatch = 500
	// maxDeniedEffects is the most keys of one denial that are reported individually. The
	// former keys of rotated hosts count towards it.
	maxDeniedEffects = 100
)

var (
	errListSeen  = newError(Conflict, "SEEN", "this deny list was taken before")
	errListOlder = newError(Conflict, "OLDER", "a newer deny list was taken before")
)

// DenyResult is the result of [Relay.Deny].
type DenyResult struct {
	Added int64 // number of new denials
	Known bool  // the list had already been applied, and nothing changed
}

// Hosted reports whether the relay's authority is an [Issuer].
func (r *Relay) Hosted() bool { return r.issuer != nil }

// Deny verifies an issuer's deny token and adds its entries. It never replaces existing
// ones. It refuses a list that is older than the source's newest. A list that was
// already applied is refused if it was pushed, and reported as Known if it was fetched.
//
// A long list takes several transactions and counts as applied after the last. Entries
// are never added twice, so a failed call can be repeated.
func (r *Relay) Deny(ctx context.Context, source, token string) (res DenyResult, err error) {
	if r.issuer == nil {
		return res, newError(NotFound, "NOT_FOUND", "this relay has no accounts issuer")
	}
	list, err := r.issuer.VerifyDenials(ctx, token)
	if err != nil {
		return res, err
	}
	check := func(v store.Reader) error { return checkDenyList(v, source, list) } // anyone can replay a list
	for rest := list.Deny; ; {
		n := min(r.batchSize(denyBatch), len(rest))
		var added int64
		err := r.updateIf(ctx, check, func(c *txn) (err error) {
			added, err = c.applyDenyEntries(source, list, rest[:n], n == len(rest))
			return err
		})
		res.Known = errors.Is(err, errListSeen) && source == SourceIssuerList
		if err != nil && !res.Known {
			return DenyResult{}, err
		}
		res.Added += added
		if rest = rest[n:]; res.Known || len(rest) == 0 {
			break
		}
	}
	if res.Added > 0 {
		r.log.Info("the accounts issuer denied hosts", "source", source, "list", quoteForLog(list.ID), "added", res.Added)
	}
	return res, nil
}

// applyDenyEntries adds a batch of a list's entries. If last is set, it also records the
// list as applied.
func (c *txn) applyDenyEntries(source string, list DenyList, entries []DenyEntry, last bool) (added int64, err error) {
	if err := checkDenyList(c, source, list); err != nil {
		return 0, err
	}
	entry := newActionEntry("deny", source, "deny list "+quoteForLog(list.ID), c.r.now())
	for _, e := range entries {
		d := store.Denial{
			HostFP: e.HostFP, ClientID: e.ClientID, Reason: cmp.Or(wire.Cut(e.Reason, 200), "denied by the accounts issuer"),
			Source: source, AddedAt: entry.at, Until: storeio.Time(e.Until),
		}
		n, err := c.addIssuerDenial(d, &entry)
		if err != nil {
			return 0, err
		}
		added += n
	}
	if added > 0 {
		entry.Added = added
		if err := c.logAction(entry); err != nil {
			return 0, err
		}
		if err := c.emitEffect(Effect{Kind: DenyListed, At: entry.at, Count: added, Actor: source}); err != nil {
			return 0, err
		}
	}
	if !last {
		return added, nil
	}
	expires := list.Expires.Add(tokenLeeway)
	if limit := entry.at.Add(denyListRetention); expires.After(limit) {
		expires = limit
	}
	return added, c.PutDenyList(store.DenyList{ID: list.ID, Source: source, IAT: list.IAT, Expires: storeio.Time(expires)})
}

// checkDenyList refuses a list that was already applied or is older than the source's newest.
func checkDenyList(v store.Reader, source string, list DenyList) error {
	_, err := v.DenyList(list.ID)
	if err == nil {
		return errListSeen
	}
	if !errors.Is(err, store.ErrNotFound) {
		return err
	}
	newest, err := v.NewestDenyList(source)
	if err == nil && list.IAT.Before(newest.IAT) {
		return errListOlder
	}
	return ignoreNotFound(err)
}

// addIssuerDenial adds an issuer's denial. If the host has rotated, it also denies the
// current key, so that a rotation cannot evade the denial.
func (c *txn) addIssuerDenial(d store.Denial, entry *actionEntry) (added int64, err error) {
	fps, err := c.withSuccessors(d.HostFP)
	if err != nil {
		return 0, err
	}
	for _, fp := range fps {
		d.HostFP = fp
		exists, err := c.hasLongerDenial(d)
		if err != nil {
			return added, err
		}
		if exists {
			continue
		}
		put := d
		if least := d.AddedAt.Add(minDenialLife); !put.Until.IsZero() && put.Until.Before(least) {
			put.Until = least
		}
		if err := c.AddDenial(put); err != nil {
			return added, err
		}
		added++
		if len(entry.Denials) < maxLoggedDenials {
			entry.Denials = append(entry.Denials, newDenialEntry(put))
		}
		if err := c.reportDenied(put); err != nil {
			return added, err
		}
	}
	return added, nil
}

// hasLongerDenial reports whether d's source already has a matching denial, even an expired
// one, that ends no earlier than d. This stops repeated fetches of a list from adding old
// entries again.
func (c *txn) hasLongerDenial(d store.Denial) (exists bool, err error) {
	err = c.DenialsNaming(d.HostFP, d.ClientID, func(o store.Denial) bool {
		exists = o.Source == d.Source && (o.Until.IsZero() || !d.Until.IsZero() && !o.Until.Before(d.Until))
		return !exists
	})
	return exists, err
}

// withSuccessors returns fp, followed by the current fingerprints of the hosts that have
// rotated away from it. An empty fp, which matches any host, is returned alone.
func (c *txn) withSuccessors(fp string) (list []string, err error) {
	list = []string{fp}
	if fp == "" {
		return list, nil
	}
	hosts, err := c.ByFingerprint(fp, maxDeniedEffects)
	if err != nil {
		return nil, err
	}
	for _, e := range hosts {
		current, err := currentKey(c, e.Key)
		if err != nil {
			return nil, err
		}
		if current != e.Key {
			list = append(list, current.Fingerprint())
		}
	}
	return list, nil
}

// reportDenied notifies the observers and long polls of the hosts that a new denial
// matches. Above maxDeniedEffects keys, it emits a single effect that wakes all polls.
func (c *txn) reportDenied(d store.Denial) error {
	hosts, more, err := c.hostsDeniedBy(d)
	if err != nil {
		return err
	}
	if more {
		return c.emitEffect(Effect{Kind: Denied, At: d.AddedAt, Count: maxDeniedEffects})
	}
	for _, e := range hosts {
		if err := c.emitEffect(Effect{Kind: Denied, At: d.AddedAt, Host: e.Key}); err != nil {
			return err
		}
	}
	return nil
}

// hostsDeniedBy returns the live hosts that d matches, examining at most maxDeniedEffects
// keys. more reports whether there are further keys.
func (c *txn) hostsDeniedBy(d store.Denial) (hosts []store.Enrolment, more bool, err error) {
	var all []store.Enrolment
	if d.HostFP != "" {
		all, err = c.ByFingerprint(d.HostFP, maxDeniedEffects+1)
	} else {
		all, err = c.ByClientID(d.ClientID, maxDeniedEffects+1)
	}
	if more = len(all) > maxDeniedEffects; more {
		all = all[:maxDeniedEffects]
	}
	for _, e := range all {
		if e.Live() && (d.ClientID == "" || d.ClientID == e.ClientID) {
			hosts = append(hosts, e)
		}
	}
	return hosts, more, err
}

// PruneDenials removes the denials that expired more than a day ago, and the records of
// deny lists that are too old to be applied again. It removes nothing after a clock jump,
// so that a denial applies again once the clock is corrected.
func (r *Relay) PruneDenials(ctx context.Context) (pruned int64, err error) {
	now, err := r.sweepTime(ctx)
	if err != nil {
		return 0, err
	}
	for {
		var n int64
		err := r.update(ctx, func(c *txn) (err error) {
			if jump, err := r.clockWatch.currentJump(c); jump != nil || err != nil {
				return err
			}
			if n, err = c.PruneDenials(now.Add(-expiredDenialRetention), now.Add(-minDenialLife), denyBatch); err != nil {
				return err
			}
			storeio.MarkRoutine(c)
			_, err = c.ForgetDenyLists(now)
			return err
		})
		pruned += n
		if err != nil || n < denyBatch {
			return pruned, err
		}
	}
}

// quoteForLog truncates and quotes untrusted text for a log.
func quoteForLog(s string) string { return fmt.Sprintf("%.100q", s) }
