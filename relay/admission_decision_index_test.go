package relay_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/store/storetest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// rowCounter counts the policies and index entries that are read.
type rowCounter struct {
	store.Reader
	rows *int
}

func (c rowCounter) Policy(kind, subject string) (store.Policy, error) {
	*c.rows++
	return c.Reader.Policy(kind, subject)
}

func (c rowCounter) Policies(kind, after string, each func(store.Policy) bool) error {
	return c.Reader.Policies(kind, after, func(p store.Policy) bool { *c.rows++; return each(p) })
}

func (c rowCounter) StateNames(prefix, after string, limit int) ([]string, error) {
	names, err := c.Reader.StateNames(prefix, after, limit)
	*c.rows += len(names)
	return names, err
}

// rowCountingStore gives each View a rowCounter.
type rowCountingStore struct {
	store.Store
	rows *int
}

func (s rowCountingStore) View(ctx context.Context, fn func(store.Reader) error) error {
	return s.Store.View(ctx, func(v store.Reader) error { return fn(rowCounter{v, s.rows}) })
}

// findDecisions returns the keys that a term finds, and the number of rows read.
func (r *rig) findDecisions(term string) (keys []wire.PublicKey, rows int) {
	r.View(func(v store.Reader) error {
		return r.Relay.FindDecisions(rowCounter{v, &rows}, []string{term}, wire.PublicKey{},
			func(j relay.JoinRequest) bool { keys = append(keys, j.Key); return true })
	})
	return keys, rows
}

func (r *rig) backfill() {
	for testkit.Must(r.Relay.BackfillApprovals(r.t.Context())) {
	}
}

// addAsRelease stores n decisions as version 0.7.0 does, without indexing them.
func (r *rig) addAsRelease(prefix string, n int, decision string, enrolled bool) {
	var st store.Store = r.Store
	if r.shared != nil {
		st = r.shared
	}
	testkit.Succeeds(r.t, "add hosts", st.Update(r.t.Context(), func(tx store.Tx) (err error) {
		for i := range n {
			name := fmt.Sprint(prefix, i)
			key := storetest.Key(name)
			value := fmt.Appendf(nil, `{"state":%q,"name":%q}`, decision, name)
			err = errors.Join(err, tx.SetPolicy(store.Policy{Kind: state.PolicyAdmission, Subject: key.String(), Value: value, ChangedAt: t0}))
			if enrolled {
				err = errors.Join(err, tx.PutEnrolment(store.Enrolment{Key: key, Name: name, EnrolledAt: t0}))
			}
		}
		op := map[string]string{relay.StateApproved: "approve", relay.StateRejected: "reject"}[decision]
		return errors.Join(err, tx.AppendLog(t0, op, []byte("{}")))
	}))
}

// wantDecisions compares FindDecisions with a scan. If indexed is set, it must read only the
// entry and the policy of each result.
func (r *rig) wantDecisions(step string, indexed bool) {
	r.t.Helper()
	want := map[string][]wire.PublicKey{relay.StateApproved: nil, relay.StateRejected: nil, storetest.Key("unknown").Fingerprint(): nil}
	r.View(func(v store.Reader) error {
		return relay.ScanDecisions(v, wire.PublicKey{}, nil, func(j relay.JoinRequest) bool {
			if want[j.State] = append(want[j.State], j.Key); len(want[j.State]) < 3 {
				want[j.Fingerprint] = []wire.PublicKey{j.Key}
			}
			return true
		})
	})
	for term, keys := range want {
		if got, rows := r.findDecisions(term); !slices.Equal(got, keys) || indexed && rows != 2*len(keys) {
			r.t.Errorf("%s: %s found %d keys in %d rows; want %d keys", step, term, len(got), rows, len(keys))
		}
	}
}

