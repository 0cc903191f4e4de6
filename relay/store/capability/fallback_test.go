package capability_test

import (
	"context"
	"errors"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/capability"
	"github.com/agentmbx/agentmbx/relay/store/internal/optional"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// optionalMethods has every optional interface of a transaction.
type optionalMethods interface {
	store.AccountQueueReader
	store.AccountTx
	store.AckPrefetcher
	store.CopyScanner
	store.DamageTx
	store.EvidenceHistory
	store.ExpiryReader
	store.LateRotationTx
	store.LineageReader
	store.ListingReader
	store.PolicyTx
	store.RedeliveryTx
	store.RollupTx
	store.RotationReader
	store.RotationTx
	store.RoutineTx
	store.SenderListTimeReader
	store.SharedTx
	store.StateLister
	store.TraceReader
	store.TraceTx
	optional.AccountHostLister
	optional.DeparturePruner
	optional.PlaceReader
	optional.WithheldPruner
}

var (
	_ optionalMethods = capability.Tx{}

	// These only save round trips, so they fall back even if they are hidden.
	_ optional.ExpiryScanner = capability.Reader{}
	_ optional.KeySetReader  = capability.Reader{}
	_ optional.Prefetcher    = capability.Reader{}
)

var (
	oldKey, middleKey, newKey = wire.PublicKey{1}, wire.PublicKey{2}, wire.PublicKey{3}
	listTime                  = time.UnixMilli(1000)
)

// basicTx has no optional interface. It implements the methods that fallbacks call.
type basicTx struct {
	store.Tx
	hasPolicies bool
	dropped     []string
}

func (tx *basicTx) State(name string) ([]byte, error) {
	if tx.hasPolicies && name == store.StateHasPolicies {
		return []byte("true"), nil
	}
	return nil, store.ErrNotFound
}

func (*basicTx) RotatedTo(key wire.PublicKey, _ int) ([]wire.PublicKey, error) {
	if key == oldKey {
		return []wire.PublicKey{middleKey, newKey}, nil
	}
	return nil, nil
}

func (*basicTx) SenderList(wire.PublicKey) (store.SenderList, error) {
	return store.SenderList{IAT: listTime}, nil
}

func (tx *basicTx) Drop(it store.Item) error {
	tx.dropped = append(tx.dropped, it.ID)
	return nil
}

// fullTx has every optional interface, but a call of one of their methods panics.
type fullTx struct {
	store.Tx
	optionalMethods
}

// policyTx has only the policies, without which a Store refuses a transaction outright.
type policyTx struct {
	store.Tx
	store.PolicyReader
}

// ackedTx finds every item acked, but cannot forget one.
type ackedTx struct{ store.Tx }

func (ackedTx) WasAcked(store.DedupKey) (bool, error) { return true, nil }

// fixedBackend passes tx to every transaction.
type fixedBackend struct{ tx store.Tx }

func (b *fixedBackend) View(_ context.Context, fn func(store.Reader) error) error { return fn(b.tx) }
func (b *fixedBackend) Update(_ context.Context, fn func(store.Tx) error) error   { return fn(b.tx) }

// lastTx runs an Update of one store with each of list, and returns the last transaction.
func lastTx(t *testing.T, list ...store.Tx) (last capability.Tx) {
	t.Helper()
	backend := &fixedBackend{}
	st := capability.Open(backend)
	for _, backend.tx = range list {
		if err := st.Update(t.Context(), func(tx store.Tx) error { last = capability.TxOf(tx); return nil }); err != nil {
			t.Fatal(err)
		}
	}
	return last
}

// callAll calls each optional method with zero arguments, and returns the errors by name. It
// skips the named methods, and omits those that return no error.
func callAll(tx capability.Tx, skip ...string) map[string]error {
	errs := map[string]error{}
	methods := reflect.TypeFor[optionalMethods]()
	for i := range methods.NumMethod() {
		m := methods.Method(i)
		if slices.Contains(skip, m.Name) {
			continue
		}
		args := make([]reflect.Value, m.Type.NumIn())
		for n := range args {
			args[n] = reflect.Zero(m.Type.In(n))
		}
		if results := reflect.ValueOf(tx).MethodByName(m.Name).Call(args); len(results) > 0 {
			errs[m.Name], _ = results[len(results)-1].Interface().(error)
		}
	}
	return errs
}

func TestMethodsOfABasicStore(t *testing.T) {
	fallbacks := map[string]error{
		"Policy": store.ErrNotFound, "PurgingAccount": store.ErrNotFound, "PublishedRotation": store.ErrNotFound,
		"Policies": nil, "PoliciesOf": nil, "PurgingKeys": nil, "CurrentKey": nil, "FormerShareUsage": nil, "SenderListTime": nil,
		"WasAcked": nil, "ForgetAcked": nil, "DropAs": nil, "QuarantineDamaged": nil, "ForgetItem": nil, "Place": nil,
	}
	for name, err := range callAll(lastTx(t, &basicTx{})) {
		want, hasFallback := fallbacks[name]
		if !hasFallback {
			want = capability.ErrUnsupported
		}
		if !errors.Is(err, want) {
			t.Errorf("%s: got %v; want %v", name, err, want)
		}
	}
}

func TestFallbackResults(t *testing.T) {
	basic := &basicTx{}
	tx := lastTx(t, basic)
	check := func(name string, got, want any, err error) {
		t.Helper()
		if err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%s: got %v, %v; want %v", name, got, err, want)
		}
	}
	key, err := tx.CurrentKey(oldKey)
	check("current key after rotations", key, newKey, err)
	key, err = tx.CurrentKey(newKey)
	check("current key without a rotation", key, newKey, err)
	usage, err := tx.FormerShareUsage(oldKey, newKey)
	check("former share", usage, store.Usage{}, err)
	at, err := tx.SenderListTime(oldKey)
	check("sender list time", at, listTime, err)
	acked, err := tx.WasAcked(store.DedupKey{})
	check("acked", acked, false, err)
	damaged, err := tx.QuarantineDamaged(store.Item{}, listTime)
	check("damaged", damaged, false, err)
	keys, err := tx.PurgingKeys("acme", wire.PublicKey{}, 1)
	check("purging keys", len(keys), 0, err)
	policies, err := tx.PoliciesOf("")
	check("policies", len(policies), 0, err)
	place, err := tx.Place()
	check("place", place, "", err)
	err = tx.DropAs(store.Item{ID: "a"}, store.CopyExpired, listTime)
	check("dropped", basic.dropped, []string{"a"}, err)
}

