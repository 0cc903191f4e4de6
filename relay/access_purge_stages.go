package relay

import (
	"cmp"
	"fmt"
	"math"
	"slices"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// purgeStages run in this order. Each call of run handles one batch and reports whether its
// stage is done. Sent mail is removed before received mail, because other hosts can still
// pull it and because that frees space in their queues for notices.
var purgeStages = []struct {
	name string
	run  func(*purger) (done bool, err error)
}{
	{"revoke keys", (*purger).markEnrolled},
	{"revoke forgotten keys", (*purger).markForgotten},
	{"remove sent mail", (*purger).removeSent},
	{"remove received mail", (*purger).removeReceived},
	{"remove dedup rows", (*purger).removeDedup},
	{"remove metadata", (*purger).removeMetadata},
}

// dedupPerItem is how many dedup rows can be scanned in the time it takes to remove one item.
const dedupPerItem = 10

// purger is the state of one call of ContinuePurge.
type purger struct {
	account           string
	limit             int                     // rows in one batch
	keys              map[wire.PublicKey]bool // all marked keys; see readKeys
	rejectionsRemoved bool

	// These are set again for each batch.
	*txn
	purgeCursor
	unfinished bool // see purgePending
}

func (p *purger) markEnrolled() (bool, error) {
	if !p.unfinished {
		return true, nil
	}
	list, err := p.AccountEnrolments(p.account, p.Key, p.limit)
	if err != nil {
		return false, err
	}
	for _, e := range list {
		if err := p.markHost(e.Key); err != nil {
			return false, err
		}
		p.Key = e.Key
	}
	return len(list) < p.limit, nil
}

func (p *purger) markForgotten() (bool, error) {
	if !p.unfinished {
		return true, nil
	}
	if p.SignIns {
		return p.markSignedIn()
	}
	keys, next, err := forgottenKeys(p.txn, p.account, p.Subject, p.limit)
	for _, key := range keys {
		if err == nil {
			err = p.markHost(key)
		}
	}
	p.Subject, p.SignIns = next, next == ""
	return false, err
}

// markSignedIn marks the hosts whose enrolments a restore has lost. It removes the account's
// sign-ins, also from the hosts that have moved to another. It is not a stage of its own, because
// the stages' numbers are stored.
func (p *purger) markSignedIn() (bool, error) {
	ofAccount := func(s state.SignIn) bool { return s.Account == p.account }
	keys, next, err := policyKeys(p.txn, state.PolicySignIns, p.Subject, p.limit, func(list signIns) bool { return slices.ContainsFunc(list, ofAccount) })
	if err != nil {
		return false, err
	}
	for _, key := range keys {
		list, err := readSignIns(p.txn, key)
		if err == nil && ofAccount(list.current()) {
			err = p.markHost(key)
		}
		if err != nil {
			return false, err
		}
		if err := p.setSignIns(key, slices.DeleteFunc(list, ofAccount)); err != nil {
			return false, err
		}
	}
	p.Subject = next
	return next == "", nil
}

// forgottenKeys is policyKeys for the forgotten keys of an account.
func forgottenKeys(v store.Reader, account, after string, limit int) (keys []wire.PublicKey, next string, err error) {
	return policyKeys(v, state.PolicyForgotten, after, limit, func(h forgottenHost) bool { return h.Account == account })
}

// policyKeys reads up to limit policies of a kind after a subject, and returns the keys of those
// that match. next is "" at the end.
func policyKeys[T any](v store.Reader, kind, after string, limit int, match func(T) bool) (keys []wire.PublicKey, next string, err error) {
	err = listPolicies(v, kind, after, func(subject string, value T) bool {
		if key, err := wire.ParsePublicKey(subject); err == nil && match(value) {
			keys = append(keys, key)
		}
		limit--
		if limit == 0 {
			next = subject
		}
		return limit > 0
	})
	return keys, next, err
}

// keysToPurge returns key and, if it is a host's current key, the host's former keys, which
// may predate the account. If the host has since moved to another account, it returns that
// account and no keys.
func keysToPurge(v store.Reader, account string, key wire.PublicKey) (keys []wire.PublicKey, movedTo string, err error) {
	current, err := v.CurrentKey(key)
	if err != nil {
		return nil, "", err
	}
	owner, _, err := accountOfKey(v, current)
	moved := owner != account && owner != ""
	if err != nil || moved {
		return nil, owner, err
	}
	if current == key {
		keys, err = v.RotatedFrom(key, math.MaxInt)
	}
	return append(keys, key), "", err
}

func (p *purger) markHost(key wire.PublicKey) error {
	keys, movedTo, err := keysToPurge(p.txn, p.account, key)
	for _, k := range keys {
		if err == nil {
			err = p.markKey(k)
		}
	}
	if err != nil || movedTo == "" {
		return err
	}
	e, err := p.Enrolment(key)
	if err != nil || e.Account != p.account {
		return ignoreNotFound(err)
	}
	e.Account, e.Org, e.ClientID = movedTo, "", "" // the former key follows its host to the new account
	return p.PutEnrolment(e)
}

func (p *purger) markKey(key wire.PublicKey) error {
	e, err := p.Enrolment(key)
	if ignoreNotFound(err) != nil || e.Purged() {
		return err
	}
	// Notify the observers first, because evidence is filed under the key's current account.
	if err := p.emitEffect(Effect{Kind: Purged, Host: key, Account: p.account}); err != nil {
		return err
	}
	p.Counts.Keys++
	return p.MarkPurging(key, p.account, p.r.now())
}

// eachKey calls work for the marked keys after the cursor until it has handled p.limit
// rows. work returns how many rows it handled, which is 0 once the key is done.
func (p *purger) eachKey(work func(key wire.PublicKey, limit int) (int, error)) (done bool, err error) {
	keys, err := p.PurgingKeys(p.account, p.Key, p.limit)
	if err != nil {
		return false, err
	}
	done = len(keys) < p.limit
	for left := p.limit; len(keys) > 0; {
		n, err := work(keys[0], left)
		left -= n
		if err != nil || left <= 0 {
			return false, err
		}
		if n == 0 {
			p.Key, keys = keys[0], keys[1:]
		}
	}
	return done, nil
}

func (p *purger) removeSent() (bool, error) {
	return p.eachKey(func(sender wire.PublicKey, limit int) (int, error) {
		target, err := p.nextTarget(sender)
		if err != nil || target.IsZero() {
			return 0, err
		}
		if p.Scan.Sender != sender || p.Scan.Target != target {
			p.Scan = shareScan{Sender: sender, Target: target}
		}
		items, err := p.QueueItems(target, p.Scan.Seq, limit)
		if err != nil {
			return 0, err
		}
		if len(items) == 0 { // the scan cannot miss items, which only move to a higher seq
			return 0, fmt.Errorf("the queue counters of %s are inconsistent: restore a backup", target.Fingerprint())
		}
		for _, it := range items {
			p.Scan.Seq = it.Seq
			if it.Sender == sender {
				if err := p.removeItem(it); err != nil {
					return 0, err
				}
			}
		}
		return len(items), nil
	})
}

// nextTarget returns a queue that has items of sender, or the zero key.
func (p *purger) nextTarget(sender wire.PublicKey) (target wire.PublicKey, err error) {
	err = p.SharesOf(sender, wire.PublicKey{}, func(key wire.PublicKey, _ store.Usage) bool {
		target = key
		return false
	})
	return target, err
}

func (p *purger) removeReceived() (bool, error) {
	return p.eachKey(func(target wire.PublicKey, limit int) (int, error) {
		items, err := p.QueueItems(target, 0, limit)
		for _, it := range items {
			if err == nil {
				err = p.removeItem(it)
			}
		}
		return len(items), err
	})
}

// removeItem drops an item and notifies its sender, unless the sender is revoked or its
// queue is full. It reports no effect for the item, since evidence would keep its metadata.
func (p *purger) removeItem(it store.Item) error {
	target, err := p.Enrolment(it.Target)
	if ignoreNotFound(err) != nil {
		return err
	}
	if target.Purged() {
		p.Counts.Received++
	} else {
		p.Counts.Sent++
	}
	now := p.r.now()
	notice, noticeResult, err := p.makeNotice(it, now, now, wire.MakeDiscardNotice)
	if err != nil {
		return err
	}
	switch noticeResult {
	case NoticeQueued:
		p.Counts.Notices++
	case noticeOverQuota:
		p.Counts.SendersFull++
	}
	return p.dropItem(it, store.CopyDiscarded, now, notice, noticeResult)
}

// readKeys loads p.keys. Call it only after all keys are marked.
func (p *purger) readKeys() error {
	if p.keys != nil {
		return nil
	}
	list, err := p.PurgingKeys(p.account, wire.PublicKey{}, math.MaxInt)
	if err != nil {
		return err
	}
	p.keys = make(map[wire.PublicKey]bool, len(list))
	for _, key := range list {
		p.keys[key] = true
	}
	return nil
}

func (p *purger) removeDedup() (bool, error) {
	if err := p.readKeys(); err != nil {
		return false, err
	}
	deleted, next, err := p.PurgeDedup(p.keys, p.purgePosition.Dedup, dedupPerItem*p.limit)
	p.Counts.DedupRows += deleted
	p.purgePosition.Dedup = next
	return next == store.DedupKey{}, err
}

func (p *purger) removeMetadata() (bool, error) {
	if !p.rejectionsRemoved {
		return false, p.readKeys()
	}
	limit := max(p.limit/10, 1) // a key may have thousands of rows
	keys, err := p.PurgingKeys(p.account, wire.PublicKey{}, limit+1)
	if err != nil {
		return false, err
	}
	done := len(keys) <= limit
	keys = keys[:min(len(keys), limit)]
	// A host may have asked for approval before the relay required accounts.
	p.r.pending.removeHosts(keys...)
	if err := p.editPending(func(stored *pendingList) { stored.removeHosts(keys...) }); err != nil {
		return false, err
	}
	for _, key := range keys {
		errSignIns := p.setSignIns(key, nil) // first, because it reads the policy to update the index
		errRecords := p.removeHostRecords(key, func(k state.PolicyKind) bool { return k.Purge == state.Remove })
		errSlots := p.saveSlots(state.Pairing+key.String(), nil)
		if err := cmp.Or(errSignIns, errRecords, errSlots); err != nil {
			return false, err
		}
		if err := p.FinishPurge(key); err != nil {
			return false, err
		}
	}
	return done, nil
}