//test:slow
func TestDecisionSearchReadsOnlyItsResults(t *testing.T) {
	t.Parallel()
	run := func(t *testing.T, a, b *rig) {
		for _, n := range []int{2, relay.MaxItems + 1} {
			a.addAsRelease("enrolled", n, relay.StateApproved, true)
			a.addAsRelease("approved", n, relay.StateApproved, false)
			b.wantDecisions("after approvals by 0.7.0", false)
			testkit.Must(a.Relay.BackfillApprovals(t.Context()))
			b.approve(wiretest.NewHost("meanwhile"))
			b.wantDecisions("during the rebuild", false)
			b.backfill()
			a.wantDecisions("rebuilt", true)
		}
		a.addAsRelease("approved", 2, relay.StateRejected, false)
		b.wantDecisions("after rejections by 0.7.0", false)
		a.backfill()
		h, next, early := wiretest.NewHost("laptop"), wiretest.NewHost("laptop"), wiretest.NewHost("early")
		for i, step := range []func(){
			func() { a.reject(h) },
			func() { a.approve(h); a.approve(next); a.approve(early) },
			func() { testkit.Succeeds(t, "enrol", a.join(h, "", "")) },
			func() { testkit.Must(a.rotate(h, next)); a.rotated(early) },
			func() { a.forget(next) },
		} {
			step()
			b.wantDecisions(fmt.Sprint("step ", i), true)
		}
	}
	t.Run("SQLite", func(t *testing.T) { r := newRig(t, withApproval); run(t, r, r) })
	t.Run("PostgreSQL", func(t *testing.T) { a, b := twoReplicas(t, withApproval); run(t, a, b) })
}

func TestDecisionIndexAfterARestore(t *testing.T) {
	t.Parallel()
	for _, source := range []string{withOldStore, withRecord} {
		r := newRig(t, withApproval)
		h := wiretest.NewHost("rejected")
		r.approve(h)
		backup := r.snapshot()
		r.reject(h)
		r.admitted("lost")
		r.restore(backup, source)
		r.wantDecisions(source, true)
	}
}

func TestStartDoesNotReadEveryHost(t *testing.T) {
	t.Parallel()
	var rows [2]int
	for i := range rows {
		r := newRig(t)
		r.restartWith(relay.AuthorityApproval)
		r.addAsRelease("host", (i+1)*(relay.MaxItems+1), relay.StateApproved, true)
		r.Wrap = func(s store.Store) store.Store { return rowCountingStore{s, &rows[i]} }
		r.restartWith(relay.AuthorityApproval)
	}
	testkit.Equal(t, "rows read with twice the hosts", rows[1], rows[0])
}

func TestHostsChangeDuringTheBackfill(t *testing.T) {
	t.Parallel()
	hook := &hookStore{}
	r := newRig(t, func(s *setup) { s.Wrap = hook.wrap })
	r.addAsRelease("a", 2*relay.MaxItems, relay.StateApproved, true)
	rotating, revoked, forgotten, approved := r.Enrol("rotating"), r.Enrol("revoked"), r.Enrol("forgotten"), r.Enrol("reviewed")
	r.restartWith(relay.AuthorityApproval)
	testkit.Equal(t, "unreviewed at the start", r.unreviewed(), "")
	r.caller(rotating)
	testkit.Succeeds(t, "enrol again", r.join(rotating, "", ""))
	r.wantRefusedJoin(wiretest.NewHost("stranger"), "", wire.ReasonPending)

	for testkit.Must(r.Relay.BackfillApprovals(t.Context())) {
		hook.beforeUpdate = func() { // between the scan and the write of the last batch
			hook.beforeUpdate = nil
			rotating = r.rotated(rotating)
			r.revoke(revoked)
			r.forget(forgotten)
			r.approve(approved)
		}
	}
	testkit.Equal(t, "unreviewed", r.unreviewed(), rotating.Pub().String())
	r.caller(approved)
	r.wantRefusedJoin(forgotten, "", wire.ReasonPending)
	if _, err := r.authenticate(revoked); err == nil {
		t.Error("the revoked host is served")
	}
}
