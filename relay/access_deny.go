package relay

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/agentmbx/agentmbx/relay/display"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/storeio"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// The deny list is one table of reversible bans. It holds the operator's denials and
// those from a hosted relay's issuer.

// SourceOperator is the source of the denials that Block and AddDenial add.
const SourceOperator = "operator"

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

// checkNotDenied refuses a host that an active denial matches, and all hosts while the store
// may lack denials.
func (r *Relay) checkNotDenied(v store.Reader, key wire.PublicKey, clientID string, kind Kind) error {
	errPinned := r.checkPinnedStore(v)
	errMerged := r.checkMerged(v)
	errDenied := checkNotDeniedAt(v, key, clientID, kind, r.now())
	return cmp.Or(errPinned, errMerged, errDenied)
}

func checkNotDeniedAt(v store.Reader, key wire.PublicKey, clientID string, kind Kind, now time.Time) error {
	d, err := v.Denied(key.Fingerprint(), clientID, now)
	if err != nil {
		return ignoreNotFound(err)
	}
	return deniedError(kind, d.Reason)
}

func deniedError(kind Kind, reason string) *Error {
	return newError(kind, "DENIED", cmp.Or(wire.TruncateUTF16(reason, 200), "denied"))
}

// DenialSpec describes a denial of the hosts that match both HostFP and ClientID.
type DenialSpec struct {
	HostFP   string    // fingerprint of the host key, or "" for any
	ClientID string    // an account's credential, or "" for any
	Until    time.Time // zero means until it is removed
}

// Block denies a host until the given time, or until it is unblocked if that is zero,
// and ends its long polls. changed is false if the same block already exists.
func (r *Relay) Block(ctx context.Context, key wire.PublicKey, until time.Time, act Action) (changed bool, err error) {
	if key.IsZero() {
		return false, fmt.Errorf("%w: a host key is required", ErrBadAction)
	}
	_, changed, err = r.denyHosts(ctx, "block", DenialSpec{HostFP: key.Fingerprint(), Until: until}, key, act)
	return changed, err
}

// AddDenial denies the hosts that match s and ends their long polls. changed is false
// if the same denial already exists.
func (r *Relay) AddDenial(ctx context.Context, s DenialSpec, act Action) (added store.Denial, changed bool, err error) {
	if s.HostFP == "" && s.ClientID == "" {
		return added, false, fmt.Errorf("%w: a host fingerprint or a client ID is required", ErrBadAction)
	}
	if s.HostFP != "" {
		if s.HostFP, err = wire.ParseFingerprint(s.HostFP); err != nil {
			return added, false, fmt.Errorf("%w: host_fp: %w", ErrBadAction, err)
		}
	}
	if !ValidClientID(s.ClientID) && s.ClientID != "" {
		return added, false, fmt.Errorf("%w: a client ID must be 1 to %d printable characters", ErrBadAction, MaxClientID)
	}
	return r.denyHosts(ctx, "deny", s, wire.PublicKey{}, act)
}

