package relay

import (
	"bytes"
	"context"
	"encoding/json"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// nearlyFullPercent is the usage at which a queue is nearly full.
const nearlyFullPercent = 80

const (
	// drainedPercent is the usage below which a queue is no longer watched.
	drainedPercent = 70
	// maxWatched bounds the watched queues, and the rows of each list that a scan reads.
	maxWatched = 100
	// scanEvery is how often the store is scanned for queues that no push has reported.
	scanEvery = time.Minute
	// fullAfterRejection is how long a queue counts as full after it rejects an item.
	fullAfterRejection = time.Hour
)

// queueID is anything with a limit: a host's queue, an account, or, with sender set,
// that sender's share of a host's queue.
type queueID struct {
	QuotaSubject
	sender wire.PublicKey
}

type watchedQueue struct {
	notedAt    time.Time
	rejectedAt time.Time
	rejected   store.Usage // the last item that did not fit
}

// fullQueues remembers which queues may be nearly full, so that a check need not read
// them all. A push has already read the usage of its targets and reports it here.
// Entries are hints: a check reads their usage from the store. Pushes, admin actions, checks
// and heartbeats use it, also inside transactions. mu guards every field but r and noted.
type fullQueues struct {
	r *Relay

	mu        sync.Mutex
	watched   map[queueID]*watchedQueue
	scannedAt time.Time
	defaults  QuotaDefaults // at that scan

	// For a shared store:
	noted     atomic.Bool // a push has noted a queue that other replicas may not know
	scanned   scanInput   // at the last scan
	lastHints []byte      // the stored hints that were last read
}

func newFullQueues(r *Relay) *fullQueues { return &fullQueues{r: r} }

// findOrAdd finds or adds id. It evicts the entry that was noted longest ago, so a queue
// that is rejecting mail is always watched. The caller holds f.mu.
func (f *fullQueues) findOrAdd(id queueID, now time.Time) *watchedQueue {
	w := f.watched[id]
	if w == nil {
		if len(f.watched) >= maxWatched {
			delete(f.watched, slices.MinFunc(slices.Collect(maps.Keys(f.watched)), func(a, b queueID) int {
				return f.watched[a].notedAt.Compare(f.watched[b].notedAt)
			}))
		}
		if f.watched == nil {
			f.watched = map[queueID]*watchedQueue{}
		}
		w = &watchedQueue{}
		f.watched[id] = w
	}
	w.notedAt = now
	return w
}

func (f *fullQueues) watchQueue(id queueID, now time.Time) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.findOrAdd(id, now)
	f.noted.Store(true)
}

func (f *fullQueues) recordRejection(id queueID, now time.Time, item store.Usage) {
	f.mu.Lock()
	defer f.mu.Unlock()
	w := f.findOrAdd(id, now)
	w.rejectedAt, w.rejected = now, item
	f.noted.Store(true)
}

// lastRejected returns the size of the last item that id rejected, if that was recent.
func (f *fullQueues) lastRejected(id queueID, now time.Time) store.Usage {
	f.mu.Lock()
	defer f.mu.Unlock()
	if w := f.watched[id]; w != nil && now.Sub(w.rejectedAt).Abs() < fullAfterRejection {
		return w.rejected
	}
	return store.Usage{}
}

// forgetQueue drops a drained queue, unless it was noted so recently that the push may be
// missing from the caller's snapshot.
func (f *fullQueues) forgetQueue(id queueID, now time.Time) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if w := f.watched[id]; w != nil && now.Sub(w.notedAt).Abs() >= scanEvery {
		delete(f.watched, id)
	}
}

// requestScan makes the next check scan the store.
func (f *fullQueues) requestScan() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.scannedAt, f.scanned = time.Time{}, scanInput{}
}

