package relay

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// The deny list is one table for all that is refused and need not be for ever:
// what an operator adds (hosts.go), and what the issuer of a hosted relay says.

// Sources of the denials that come from an issuer.
const (
	SourceIssuer     = "issuer"      // the issuer pushed the list
	SourceIssuerList = "issuer-list" // the relay fetched the list
)

const (
	// denialLife is the least that an entry of the issuer's lasts: no token that was
	// given out before it is good for longer.
	denialLife = LongestSession + tokenLeeway
	// tokenLeeway is what clocks may differ by where tokens are checked.
	tokenLeeway = time.Minute
	// denialShown is how long a denial that is over can still be seen.
	denialShown = 24 * time.Hour
	// listRemembered is how long a list is remembered at most. An older one is
	// refused by its iat.
	listRemembered = 7 * 24 * time.Hour
	// denyChunk is how many entries one transaction takes: nobody else can write
	// meanwhile.
	denyChunk = 500
	// deniedHosts is how many keys of one entry are told one by one; older keys of
	// hosts that have rotated count, too.
	deniedHosts = 100
)

var (
	errListSeen  = refuse(Conflict, "SEEN", "this deny list was taken before")
	errListOlder = refuse(Conflict, "OLDER", "a newer deny list was taken before")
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
		return res, refuse(NotFound, "NOT_FOUND", "this relay has no accounts issuer")
	}
	list, err := r.issuer.VerifyDenials(ctx, token)
	if err != nil {
		return res, err
	}
	for rest := list.Deny; ; {
		n := min(r.batchSize(denyChunk), len(rest))
		added, known := int64(0), false
		err := r.update(ctx, func(c *change) (err error) {
			added, known, err = c.takeDenials(source, list, rest[:n], n == len(rest))
			return err
		})
		if err != nil {
			return DenyResult{}, err
		}
		res.Added, res.Known = res.Added+added, known
		if rest = rest[n:]; known || len(rest) == 0 {
			break
		}
	}
	if res.Added > 0 {
		r.log.Info("the accounts issuer denied hosts", "source", source, "list", quoted(list.ID), "added", res.Added)
	}
	return res, nil
}

// takeDenials adds entries of a list, and remembers the list with its last ones.
func (c *change) takeDenials(source string, list DenyList, entries []DenyEntry, last bool) (added int64, known bool, err error) {
	if err := c.mayTake(source, list); errors.Is(err, errListSeen) && source == SourceIssuerList {
		return 0, true, nil
	} else if err != nil {
		return 0, false, err
	}
	line := newActionLine("deny", source, "deny list "+quoted(list.ID), c.r.now())
	for _, e := range entries {
		d := store.Denial{
			HostFP: e.HostFP, ClientID: e.ClientID, Reason: cmp.Or(wire.Cut(e.Reason, 200), "denied by the accounts issuer"),
			Source: source, AddedAt: line.at, Until: storedTime(e.Until),
		}
		n, err := c.addIssuerDenial(d, &line)
		if err != nil {
			return 0, false, err
		}
		added += n
	}
	if added > 0 {
		line.Added = added
		if err := c.logAction(line); err != nil {
			return 0, false, err
		}
		if err := c.did(Effect{Kind: DenyListed, At: line.at, Count: added, Actor: source}); err != nil {
			return 0, false, err
		}
	}
	if !last {
		return added, false, nil
	}
	expires := list.Expires.Add(tokenLeeway)
	if most := line.at.Add(listRemembered); expires.After(most) {
		expires = most
	}
	return added, false, c.PutDenyList(store.DenyList{ID: list.ID, Source: source, IAT: list.IAT, Expires: storedTime(expires)})
}

// mayTake refuses a list that was taken, or that is older than one that was.
func (c *change) mayTake(source string, list DenyList) error {
	_, err := c.DenyList(list.ID)
	if err == nil {
		return errListSeen
	}
	if !errors.Is(err, store.ErrNotFound) {
		return err
	}
	newest, err := c.NewestDenyList(source)
	if err == nil && list.IAT.Before(newest.IAT) {
		return errListOlder
	}
	return present(err)
}

// addIssuerDenial adds an entry of the issuer's, and one for the key that a host it
// names has rotated to: a host does not shake a denial off by a new key.
func (c *change) addIssuerDenial(d store.Denial, line *actionLine) (added int64, err error) {
	fps, err := c.withSuccessors(d.HostFP)
	if err != nil {
		return 0, err
	}
	for _, fp := range fps {
		d.HostFP = fp
		there, err := c.standsAsLong(d)
		if err != nil {
			return added, err
		}
		if there {
			continue
		}
		put := d
		if least := d.AddedAt.Add(denialLife); !put.Until.IsZero() && put.Until.Before(least) {
			put.Until = least
		}
		if err := c.AddDenial(put); err != nil {
			return added, err
		}
		added++
		if len(line.Denials) < maxDenialLines {
			line.Denials = append(line.Denials, lineOf(put))
		}
		if err := c.tellDenied(put); err != nil {
			return added, err
		}
	}
	return added, nil
}

// standsAsLong reports whether a denial like d was added that lasts as long, or was
// to. A list that is pulled again and again must not add its old entries anew.
func (c *change) standsAsLong(d store.Denial) (there bool, err error) {
	err = c.DenialsNaming(d.HostFP, d.ClientID, func(o store.Denial) bool {
		there = o.Source == d.Source && (o.Until.IsZero() || !d.Until.IsZero() && !o.Until.Before(d.Until))
		return !there
	})
	return there, err
}

// withSuccessors is a fingerprint, and those of the keys that hosts of it have now.
// "", for any host, is itself alone.
func (c *change) withSuccessors(fp string) (list []string, err error) {
	list = []string{fp}
	if fp == "" {
		return list, nil
	}
	hosts, err := c.ByFingerprint(fp, deniedHosts)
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

// tellDenied tells the observers, and then the long polls, of the hosts that a new
// denial is about. One that is about very many is told as one about all.
func (c *change) tellDenied(d store.Denial) error {
	hosts, more, err := c.namedBy(d, deniedHosts)
	if err != nil {
		return err
	}
	if more {
		return c.did(Effect{Kind: Denied, At: d.AddedAt, Count: deniedHosts})
	}
	for _, e := range hosts {
		if err := c.did(Effect{Kind: Denied, At: d.AddedAt, Host: e.Key}); err != nil {
			return err
		}
	}
	return nil
}

// namedBy lists the live hosts that a denial is about, of the first limit keys that
// it names. more: it names others, too.
func (c *change) namedBy(d store.Denial, limit int) (hosts []store.Enrolment, more bool, err error) {
	var all []store.Enrolment
	if d.HostFP != "" {
		all, err = c.ByFingerprint(d.HostFP, limit+1)
	} else {
		all, err = c.ByClientID(d.ClientID, limit+1)
	}
	if more = len(all) > limit; more {
		all = all[:limit]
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
		err := r.update(ctx, func(c *change) (err error) {
			if jump, err := r.watch.suspicion(c); jump != nil || err != nil {
				return err
			}
			if n, err = c.PruneDenials(now.Add(-denialShown), now.Add(-denialLife), denyChunk); err != nil {
				return err
			}
			_, err = c.ForgetDenyLists(now)
			return err
		})
		pruned += n
		if err != nil || n < denyChunk {
			return pruned, err
		}
	}
}

// quoted is text from outside as a log may have it.
func quoted(s string) string { return fmt.Sprintf("%.100q", s) }
