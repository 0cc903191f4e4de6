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
	"github.com/agentmbx/agentmbx/relay/internal/relaytest"
	"github.com/agentmbx/agentmbx/relay/internal/staterow"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/store/storeio"
	"github.com/agentmbx/agentmbx/relay/testkit"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// allKinds includes a row of a newer release, whose name starts like a declared one.
var allKinds = append(slices.Clone(staterow.Kinds), staterow.Kind{Name: "clock-of-a-newer-release"})

func sampleRow(k staterow.Kind) string {
	if k.IsPrefix() {
		return k.Name + "00"
	}
	return k.Name
}

func (r *rig) setState(name, value string) {
	testkit.NoError(r.t, r.Store.Update(r.t.Context(), func(tx store.Tx) error { return tx.SetState(name, []byte(value)) }))
}

// setSamples stores one row of each kind, or deletes it if value is nil.
func (r *rig) setSamples(kinds []staterow.Kind, value []byte) {
	testkit.NoError(r.t, r.Store.Update(r.t.Context(), func(tx store.Tx) (err error) {
		for _, k := range kinds {
			err = errors.Join(err, tx.SetState(sampleRow(k), value))
		}
		return err
	}))
}

// rowsOf returns the names and values of a kind's rows.
func (r *rig) rowsOf(k staterow.Kind) (text string) {
	r.View(func(v store.Reader) error {
		names := []string{k.Name}
		if k.IsPrefix() {
			names = testkit.Must(v.StateNames(k.Name, k.Name, 100))
		}
		for _, name := range names {
			text += fmt.Sprintf("%s %s\n", name, testkit.Must(storeio.State(v, name)))
		}
		return nil
	})
	return text
}

func wantSamples(t *testing.T, path string, kinds []staterow.Kind, want func(staterow.Kind) string) {
	t.Helper()
	f := testkit.Must(sqlite.OpenFile(path))
	defer f.Close()
	testkit.NoError(t, f.View(func(v store.Reader) error {
		for _, k := range kinds {
			testkit.Equal(t, k.Name, string(testkit.Must(storeio.State(v, sampleRow(k)))), want(k))
		}
		return nil
	}))
}

func TestRestoreFollowsTheStateRules(t *testing.T) {
	t.Parallel()
	const older, newer = `"2020-01-01T00:00:00Z"`, `"2021-01-01T00:00:00Z"` // times, because a restore reads LastServed
	// The tests of package sqlite merge real values of the other kinds.
	kinds := slices.DeleteFunc(slices.Clone(allKinds), func(k staterow.Kind) bool { return k.Restore == staterow.Union })
	type results = map[staterow.RestoreRule]string
	for _, c := range []struct {
		name, source string
		replaced     []byte
		want         results
	}{
		{"changed", withOldStore, []byte(newer), results{staterow.Newest: newer, staterow.NewestIfIntact: newer, staterow.Replaced: newer, staterow.NeverBackup: newer}},
		{"deleted", withOldStore, nil, results{staterow.Newest: older, staterow.NewestIfIntact: older}},
		{"damaged", withDamagedStore, []byte(newer), results{staterow.Newest: newer, staterow.NewestIfIntact: older, staterow.Replaced: newer, staterow.NeverBackup: newer}},
		{"lost", withNothing, nil, results{staterow.Newest: older, staterow.NewestIfIntact: older, staterow.Replaced: older}},
	} {
		t.Run(c.name, func(t *testing.T) {
			r := newRig(t)
			r.restartWith(relay.AuthorityHostKey) // without a stored authority, the backup's issuer is kept
			live := slices.DeleteFunc(slices.Clone(kinds), func(k staterow.Kind) bool { return k.Restore == staterow.Extract })
			r.setSamples(live, []byte(older))
			backup := filepath.Join(t.TempDir(), sqlite.FileName)
			testkit.NoError(t, r.Store.Copy(t.Context(), backup, sqlite.CopyOptions{Config: []byte("port: 1")}))
			r.setSamples(live, c.replaced)

			o, current := sqlite.RestoreOptions{Epoch: "restored", At: r.Clock.Now()}, ""
			switch c.source {
			case withOldStore:
				current = r.snapshot()
			case withDamagedStore:
				o.Salvage = testkit.Must(sqlite.OpenSalvage(t.Context(), r.snapshot(), o.At, func(sqlite.Signed) error { return nil }))
				defer o.Salvage.Close()
			}
			testkit.Must(sqlite.TakeConfig(backup, testkit.Must(storeio.View(t.Context(), r.Store, store.Reader.Info)).Schema))
			testkit.Must(sqlite.PrepareRestore(t.Context(), backup, current, o))
			wantSamples(t, backup, kinds, func(k staterow.Kind) string { return c.want[k.Restore] })
		})
	}
}