// FullQueues returns up to 100 queues, accounts and sender shares that are full or
// have reached 70% of their limit, the fullest first. Its cost does not depend on the
// number of queues. After a restart, an account or a share that is spread over small
// queues or many senders may be missing until it receives a push.
func (r *Control) FullQueues(v store.Reader) ([]QuotaUsage, error) {
	if err := r.fullQueues.readHints(v); err != nil {
		return nil, err
	}
	f, now, defaults := r.fullQueues, r.now(), r.QuotaDefaults()
	f.mu.Lock()
	ids := slices.Collect(maps.Keys(f.watched))
	scan := now.Sub(f.scannedAt).Abs() >= scanEvery || f.defaults != defaults
	last, input := f.scanned, f.scanned
	f.mu.Unlock()
	if scan && r.Shared() {
		var err error
		if input, err = readScanInput(v, defaults, now); err != nil {
			return nil, err
		}
	}
	mayHaveChanged := input != last || !r.Shared()
	if scan && mayHaveChanged {
		found, err := scanQueues(v, defaults)
		if err != nil {
			return nil, err
		}
		ids = append(ids, found...)
	}
	list := []QuotaUsage{}
	seen := map[queueID]bool{}
	for _, noted := range ids {
		id, err := noted.withCurrentKeys(v)
		if err != nil {
			return nil, err
		}
		if id != noted {
			f.forgetQueue(noted, now)
		}
		if seen[id] {
			continue
		}
		seen[id] = true
		u, listed, err := r.checkWatched(v, id)
		if err != nil {
			return nil, err
		}
		if listed {
			list = append(list, u)
		} else {
			f.forgetQueue(id, now)
		}
	}
	list = withoutRedundantShares(list)
	sortFullestFirst(list)
	list = list[:min(len(list), maxWatched)]
	f.mu.Lock()
	defer f.mu.Unlock()
	// The fullest get the latest times, so they are evicted last.
	for i, u := range slices.Backward(list) {
		f.findOrAdd(queueID{u.Subject(), u.Sender.Key}, now.Add(-time.Duration(i)*time.Millisecond))
	}
	if scan {
		f.scannedAt, f.defaults, f.scanned = now, defaults, input
	}
	return list, nil
}

// checkWatched returns the usage of id if FullQueues should list it. The operator need not act
// on the queue of a host that the issuer has denied, or on an unpaired sender's share.
func (r *Control) checkWatched(v store.Reader, id queueID) (u QuotaUsage, listed bool, err error) {
	if u, err = r.storedUsage(v, id); err != nil || !u.hasReached(drainedPercent) {
		return u, false, err
	}
	if u.Account == "" {
		return u, true, nil
	}
	if u.Kind == QuotaOfAccount {
		u, err = r.applyAllowances(v, u)
		return u, u.hasReached(drainedPercent), err
	}
	host, err := v.Enrolment(id.Host)
	if err != nil {
		return u, false, err
	}
	ignored, err := issuerDenied(v, host, r.now())
	if err == nil && !ignored && u.Kind == QuotaOfSender {
		ignored, err = isUnpaired(v, host, id.sender)
	}
	return u, !ignored, err
}

// withoutRedundantShares drops each sender's share whose whole queue is at least as full.
func withoutRedundantShares(list []QuotaUsage) []QuotaUsage {
	hosts := map[wire.PublicKey]QuotaUsage{}
	for _, u := range list {
		if u.Kind == QuotaOfHost {
			hosts[u.Host.Key] = u
		}
	}
	return slices.DeleteFunc(list, func(u QuotaUsage) bool {
		if u.Kind != QuotaOfSender {
			return false
		}
		host := hosts[u.Host.Key]
		if host.Full {
			return true
		}
		return !u.Full && host.Percent >= u.Percent
	})
}

// withCurrentKeys follows the rotations of the keys in id.
func (id queueID) withCurrentKeys(v store.Reader) (_ queueID, err error) {
	for _, key := range []*wire.PublicKey{&id.Host, &id.sender} {
		if err == nil && !key.IsZero() {
			*key, err = v.CurrentKey(*key)
		}
	}
	return id, err
}