// denyHosts adds an operator's denial, replacing the operator's active denials of the same
// host and credential, so that one Unblock lifts it. If the host has rotated, its new key
// gets a separate denial. Denied hosts are sent act.Reason. key is the host's key, or zero if
// it is unknown.
func (r *Relay) denyHosts(ctx context.Context, op string, s DenialSpec, key wire.PublicKey, act Action) (put store.Denial, changed bool, err error) {
	if !s.Until.IsZero() {
		s.Until = storeio.Time(s.Until)
		if !s.Until.After(r.now()) {
			return put, false, fmt.Errorf("%w: a block must end in the future", ErrBadAction)
		}
	}
	err = r.runAdminAction(ctx, op, act, func(tx *txn, entry *actionEntry) (bool, error) {
		changed = false
		want := store.Denial{HostFP: s.HostFP, ClientID: s.ClientID, Reason: act.Reason, Source: SourceOperator, AddedAt: entry.at, Until: s.Until}
		fps, err := tx.withSuccessors(s.HostFP)
		if err != nil {
			return false, err
		}
		if !key.IsZero() { // withSuccessors does not follow published rotations
			current, err := CurrentKey(tx, key)
			if err != nil {
				return false, err
			}
			fps = slices.Compact(append(fps, current.Fingerprint()))
		}
		for i, fp := range fps {
			w := want
			w.HostFP = fp
			stored, added, err := tx.putOperatorDenial(w, entry)
			if err != nil {
				return false, err
			}
			if i == 0 {
				put = stored
			} else if added {
				entry.Denials = append(entry.Denials, newDenialEntry(w))
			}
			changed = changed || added
		}
		if !changed {
			return false, nil
		}
		entry.Denial = newDenialEntry(want)
		if key.IsZero() {
			return true, nil
		}
		e, err := tx.Enrolment(key)
		reported := err == nil && e.Live()
		if err := ignoreNotFound(err); err != nil {
			return false, err
		}
		entry.Host = &hostEntry{key, want.HostFP, e.Name}
		if reported {
			return true, nil
		}
		return true, tx.emitEffect(Effect{Kind: Denied, At: entry.at, Host: key}) // reportDenied skips hosts that are not enrolled
	})
	return put, changed && err == nil, err
}

// putOperatorDenial replaces the denials of the same host and credential, unless an
// equal one exists. It returns the denial that is then in force.
func (tx *txn) putOperatorDenial(want store.Denial, entry *actionEntry) (stored store.Denial, added bool, err error) {
	older, err := tx.operatorDenials(want, entry.at)
	if err != nil {
		return stored, false, err
	}
	if len(older) == 1 && older[0].Reason == want.Reason && older[0].Until.Equal(want.Until) {
		return older[0], false, nil
	}
	for _, o := range older {
		if err := tx.RemoveDenial(o.ID); err != nil {
			return stored, false, err
		}
		entry.Replaced = append(entry.Replaced, o.ID)
	}
	if err := tx.AddDenial(want); err != nil {
		return stored, false, err
	}
	if err := tx.DenialsNaming(want.HostFP, want.ClientID, func(o store.Denial) bool { stored = o; return false }); err != nil {
		return stored, false, err
	}
	return stored, true, tx.reportDenied(want)
}

// operatorDenials returns the operator's active denials with the same host and credential as want.
func (tx *txn) operatorDenials(want store.Denial, at time.Time) (list []store.Denial, err error) {
	err = tx.DenialsNaming(want.HostFP, want.ClientID, func(d store.Denial) bool {
		active := d.Until.IsZero() || d.Until.After(at)
		if active && d.Source == SourceOperator {
			list = append(list, d)
		}
		return true
	})
	return list, err
}

// MaxClientID is the maximum length of the ID of an account's credential.
const MaxClientID = 200

// ValidClientID reports whether s is 1 to [MaxClientID] printable characters, counted
// in UTF-16 code units as in a token.
func ValidClientID(s string) bool {
	return s != "" && wire.UTF16Len(s) <= MaxClientID && display.Printable(s) && !strings.ContainsRune(s, unicode.ReplacementChar)
}

// DenialRef identifies a denial by ID. HostFP and AddedAt are optional; if set, they
// must match too.
type DenialRef struct {
	ID      int64
	HostFP  string
	AddedAt time.Time
}

func (ref DenialRef) matches(d store.Denial) bool {
	sameHost := ref.HostFP == "" || ref.HostFP == d.HostFP
	sameTime := ref.AddedAt.IsZero() || ref.AddedAt.Equal(d.AddedAt)
	return d.ID == ref.ID && sameHost && sameTime
}