func TestRedactionFollowsTheStateRules(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.setSamples(allKinds, []byte("1"))
	path := filepath.Join(t.TempDir(), sqlite.FileName)
	testkit.NoError(t, r.Store.Copy(t.Context(), path, sqlite.CopyOptions{Redact: true, Config: []byte("port: 1")}))
	wantSamples(t, path, allKinds, func(k staterow.Kind) string {
		if k.Redact == staterow.Remove {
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
	r.setState(staterow.PendingHosts, fmt.Sprintf(`[{"key":%q,"name":"secret-1"}]`, key))
	r.setState(staterow.SignInHosts+"cloud", fmt.Sprintf("[%q]", key))
	testkit.NoError(t, r.Store.Update(t.Context(), func(tx store.Tx) error {
		return tx.SetPolicy(store.Policy{Kind: staterow.PolicySignIns, Subject: key, Value: []byte(`[{"jkt":"cloud"}]`), ChangedAt: t0})
	}))
	r.restart()
	live.Name = "secret-3"
	testkit.Succeeds(t, "rename", r.TryEnrol(live, "", "acme"))
	r.reject(forgotten)
	for _, name := range []string{staterow.LegacyHost + key, staterow.Pairing + key, staterow.PurgeCursor + "acme", staterow.FormerNames + forgotten.Pub().String()} {
		r.setState(name, strconv.Quote(key))
	}
	// A purge is an access change, so it rewrites that row.
	kinds := slices.DeleteFunc(slices.Clone(allKinds), func(k staterow.Kind) bool { return k.Name == staterow.AccessChange })
	kept := slices.DeleteFunc(slices.Clone(kinds), func(k staterow.Kind) bool { return k.Purge == staterow.Remove })
	r.setSamples(kept, []byte(strconv.Quote(key)))
	namesAHost := func(k staterow.Kind) bool {
		rows := r.rowsOf(k)
		return slices.ContainsFunc(d.keys, func(h *wiretest.Host) bool { return strings.Contains(rows, h.Pub().String()) })
	}
	for _, k := range kinds {
		testkit.Equal(t, k.Name+" names a host before the purge", namesAHost(k), true)
	}
	r.purge("acme")
	for _, k := range kinds {
		testkit.Equal(t, k.Name+" names a purged host", namesAHost(k), k.Purge == staterow.Keep)
	}
}

func TestHarmlessMalformedRowsStopNoMail(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.setSamples(slices.DeleteFunc(slices.Clone(allKinds), func(k staterow.Kind) bool {
		return k.Malformed == staterow.Strict || k.Malformed == staterow.Fails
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
		{staterow.IssuerKeys, "jwks (issuer unknown, because the state row jwks is malformed)", []string{`null`, `{}`, `[]`, `{"issuer":1}`}},
		{staterow.PendingHosts, relay.AuthorityApproval, []string{`{}`, `""`, `[1]`}},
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
	r.setState(staterow.IssuerKeys, `{"issuer":"https://accounts.example","keys":["withdrawn"]}`)
	r.restore(r.snapshot(), withNothing)
	testkit.Equal(t, "issuer", r.storedAuthority().Issuer, "https://accounts.example")
	testkit.Equal(t, "has the old key", strings.Contains(r.dump(), "withdrawn"), false)
}

func TestRestoreKeepsTheSignOfAMalformedIssuer(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.setState(staterow.IssuerKeys, `{"issuer":1,"keys":["withdrawn"]}`)
	r.restore(r.snapshot(), withNothing)
	testkit.Equal(t, "authority", r.storedAuthority().Name, relay.AuthorityJWKS)
	testkit.Equal(t, "has the old key", strings.Contains(r.dump(), "withdrawn"), false)
}
