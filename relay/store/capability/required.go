package capability

import (
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/optional"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// The methods in this file have no fallback. They return ErrUnsupported if the store lacks
// their interface.

// NextAccount implements [store.AccountReader].
func (r Reader) NextAccount(after string) (string, error) {
	accounts, err := Require[store.AccountReader](r.Reader)
	if err != nil {
		return "", err
	}
	return accounts.NextAccount(after)
}

// AccountQueues implements [store.AccountQueueReader].
func (r Reader) AccountQueues(account string, relayKey wire.PublicKey) ([]store.AccountQueue, error) {
	queues, err := Require[store.AccountQueueReader](r.Reader)
	if err != nil {
		return nil, err
	}
	return queues.AccountQueues(account, relayKey)
}

// AccountEnrolments implements [store.AccountReader].
func (r Reader) AccountEnrolments(account string, after wire.PublicKey, limit int) ([]store.Enrolment, error) {
	accounts, err := Require[store.AccountReader](r.Reader)
	if err != nil {
		return nil, err
	}
	return accounts.AccountEnrolments(account, after, limit)
}

// AccountHosts lists the live enrolments of an account by name.
func (r Reader) AccountHosts(account string) ([]store.Enrolment, error) {
	lister, err := Require[optional.AccountHostLister](r.Reader)
	if err != nil {
		return nil, err
	}
	return lister.AccountHosts(account)
}

// ScanExpiry takes one step of a scan for waiting messages.
func (r Reader) ScanExpiry(q store.ExpiryQuery) (store.ExpiryStep, error) {
	scanner, err := Require[optional.ExpiryScanner](r.Reader)
	if err != nil {
		return store.ExpiryStep{}, err
	}
	return scanner.ScanExpiry(q)
}

// CountShortLived counts the items that were accepted at or after from, and expire less than
// retention after their acceptance. It examines about limit queued items and as many held ones,
// and sets more if there may be others.
func (r Reader) CountShortLived(from time.Time, retention time.Duration, limit int) (n int64, more bool, err error) {
	scanner, err := Require[optional.ExpiryScanner](r.Reader)
	if err != nil {
		return 0, false, err
	}
	return scanner.CountShortLived(from, retention, limit)
}

// QueueItems implements [store.AccountReader].
func (r Reader) QueueItems(target wire.PublicKey, after int64, limit int) ([]store.Item, error) {
	accounts, err := Require[store.AccountReader](r.Reader)
	if err != nil {
		return nil, err
	}
	return accounts.QueueItems(target, after, limit)
}

// RemoveEnrolment implements [store.AccountTx].
func (t Tx) RemoveEnrolment(key wire.PublicKey) error {
	accounts, err := Require[store.AccountTx](t.Tx)
	if err != nil {
		return err
	}
	return accounts.RemoveEnrolment(key)
}

// MarkPurging implements [store.AccountTx].
func (t Tx) MarkPurging(key wire.PublicKey, account string, at time.Time) error {
	accounts, err := Require[store.AccountTx](t.Tx)
	if err != nil {
		return err
	}
	return accounts.MarkPurging(key, account, at)
}

// FinishPurge implements [store.AccountTx].
func (t Tx) FinishPurge(key wire.PublicKey) error {
	accounts, err := Require[store.AccountTx](t.Tx)
	if err != nil {
		return err
	}
	return accounts.FinishPurge(key)
}

// SetPolicy implements [store.PolicyTx].
func (t Tx) SetPolicy(p store.Policy) error {
	policies, err := Require[store.PolicyTx](t.Tx)
	if err != nil {
		return err
	}
	return policies.SetPolicy(p)
}

// RecordedRotation implements [store.RotationReader].
func (r Reader) RecordedRotation(old wire.PublicKey) (store.Rotation, error) {
	rotations, err := Require[store.RotationReader](r.Reader)
	if err != nil {
		return store.Rotation{}, err
	}
	return rotations.RecordedRotation(old)
}

// PublishRotations implements [store.RotationTx].
func (t Tx) PublishRotations(host wire.PublicKey, links []store.Rotation) error {
	rotations, err := Require[store.RotationTx](t.Tx)
	if err != nil {
		return err
	}
	return rotations.PublishRotations(host, links)
}

// RotateInto implements [store.LateRotationTx].
func (t Tx) RotateInto(current wire.PublicKey, rotation store.Rotation) (moved int64, err error) {
	rotations, err := Require[store.LateRotationTx](t.Tx)
	if err != nil {
		return 0, err
	}
	return rotations.RotateInto(current, rotation)
}

// ListedBy implements [store.ListingReader].
func (r Reader) ListedBy(sender wire.PublicKey) ([]wire.PublicKey, error) {
	lists, err := Require[store.ListingReader](r.Reader)
	if err != nil {
		return nil, err
	}
	return lists.ListedBy(sender)
}

// StateNames implements [store.StateLister].
func (r Reader) StateNames(prefix, after string, limit int) ([]string, error) {
	state, err := Require[store.StateLister](r.Reader)
	if err != nil {
		return nil, err
	}
	return state.StateNames(prefix, after, limit)
}

// Copies implements [store.TraceReader].
func (r Reader) Copies(itemID string, limit int) ([]store.Copy, error) {
	traces, err := Require[store.TraceReader](r.Reader)
	if err != nil {
		return nil, err
	}
	return traces.Copies(itemID, limit)
}

// CopiesWithPrefix implements [store.TraceReader].
func (r Reader) CopiesWithPrefix(prefix string, limit int) ([]store.Copy, error) {
	traces, err := Require[store.TraceReader](r.Reader)
	if err != nil {
		return nil, err
	}
	return traces.CopiesWithPrefix(prefix, limit)
}

// QueuedBefore implements [store.TraceReader].
func (r Reader) QueuedBefore(target wire.PublicKey, seq int64, limit int) (int, error) {
	traces, err := Require[store.TraceReader](r.Reader)
	if err != nil {
		return 0, err
	}
	return traces.QueuedBefore(target, seq, limit)
}

// CopiesBefore implements [store.CopyScanner].
func (r Reader) CopiesBefore(before store.CopyCursor, since time.Time, each func(store.Copy, store.CopyCursor) bool) error {
	scanner, err := Require[store.CopyScanner](r.Reader)
	if err != nil {
		return err
	}
	return scanner.CopiesBefore(before, since, each)
}

// PurgeDedup implements [store.TraceTx].
func (t Tx) PurgeDedup(hosts map[wire.PublicKey]bool, after store.DedupKey, limit int) (deleted int64, next store.DedupKey, err error) {
	traces, err := Require[store.TraceTx](t.Tx)
	if err != nil {
		return 0, next, err
	}
	return traces.PurgeDedup(hosts, after, limit)
}

// Rollups implements [store.RollupReader].
func (r Reader) Rollups(step time.Duration, from, to time.Time) ([]store.Rollup, error) {
	rollups, err := Require[store.RollupReader](r.Reader)
	if err != nil {
		return nil, err
	}
	return rollups.Rollups(step, from, to)
}

// AddRollup implements [store.RollupTx].
func (t Tx) AddRollup(rollup store.Rollup) error {
	rollups, err := Require[store.RollupTx](t.Tx)
	if err != nil {
		return err
	}
	return rollups.AddRollup(rollup)
}

// RecordsEvidence implements [store.EvidenceHistory].
func (r Reader) RecordsEvidence() (bool, error) {
	history, err := Require[store.EvidenceHistory](r.Reader)
	if err != nil {
		return false, err
	}
	return history.RecordsEvidence()
}

// DeliveredEvidence implements [store.EvidenceHistory].
func (r Reader) DeliveredEvidence(before int64, limit int) ([]store.Evidence, error) {
	history, err := Require[store.EvidenceHistory](r.Reader)
	if err != nil {
		return nil, err
	}
	return history.DeliveredEvidence(before, limit)
}

// Now implements [store.SharedReader].
func (r Reader) Now() (time.Time, error) {
	shared, err := Require[store.SharedReader](r.Reader)
	if err != nil {
		return time.Time{}, err
	}
	return shared.Now()
}

// Lease implements [store.SharedReader].
func (r Reader) Lease() (store.Lease, error) {
	shared, err := Require[store.SharedReader](r.Reader)
	if err != nil {
		return store.Lease{}, err
	}
	return shared.Lease()
}

// Entry implements [store.SharedReader].
func (r Reader) Entry(kind, key string) (store.Entry, error) {
	shared, err := Require[store.SharedReader](r.Reader)
	if err != nil {
		return store.Entry{}, err
	}
	return shared.Entry(kind, key)
}

// Entries implements [store.SharedReader].
func (r Reader) Entries(kind, after string, limit int) ([]store.Entry, error) {
	shared, err := Require[store.SharedReader](r.Reader)
	if err != nil {
		return nil, err
	}
	return shared.Entries(kind, after, limit)
}

// CountEntries implements [store.SharedReader].
func (r Reader) CountEntries(kind string, limit int) (int, error) {
	shared, err := Require[store.SharedReader](r.Reader)
	if err != nil {
		return 0, err
	}
	return shared.CountEntries(kind, limit)
}

// ExpiryRange implements [store.ExpiryReader].
func (r Reader) ExpiryRange(kind string) (first, last time.Time, err error) {
	expiries, err := Require[store.ExpiryReader](r.Reader)
	if err != nil {
		return first, last, err
	}
	return expiries.ExpiryRange(kind)
}

// SetLease implements [store.SharedTx].
func (t Tx) SetLease(lease store.Lease) error {
	shared, err := Require[store.SharedTx](t.Tx)
	if err != nil {
		return err
	}
	return shared.SetLease(lease)
}

// PutEntry implements [store.SharedTx].
func (t Tx) PutEntry(entry store.Entry) error {
	shared, err := Require[store.SharedTx](t.Tx)
	if err != nil {
		return err
	}
	return shared.PutEntry(entry)
}

// RemoveEntry implements [store.SharedTx].
func (t Tx) RemoveEntry(kind, key string) error {
	shared, err := Require[store.SharedTx](t.Tx)
	if err != nil {
		return err
	}
	return shared.RemoveEntry(kind, key)
}

// PruneEntries implements [store.SharedTx].
func (t Tx) PruneEntries(kind string, before time.Time, limit int) (pruned int64, err error) {
	shared, err := Require[store.SharedTx](t.Tx)
	if err != nil {
		return 0, err
	}
	return shared.PruneEntries(kind, before, limit)
}

// PruneDeparted deletes what the store has kept of a host with a [store.PolicyLeft] and an empty queue.
func (t Tx) PruneDeparted(key wire.PublicKey) error {
	pruner, err := Require[optional.DeparturePruner](t.Tx)
	if err != nil {
		return err
	}
	return pruner.PruneDeparted(key)
}

// PruneWithheld removes the [store.PolicyWithheld] rows that last changed before the given time.
func (t Tx) PruneWithheld(before time.Time) error {
	pruner, err := Require[optional.WithheldPruner](t.Tx)
	if err != nil {
		return err
	}
	return pruner.PruneWithheld(before)
}