// scanQueues lists the queues that may have become nearly full without a push to this
// process: those with a custom quota, and the largest ones with their accounts and senders.
func scanQueues(v store.Reader, d QuotaDefaults) (ids []queueID, err error) {
	hosts, accounts, err := customQuotas(v)
	if err != nil {
		return nil, err
	}
	for _, s := range slices.Concat(hosts, accounts) {
		ids = append(ids, queueID{QuotaSubject: s})
	}
	largest := map[wire.PublicKey]store.Usage{}
	for _, order := range []store.QueueOrder{store.ByDepth, store.ByBytes} {
		n := 0
		if err := v.Queues(order, nil, func(q store.Queue) bool { largest[q.Target] = q.Usage; n++; return n < maxWatched }); err != nil {
			return nil, err
		}
	}
	for key, used := range largest {
		host := QuotaSubject{Host: key}
		ids = append(ids, queueID{QuotaSubject: host})
		if _, account, err := quotaHost(v, key); err != nil {
			return nil, err
		} else if account != "" {
			ids = append(ids, queueID{QuotaSubject: QuotaSubject{Account: account}})
		}
		if d.Sender.percentUsed(used) < drainedPercent {
			continue
		}
		n := 0
		if err := v.Shares(key, wire.PublicKey{}, func(sender wire.PublicKey, u store.Usage) bool {
			if d.Sender.percentUsed(u) >= drainedPercent {
				ids = append(ids, queueID{host, sender})
			}
			n++
			return n < maxWatched
		}); err != nil {
			return nil, err
		}
	}
	return ids, nil
}

// entryFullQueues is the kind and the key of the entry in which replicas list the
// queues that their pushes found nearly full.
const entryFullQueues = "full-queues"

// queueHint is the stored form of a watched queue.
type queueHint struct {
	QuotaSubject
	Sender     wire.PublicKey `json:"sender,omitzero"`
	NotedAt    time.Time      `json:"noted_at"`
	RejectedAt time.Time      `json:"rejected_at,omitzero"`
	Rejected   store.Usage    `json:"rejected,omitzero"`
}

// listHints lists the watched queues. The caller holds f.mu.
func (f *fullQueues) listHints() (list []queueHint) {
	for id, w := range f.watched {
		list = append(list, queueHint{id.QuotaSubject, id.sender, w.notedAt, w.rejectedAt, w.rejected})
	}
	return list
}

// addHints merges hints, keeping the most recently noted queues. The caller holds f.mu.
func (f *fullQueues) addHints(list []queueHint) {
	list = append(f.listHints(), list...)
	slices.SortFunc(list, func(a, b queueHint) int { return a.NotedAt.Compare(b.NotedAt) })
	for _, h := range list {
		if w := f.findOrAdd(queueID{h.QuotaSubject, h.Sender}, h.NotedAt); h.RejectedAt.After(w.rejectedAt) {
			w.rejectedAt, w.rejected = h.RejectedAt, h.Rejected
		}
	}
}

// readHints adds the other replicas' hints to the watched queues.
func (f *fullQueues) readHints(v store.Reader) error {
	if !f.r.Shared() {
		return nil
	}
	e, err := v.Entry(entryFullQueues, entryFullQueues)
	if err != nil {
		return ignoreNotFound(err)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	var list []queueHint
	// Reading the same hints again would bring back the queues that have drained since.
	if !bytes.Equal(e.Value, f.lastHints) && json.Unmarshal(e.Value, &list) == nil {
		f.lastHints = e.Value
		f.addHints(list)
	}
	return nil
}

// mergeIntoStore stores the watched queues, if a push has noted one since the last call.
func (f *fullQueues) mergeIntoStore(ctx context.Context) error {
	if !f.noted.Swap(false) {
		return nil
	}
	err := f.r.update(ctx, func(tx *txn) error {
		if err := f.readHints(tx); err != nil {
			return err
		}
		now := f.r.now()
		f.mu.Lock()
		list := slices.DeleteFunc(f.listHints(), func(h queueHint) bool { return now.Sub(h.NotedAt) >= fullAfterRejection })
		f.mu.Unlock()
		return store.PutEntry(tx, entryFullQueues, entryFullQueues, list, fullAfterRejection)
	})
	if err != nil {
		f.noted.Store(true)
	}
	return err
}

// scanInput changes when scanQueues may find something new, so that an idle replica need
// not read the largest queues again.
type scanInput struct {
	defaults     QuotaDefaults
	totals       store.Totals
	quotaChanges [2]int64  // IDs in the relay log
	period       time.Time // covers the rare other changes, such as a merge of the bucket's policies
}

func readScanInput(v store.Reader, d QuotaDefaults, now time.Time) (in scanInput, err error) {
	in = scanInput{defaults: d, period: now.Truncate(3 * time.Hour)}
	for i, op := range []string{"set-quota", "unset-quota"} {
		if last, err := v.Log(op, 0, 1); err != nil {
			return in, err
		} else if len(last) > 0 {
			in.quotaChanges[i] = last[0].ID
		}
	}
	in.totals, err = v.Totals()
	return in, err
}