func TestHiddenInterfaceHasNoFallback(t *testing.T) {
	tx := lastTx(t, fullTx{}, policyTx{})
	for name, err := range callAll(tx, "Policy", "Policies", "PoliciesOf") {
		if !errors.Is(err, capability.ErrHidden) {
			t.Errorf("%s: got %v; want ErrHidden", name, err)
		}
	}
}

func TestStoredPoliciesHaveNoFallback(t *testing.T) {
	errs := callAll(lastTx(t, &basicTx{hasPolicies: true}))
	for _, name := range []string{"Policy", "Policies", "PoliciesOf"} {
		if !errors.Is(errs[name], capability.ErrHidden) {
			t.Errorf("%s: got %v; want ErrHidden", name, errs[name])
		}
	}
}

func TestAckedItemIsNotForgottenSilently(t *testing.T) {
	if err := lastTx(t, ackedTx{}).ForgetAcked(store.DedupKey{}); !errors.Is(err, capability.ErrUnsupported) {
		t.Errorf("got %v; want ErrUnsupported", err)
	}
}

func TestSupports(t *testing.T) {
	for _, c := range []struct {
		name string
		tx   capability.Tx
		want error
	}{
		{"supported", lastTx(t, fullTx{}), nil},
		{"unsupported", lastTx(t, &basicTx{}), capability.ErrUnsupported},
		{"unsupported inside a Tx", capability.TxOf(lastTx(t, &basicTx{})), capability.ErrUnsupported},
		{"hidden", lastTx(t, fullTx{}, policyTx{}), capability.ErrHidden},
	} {
		for f := capability.Replicas; f <= capability.WithheldPruning; f++ {
			if err := c.tx.Require(f); !errors.Is(err, c.want) {
				t.Errorf("%s: feature %d: got %v; want %v", c.name, f, err, c.want)
			}
			if got, _ := c.tx.Supports(f); got != (c.want == nil) {
				t.Errorf("%s: feature %d: got %v; want %v", c.name, f, got, !got)
			}
		}
	}
}

func TestBackendIsReachableThroughATx(t *testing.T) {
	basic := &basicTx{}
	if got := capability.BackendTx(lastTx(t, basic)); got != store.Tx(basic) {
		t.Errorf("got %T; want the backend's transaction", got)
	}
}

// This test is quick, but needs the optimisation that make test turns off.
//
//test:slow
func TestMethodsDoNotAllocate(t *testing.T) {
	for _, backend := range []store.Tx{ackedTx{}, &basicTx{}} {
		inner := lastTx(t, backend).Tx
		allocations := testing.AllocsPerRun(100, func() {
			tx := capability.TxOf(inner)
			tx.Wake(oldKey)
			if _, err := tx.WasAcked(store.DedupKey{}); err != nil {
				t.Error(err)
			}
		})
		if allocations != 0 {
			t.Errorf("%T: got %v allocations; want 0", backend, allocations)
		}
	}
}

// versionedBackend is a store.HostVersioner, but not a store.RecentHostVersioner.
type versionedBackend struct{ *fixedBackend }

func (versionedBackend) HostVersion() (uint64, bool) { return 7, true }

func TestFallbacksOfTheStore(t *testing.T) {
	st := capability.Open(&fixedBackend{})
	_, stable := st.HostVersion()
	_, recentlyStable := st.RecentHostVersion()
	_, counted := st.CountChanges()
	for name, got := range map[string]bool{
		"shared": st.IsShared(), "damaged": st.Damaged(), "stable": stable, "recently stable": recentlyStable, "changes counted": counted,
	} {
		if got {
			t.Errorf("%s: got true; want false", name)
		}
	}
	if err := errors.Join(st.Problem(), st.ScanItems(t.Context(), nil)); err != nil {
		t.Errorf("got %v; want no error", err)
	}
	if version, stable := capability.Open(versionedBackend{}).RecentHostVersion(); version != 7 || !stable {
		t.Errorf("recent version: got %d, %v; want 7, true", version, stable)
	}
}