// Unblock removes a denial and returns it. It returns [store.ErrNotFound] if no denial
// matches ref.
func (r *Relay) Unblock(ctx context.Context, ref DenialRef, act Action) (was store.Denial, err error) {
	id := ref.ID
	if id <= 0 || id == math.MaxInt64 {
		return was, fmt.Errorf("denial %d: %w", id, store.ErrNotFound)
	}
	err = r.runAdminAction(ctx, "unblock", act, func(tx *txn, entry *actionEntry) (bool, error) {
		var err error
		if was, err = tx.removeMatchingDenial(ref); err != nil {
			return false, fmt.Errorf("denial %d: %w", id, err)
		}
		e := Effect{Kind: Undenied, At: entry.at}
		if hosts, _, err := tx.hostsDeniedBy(was); err != nil {
			return false, err
		} else if len(hosts) > 0 {
			e.Host = hosts[0].Key
			entry.Host = &hostEntry{e.Host, e.Host.Fingerprint(), hosts[0].Name}
		}
		entry.Denial = newDenialEntry(was)
		return true, tx.emitEffect(e)
	})
	if err != nil {
		return store.Denial{}, err
	}
	return was, nil
}

// removeMatchingDenial removes and returns the denial that ref names, or returns store.ErrNotFound.
func (tx *txn) removeMatchingDenial(ref DenialRef) (store.Denial, error) {
	var found store.Denial
	if err := tx.Denials("", ref.ID+1, func(next store.Denial) bool { found = next; return false }); err != nil {
		return store.Denial{}, err
	}
	if !ref.matches(found) {
		return store.Denial{}, store.ErrNotFound
	}
	return found, tx.RemoveDenial(ref.ID)
}

var (
	errListSeen  = newError(Conflict, "SEEN", "this deny list was taken before")
	errListOlder = newError(Conflict, "OLDER", "a newer deny list was taken before")
)

// DenyResult is the result of [Relay.ApplyDenyList].
type DenyResult struct {
	Added int64 // number of new denials
	Known bool  // the list had already been applied, and nothing changed
}

