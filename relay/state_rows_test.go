package relay_test

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/server/relaytest"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// allKinds includes a row of a newer release, whose name starts like a declared one.
var allKinds = append(slices.Clone(state.Kinds), state.Kind{Name: "clock-of-a-newer-release"})

func sampleRow(k state.Kind) string {
	if k.IsPrefix() {
		return k.Name + "00"
	}
	return k.Name
}

func (r *rig) setState(name, value string) {
	testkit.NoError(r.t, r.Store.Update(r.t.Context(), func(tx store.Tx) error { return tx.SetState(name, []byte(value)) }))
}

// setSamples stores one row of each kind, or deletes it if value is nil.
func (r *rig) setSamples(kinds []state.Kind, value []byte) {
	testkit.NoError(r.t, r.Store.Update(r.t.Context(), func(tx store.Tx) (err error) {
		for _, k := range kinds {
			err = errors.Join(err, tx.SetState(sampleRow(k), value))
		}
		return err
	}))
}

// rowsOf returns the names and values of a kind's rows.
func (r *rig) rowsOf(k state.Kind) (text string) {
	r.View(func(v store.Reader) error {
		names := []string{k.Name}
		if k.IsPrefix() {
			names = testkit.Must(v.StateNames(k.Name, k.Name, 100))
		}
		for _, name := range names {
			text += fmt.Sprintf("%s %s\n", name, testkit.Must(store.State(v, name)))
		}
		return nil
	})
	return text
}

func wantSamples(t *testing.T, path string, kinds []state.Kind, want func(state.Kind) string) {
	t.Helper()
	f := testkit.Must(sqlite.OpenFile(path, ""))
	defer f.Close()
	testkit.NoError(t, f.View(func(v store.Reader) error {
		for _, k := range kinds {
			testkit.Equal(t, k.Name, string(testkit.Must(store.State(v, sampleRow(k)))), want(k))
		}
		return nil
	}))
}

func TestRestoreFollowsTheStateRules(t *testing.T) {
	t.Parallel()
	const older, newer = `"2020-01-01T00:00:00Z"`, `"2021-01-01T00:00:00Z"` // times, because a restore reads LastServed
	// The tests of package sqlite merge real values of the other kinds.
	kinds := slices.DeleteFunc(slices.Clone(allKinds), func(k state.Kind) bool { return k.Restore == state.Union })
	type results = map[state.RestoreRule]string
	for _, c := range []struct {
		name, source string
		replaced     []byte
		want         results
	}{
		{"changed", withOldStore, []byte(newer), results{state.Newest: newer, state.NewestIfIntact: newer, state.Replaced: newer, state.NeverBackup: newer}},
		{"deleted", withOldStore, nil, results{state.Newest: older, state.NewestIfIntact: older}},
		{"damaged", withDamagedStore, []byte(newer), results{state.Newest: newer, state.NewestIfIntact: older, state.Replaced: newer, state.NeverBackup: newer}},
		{"lost", withNothing, nil, results{state.Newest: older, state.NewestIfIntact: older, state.Replaced: older}},
	} {
		t.Run(c.name, func(t *testing.T) {
			r := newRig(t)
			r.restartWith(relay.AuthorityHostKey) // without a stored authority, the backup's issuer is kept
			live := slices.DeleteFunc(slices.Clone(kinds), func(k state.Kind) bool { return k.Restore == state.Extract })
			r.setSamples(live, []byte(older))
			backup := filepath.Join(t.TempDir(), sqlite.FileName)
			testkit.NoError(t, r.Store.Copy(t.Context(), backup, sqlite.CopyOptions{Config: []byte("port: 1")}))
			r.setSamples(live, c.replaced)

			o, current := sqlite.RestoreOptions{Epoch: "restored", At: r.Clock.Now()}, ""
			switch c.source {
			case withOldStore:
				current = r.snapshot()
			case withDamagedStore:
				o.Salvage = testkit.Must(sqlite.OpenSalvage(t.Context(), r.snapshot(), o.At, func(store.Signed) error { return nil }))
				defer o.Salvage.Close()
			}
			testkit.Must(sqlite.TakeConfig(backup, testkit.Must(store.View(t.Context(), r.Store, store.Reader.Info)).Schema))
			testkit.Must(sqlite.PrepareRestore(t.Context(), backup, current, o))
			wantSamples(t, backup, kinds, func(k state.Kind) string { return c.want[k.Restore] })
		})
	}
}

