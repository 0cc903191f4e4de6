package capability

import (
	"cmp"
	"context"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/optional"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// This file has every method that works without its optional interface. Optional and Policies
// return nil with ErrHidden too, so each fallback applies only if there is no error.

// Policy implements [store.PolicyReader]. The fallback finds no policy; see [Policies].
func (r Reader) Policy(kind, subject string) (store.Policy, error) {
	policies, err := Policies(r.Reader)
	if policies == nil {
		return store.Policy{}, cmp.Or(err, store.ErrNotFound)
	}
	return policies.Policy(kind, subject)
}

// Policies implements [store.PolicyReader]. The fallback lists no policies.
func (r Reader) Policies(kind, after string, each func(store.Policy) bool) error {
	policies, err := Policies(r.Reader)
	if policies == nil {
		return err
	}
	return policies.Policies(kind, after, each)
}

// PoliciesOf implements [store.PolicyReader]. The fallback returns no policies.
func (r Reader) PoliciesOf(subject string) ([]store.Policy, error) {
	policies, err := Policies(r.Reader)
	if policies == nil {
		return nil, err
	}
	return policies.PoliciesOf(subject)
}

// PurgingAccount implements [store.AccountReader]. The fallback finds no account.
func (r Reader) PurgingAccount() (string, error) {
	accounts, err := Optional[store.AccountReader](r.Reader)
	if accounts == nil {
		return "", cmp.Or(err, store.ErrNotFound)
	}
	return accounts.PurgingAccount()
}

// PurgingKeys implements [store.AccountReader]. The fallback returns no keys.
func (r Reader) PurgingKeys(account string, after wire.PublicKey, limit int) ([]wire.PublicKey, error) {
	accounts, err := Optional[store.AccountReader](r.Reader)
	if accounts == nil {
		return nil, err
	}
	return accounts.PurgingKeys(account, after, limit)
}

// PublishedRotation implements [store.RotationReader]. The fallback finds no rotation.
func (r Reader) PublishedRotation(old wire.PublicKey) (store.Rotation, error) {
	rotations, err := Optional[store.RotationReader](r.Reader)
	if rotations == nil {
		return store.Rotation{}, cmp.Or(err, store.ErrNotFound)
	}
	return rotations.PublishedRotation(old)
}

// CurrentKey implements [store.LineageReader]. The fallback follows up to 1,000 rotations.
func (r Reader) CurrentKey(key wire.PublicKey) (wire.PublicKey, error) {
	const maxRotations = 1000
	lineages, err := Optional[store.LineageReader](r.Reader)
	if err != nil {
		return key, err
	}
	if lineages != nil {
		return lineages.CurrentKey(key)
	}
	later, err := r.RotatedTo(key, maxRotations)
	if len(later) > 0 {
		key = later[len(later)-1]
	}
	return key, err
}

// FormerShareUsage implements [store.LineageReader]. The fallback counts nothing.
func (r Reader) FormerShareUsage(target, sender wire.PublicKey) (store.Usage, error) {
	lineages, err := Optional[store.LineageReader](r.Reader)
	if lineages == nil {
		return store.Usage{}, err
	}
	return lineages.FormerShareUsage(target, sender)
}

// SenderListTime implements [store.SenderListTimeReader]. The fallback reads the whole list.
func (r Reader) SenderListTime(target wire.PublicKey) (time.Time, error) {
	times, err := Optional[store.SenderListTimeReader](r.Reader)
	if err != nil {
		return time.Time{}, err
	}
	if times != nil {
		return times.SenderListTime(target)
	}
	list, err := r.SenderList(target)
	return list.IAT, err
}

// WasAcked implements [store.RedeliveryReader]. The fallback reports false, so a redelivered
// item counts as a duplicate.
func (r Reader) WasAcked(key store.DedupKey) (bool, error) {
	acks, err := Optional[store.RedeliveryReader](r.Reader)
	if acks == nil {
		return false, err
	}
	return acks.WasAcked(key)
}

// ForgetAcked implements [store.RedeliveryTx]. The fallback does nothing if WasAcked is
// false, and otherwise returns [ErrUnsupported].
func (t Tx) ForgetAcked(key store.DedupKey) error {
	acks, err := Optional[store.RedeliveryTx](t.Tx)
	if err != nil {
		return err
	}
	if acks != nil {
		return acks.ForgetAcked(key)
	}
	if acked, err := t.WasAcked(key); err != nil || !acked {
		return err
	}
	return ErrUnsupported
}

// DropAs implements [store.TraceTx]. The fallback drops the item without recording why.
func (t Tx) DropAs(it store.Item, state string, at time.Time) error {
	traces, err := Optional[store.TraceTx](t.Tx)
	if err != nil {
		return err
	}
	if traces != nil {
		return traces.DropAs(it, state, at)
	}
	return t.Drop(it)
}

// QuarantineDamaged implements [store.DamageTx]. The fallback reports no damage.
func (t Tx) QuarantineDamaged(it store.Item, at time.Time) (damaged bool, err error) {
	damage, err := Optional[store.DamageTx](t.Tx)
	if damage == nil {
		return false, err
	}
	return damage.QuarantineDamaged(it, at)
}

// ForgetItem implements [store.DamageTx]. The fallback keeps the dedup row.
func (t Tx) ForgetItem(it store.Item) error {
	damage, err := Optional[store.DamageTx](t.Tx)
	if damage == nil {
		return err
	}
	return damage.ForgetItem(it)
}

// Place identifies the database of a shared store. The fallback returns "".
func (r Reader) Place() (string, error) {
	database, err := Optional[optional.PlaceReader](r.Reader)
	if database == nil {
		return "", err
	}
	return database.Place()
}

// PrefetchAck implements [store.AckPrefetcher]. The fallback does nothing, even if the
// interface is hidden: the ack then only takes more round trips.
func (r Reader) PrefetchAck(target wire.PublicKey, seq int64) {
	if acks, ok := backendAs[store.AckPrefetcher](r.Reader); ok {
		acks.PrefetchAck(target, seq)
	}
}

// Prefetch is [store.WithPrefetch] for a transaction that has begun. reads must use that
// transaction, and must not write. The fallback does nothing, like that of [Reader.PrefetchAck].
func (r Reader) Prefetch(reads func()) {
	if remote, ok := backendAs[optional.Prefetcher](r.Reader); ok {
		remote.Prefetch(reads)
	}
}

// LaterKeys returns up to limit keys that follow key in recorded or published rotations, nearest
// first. It shows what to prefetch, so the fallback returns none.
func (r Reader) LaterKeys(key wire.PublicKey, limit int) ([]wire.PublicKey, error) {
	if remote, ok := backendAs[optional.Prefetcher](r.Reader); ok {
		return remote.LaterKeys(key, limit)
	}
	return nil, nil
}

// LiveKeys returns keys that have a live enrolment and no successor, each with former keys of its
// host. It may omit any key, which the caller must then look up by itself. The fallback returns none.
func (r Reader) LiveKeys(keys []wire.PublicKey) (map[wire.PublicKey][]wire.PublicKey, error) {
	if sets, ok := backendAs[optional.KeySetReader](r.Reader); ok {
		return sets.LiveKeys(keys)
	}
	return nil, nil
}

// MaybeRevoked returns keys in any order, without those whose host's current key is known not to be
// revoked. The fallback returns them all.
func (r Reader) MaybeRevoked(keys []wire.PublicKey) ([]wire.PublicKey, error) {
	if sets, ok := backendAs[optional.KeySetReader](r.Reader); ok {
		return sets.MaybeRevoked(keys)
	}
	return keys, nil
}

// MarkRoutine implements [store.RoutineTx]. The fallback does nothing, even if the interface
// is hidden: polling loops then only read more often.
func (t Tx) MarkRoutine() {
	if routine, ok := backendAs[store.RoutineTx](t.Tx); ok {
		routine.MarkRoutine()
	}
}

// Wake implements [store.SharedTx]. The fallback does nothing, because there are no other
// replicas. [Store.Update] has already refused a transaction that hides the interface.
func (t Tx) Wake(host wire.PublicKey) {
	if shared, ok := backendAs[store.SharedTx](t.Tx); ok {
		shared.Wake(host)
	}
}

// WakeAll implements [store.SharedTx], with the fallback of [Tx.Wake].
func (t Tx) WakeAll() {
	if shared, ok := backendAs[store.SharedTx](t.Tx); ok {
		shared.WakeAll()
	}
}

// backendAs returns the interface T of a transaction, for a method that returns no error.
func backendAs[T any](v store.Reader) (T, bool) {
	tx, _ := unwrap(v)
	t, ok := tx.(T)
	return t, ok
}

// IsShared reports whether the store is a [store.Shared].
func (s *Store) IsShared() bool { return s.Shared != nil }

// Problem calls the method of [store.Shared]. The fallback returns nil.
func (s *Store) Problem() error {
	if s.Shared == nil {
		return nil
	}
	return s.Shared.Problem()
}

// HostVersion implements [store.HostVersioner]. The fallback is never stable, so that
// callers cache nothing.
func (s *Store) HostVersion() (version uint64, stable bool) {
	if s.Versions == nil {
		return 0, false
	}
	return s.Versions.HostVersion()
}

// RecentHostVersion implements [store.RecentHostVersioner]. The fallback is [Store.HostVersion].
func (s *Store) RecentHostVersion() (version uint64, stable bool) {
	if s.RecentVersions == nil {
		return s.HostVersion()
	}
	return s.RecentVersions.RecentHostVersion()
}

// CountChanges calls [store.ChangeCounter]. known is false if the caller must assume a change,
// because the store does not count changes, is not shared or has a [Store.Problem].
func (s *Store) CountChanges() (changes uint64, known bool) {
	if s.Changes == nil || !s.IsShared() || s.Problem() != nil {
		return 0, false
	}
	return s.Changes.Changes(), true
}

// Damaged reports whether a [store.DamageReporter] has found corruption. The fallback reports false.
func (s *Store) Damaged() bool { return s.Damage != nil && s.Damage.Damage() != nil }

// ScanItems implements [store.ItemScanner]. The fallback finds no damaged items.
func (s *Store) ScanItems(ctx context.Context, damaged func(store.Item) error) error {
	if s.Scanner == nil {
		return nil
	}
	return s.Scanner.ScanItems(ctx, damaged)
}