// ApplyDenyList verifies an issuer's deny token and adds its entries. It never replaces existing
// ones. It refuses a list that is older than the source's newest. A list that was
// already applied is refused if it was pushed, and reported as Known if it was fetched.
//
// A long list takes several transactions and counts as applied after the last. Entries
// are never added twice, so a failed call can be repeated.
func (r *Relay) ApplyDenyList(ctx context.Context, source, token string) (res DenyResult, err error) {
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
		err := r.updateIf(ctx, check, func(tx *txn) (err error) {
			added, err = tx.applyDenyEntries(source, list, rest[:n], n == len(rest))
			return err
		})
		res.Known = errors.Is(err, errListSeen) && source == SourceIssuerList
		if err != nil && !res.Known {
			return DenyResult{}, err
		}
		res.Added += added
		rest = rest[n:]
		if res.Known || len(rest) == 0 {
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
func (tx *txn) applyDenyEntries(source string, list DenyList, entries []DenyEntry, last bool) (added int64, err error) {
	if err := checkDenyList(tx, source, list); err != nil {
		return 0, err
	}
	entry := newActionEntry("deny", source, "deny list "+quoteForLog(list.ID), tx.r.now())
	for _, e := range entries {
		d := store.Denial{
			HostFP: e.HostFP, ClientID: e.ClientID, Reason: cmp.Or(wire.TruncateUTF16(e.Reason, 200), "denied by the accounts issuer"),
			Source: source, AddedAt: entry.at, Until: storeio.Time(e.Until),
		}
		n, err := tx.addIssuerDenial(d, &entry)
		if err != nil {
			return 0, err
		}
		added += n
	}
	if added > 0 {
		entry.Added = added
		if err := tx.logAction(entry); err != nil {
			return 0, err
		}
		if err := tx.emitEffect(Effect{Kind: DenyListed, At: entry.at, Count: added, Actor: source}); err != nil {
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
	return added, tx.PutDenyList(store.DenyList{ID: list.ID, Source: source, IAT: list.IAT, Expires: storeio.Time(expires)})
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
	if err != nil {
		return ignoreNotFound(err)
	}
	if list.IAT.Before(newest.IAT) {
		return errListOlder
	}
	return nil
}

// addIssuerDenial adds an issuer's denial. If the host has rotated, it also denies the
// current key, so that a rotation cannot evade the denial.
func (tx *txn) addIssuerDenial(d store.Denial, entry *actionEntry) (added int64, err error) {
	fps, err := tx.withSuccessors(d.HostFP)
	if err != nil {
		return 0, err
	}
	for _, fp := range fps {
		d.HostFP = fp
		exists, err := tx.hasLongerDenial(d)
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
		if err := tx.AddDenial(put); err != nil {
			return added, err
		}
		added++
		if len(entry.Denials) < maxLoggedDenials {
			entry.Denials = append(entry.Denials, newDenialEntry(put))
		}
		if err := tx.reportDenied(put); err != nil {
			return added, err
		}
	}
	return added, nil
}

// hasLongerDenial reports whether d's source already has a matching denial, even an expired
// one, that ends no earlier than d. This stops repeated fetches of a list from adding old
// entries again.
func (tx *txn) hasLongerDenial(d store.Denial) (exists bool, err error) {
	err = tx.DenialsNaming(d.HostFP, d.ClientID, func(o store.Denial) bool {
		exists = o.Source == d.Source && !endsEarlier(o, d)
		return !exists
	})
	return exists, err
}

// endsEarlier reports whether a ends before b. A denial whose Until is zero never ends.
func endsEarlier(a, b store.Denial) bool {
	if a.Until.IsZero() {
		return false
	}
	return b.Until.IsZero() || a.Until.Before(b.Until)
}

// withSuccessors returns fp, followed by the current fingerprints of the hosts that have
// rotated away from it. An empty fp, which matches any host, is returned alone.
func (tx *txn) withSuccessors(fp string) (list []string, err error) {
	list = []string{fp}
	if fp == "" {
		return list, nil
	}
	hosts, err := tx.ByFingerprint(fp, maxDeniedEffects)
	if err != nil {
		return nil, err
	}
	for _, e := range hosts {
		current, err := tx.CurrentKey(e.Key)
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
func (tx *txn) reportDenied(d store.Denial) error {
	hosts, more, err := tx.hostsDeniedBy(d)
	if err != nil {
		return err
	}
	if more {
		return tx.emitEffect(Effect{Kind: Denied, At: d.AddedAt, Count: maxDeniedEffects})
	}
	for _, e := range hosts {
		if err := tx.emitEffect(Effect{Kind: Denied, At: d.AddedAt, Host: e.Key}); err != nil {
			return err
		}
	}
	return nil
}

// hostsDeniedBy returns the live hosts that d matches, examining at most maxDeniedEffects
// keys. more reports whether there are further keys.
func (tx *txn) hostsDeniedBy(d store.Denial) (hosts []store.Enrolment, more bool, err error) {
	var all []store.Enrolment
	if d.HostFP != "" {
		all, err = tx.ByFingerprint(d.HostFP, maxDeniedEffects+1)
	} else {
		all, err = tx.ByClientID(d.ClientID, maxDeniedEffects+1)
	}
	more = len(all) > maxDeniedEffects
	if more {
		all = all[:maxDeniedEffects]
	}
	for _, e := range all {
		sameCredential := d.ClientID == "" || d.ClientID == e.ClientID
		if e.Live() && sameCredential {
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
		err := r.update(ctx, func(tx *txn) (err error) {
			if jump, err := r.clockWatch.currentJump(tx); jump != nil || err != nil {
				return err
			}
			if n, err = tx.PruneDenials(now.Add(-expiredDenialRetention), now.Add(-minDenialLife), denyBatch); err != nil {
				return err
			}
			tx.MarkRoutine()
			_, err = tx.ForgetDenyLists(now)
			return err
		})
		pruned += n
		if err != nil || n < denyBatch {
			return pruned, err
		}
	}
}

// maxLoggedDenials is the most denials that one log entry lists.
const maxLoggedDenials = 50

type denialEntry struct {
	ID       int64     `json:"id,omitempty"`
	HostFP   string    `json:"host_fp,omitempty"`
	ClientID string    `json:"client_id,omitempty"`
	Reason   string    `json:"reason"`
	Source   string    `json:"source"`
	Until    time.Time `json:"until,omitzero"`
}

func newDenialEntry(d store.Denial) *denialEntry {
	return &denialEntry{d.ID, d.HostFP, d.ClientID, d.Reason, d.Source, d.Until}
}