func TestRedactionFollowsTheStateRules(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.setSamples(allKinds, []byte("1"))
	path := filepath.Join(t.TempDir(), sqlite.FileName)
	testkit.NoError(t, r.Store.Copy(t.Context(), path, sqlite.CopyOptions{Redact: true, Config: []byte("port: 1")}))
	wantSamples(t, path, allKinds, func(k state.Kind) string {
		if k.Redact == state.Remove {
			return ""
		}
		return "1"
	})
}

func TestPurgeFollowsTheStateRules(t *testing.T) {
	t.Parallel()
	r := newRig(t, withAccounts)
	d := r.accountToPurge()
	live, forgotten := d.keys[2], d.keys[3]
	key := live.Pub().String()
	r.setState(state.PendingHosts, fmt.Sprintf(`[{"key":%q,"name":"secret-1"}]`, key))
	r.setState(state.SignInHosts+"cloud", fmt.Sprintf("[%q]", key))
	testkit.NoError(t, r.Store.Update(t.Context(), func(tx store.Tx) error {
		return tx.SetPolicy(store.Policy{Kind: state.PolicySignIns, Subject: key, Value: []byte(`[{"jkt":"cloud"}]`), ChangedAt: t0})
	}))
	r.restart()
	live.Name = "secret-3"
	testkit.Succeeds(t, "rename", r.TryEnrol(live, "", "acme"))
	r.reject(forgotten)
	for _, name := range []string{state.LegacyHost + key, state.Pairing + key, state.Presence + key, state.PurgeCursor + "acme", state.FormerNames + forgotten.Pub().String()} {
		r.setState(name, strconv.Quote(key))
	}
	// A purge is an access change, so it rewrites that row.
	kinds := slices.DeleteFunc(slices.Clone(allKinds), func(k state.Kind) bool { return k.Name == state.AccessChange })
	kept := slices.DeleteFunc(slices.Clone(kinds), func(k state.Kind) bool { return k.Purge == state.Remove })
	r.setSamples(kept, []byte(strconv.Quote(key)))
	namesAHost := func(k state.Kind) bool {
		rows := r.rowsOf(k)
		return slices.ContainsFunc(d.keys, func(h *wiretest.Host) bool { return strings.Contains(rows, h.Pub().String()) })
	}
	for _, k := range kinds {
		testkit.Equal(t, k.Name+" names a host before the purge", namesAHost(k), true)
	}
	r.purge("acme")
	for _, k := range kinds {
		testkit.Equal(t, k.Name+" names a purged host", namesAHost(k), k.Purge == state.Keep)
	}
}

func TestHarmlessMalformedRowsStopNoMail(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.setSamples(slices.DeleteFunc(slices.Clone(allKinds), func(k state.Kind) bool {
		return k.Malformed == state.Strict || k.Malformed == state.Fails
	}), []byte("[[1]]"))
	r.restart()
	ann, bob := r.Enrol("ann"), r.Enrol("bob")
	r.pushed(ann, relaytest.Mail(ann, bob), "accepted")
	testkit.Equal(t, "pulled", len(r.pull(bob, relay.PullQuery{}).Items), 1)
}

func TestMalformedRowsDoNotOpenAnUpgradedRelay(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		row, want string
		values    []string
	}{
		{state.IssuerKeys, "jwks (issuer unknown, because the state row jwks is malformed)", []string{`null`, `{}`, `[]`, `{"issuer":1}`}},
		{state.PendingHosts, relay.AuthorityApproval, []string{`{}`, `""`, `[1]`}},
	} {
		r := newRig(t)
		for _, value := range c.values {
			r.setState(c.row, value)
			testkit.Equal(t, "authority with "+value, r.storedAuthority().String(), c.want)
		}
		r.restartWith(relay.AuthorityHostKey)
		r.Enrol("visitor")
	}
}

// A backup of 0.7.0 has no stored authority.
func TestRestoreKeepsAnInferredIssuer(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.setState(state.IssuerKeys, `{"issuer":"https://accounts.example","keys":["withdrawn"]}`)
	r.restore(r.snapshot(), withNothing)
	testkit.Equal(t, "issuer", r.storedAuthority().Issuer, "https://accounts.example")
	testkit.Equal(t, "has the old key", strings.Contains(r.dump(), "withdrawn"), false)
}

func TestRestoreKeepsTheSignOfAMalformedIssuer(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.setState(state.IssuerKeys, `{"issuer":1,"keys":["withdrawn"]}`)
	r.restore(r.snapshot(), withNothing)
	testkit.Equal(t, "authority", r.storedAuthority().Name, relay.AuthorityJWKS)
	testkit.Equal(t, "has the old key", strings.Contains(r.dump(), "withdrawn"), false)
}
