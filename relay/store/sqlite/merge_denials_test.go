package sqlite

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/store/storetest"
)

// putDenyList stores an issuer's deny list with one host entry and one credential entry.
func putDenyList(id string, iat time.Time) storeChange {
	return func(tx store.Tx) error {
		return errors.Join(
			tx.PutDenyList(store.DenyList{ID: id, Source: "issuer", IAT: iat, Expires: iat.Add(time.Hour)}),
			tx.AddDenial(store.Denial{HostFP: "host of " + id, Reason: id, Source: "issuer", AddedAt: iat}),
			tx.AddDenial(store.Denial{ClientID: "client of " + id, Reason: id, Source: "issuer", AddedAt: iat, Until: restoreTime.Add(time.Hour)}))
	}
}

func wantDenyList(t *testing.T, r store.Reader, id string, iat time.Time) {
	t.Helper()
	l, err := r.DenyList(id)
	if want := (store.DenyList{ID: id, Source: "issuer", IAT: iat, Expires: iat.Add(time.Hour)}); err != nil || l != want {
		t.Errorf("deny list: got %+v, %v; want %+v", l, err, want)
	}
	for _, who := range [][2]string{{"host of " + id, ""}, {"x", "client of " + id}} {
		if d, err := r.Denied(who[0], who[1], restoreTime); err != nil || d.Reason != id {
			t.Errorf("%q: got %+v, %v; want it denied by %s", who, d, err, id)
		}
	}
}

// However old the backup is, the replaced store's denials remain, and its deny lists are
// not applied a second time.
func TestMergeDenyLists(t *testing.T) {
	t.Parallel()
	again := func(id string, iat, expires time.Time) storeChange {
		return func(tx store.Tx) error {
			return tx.PutDenyList(store.DenyList{ID: id, Source: "issuer", IAT: iat, Expires: expires})
		}
	}
	for _, tt := range []struct {
		name          string
		before, after storeChange
		other         storeChange // builds an unrelated replaced store
		merged        int
		newest        string
	}{
		{"taken since", enrolThreeHosts, putDenyList("two", late), nil, 1, "two"},
		{"before and since", inSequence(enrolThreeHosts, putDenyList("one", early)), putDenyList("two", late), nil, 1, "two"},
		{"by another store", inSequence(enrolThreeHosts, putDenyList("one", early)), nil, inSequence(enrolHost("beta"), putDenyList("two", late)), 1, "two"},
		{"by another store, older ones", inSequence(enrolThreeHosts, putDenyList("two", late)), nil, putDenyList("one", early), 1, "two"},
		{"the same by both", inSequence(enrolThreeHosts, putDenyList("two", late)), nil, putDenyList("two", late), 0, "two"},
		{"forgotten since", inSequence(enrolThreeHosts, again("one", early, early), putDenyList("two", late)), func(tx store.Tx) error {
			n, err := tx.ForgetDenyLists(late)
			if err == nil && n != 1 {
				return fmt.Errorf("%d lists forgotten; want 1", n)
			}
			return err
		}, nil, 0, "two"},
		{"known by another time", inSequence(enrolThreeHosts, again("two", early, early)), putDenyList("two", late), nil, 1, "two"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			copied, current := backupAndStore(t, tt.before, tt.after)
			if tt.other != nil {
				current = unrelatedStore(t, late, tt.other)
			}
			s, done := mustRenew(t, copied, current, RestoreOptions{})
			if done.DenyLists != tt.merged {
				t.Errorf("got %+v; want %d deny lists merged", done, tt.merged)
			}
			mustView(t, s, func(r store.Reader) error {
				wantDenyList(t, r, "two", late)
				if _, err := r.DenyList("one"); err == nil && tt.name != "forgotten since" {
					wantDenyList(t, r, "one", early)
				}
				l, err := r.NewestDenyList("issuer")
				if l.ID != tt.newest {
					t.Errorf("newest: got %+v; want %s", l, tt.newest)
				}
				return err
			})
		})
	}
}

// Denials and revocations are merged even from a store whose schema predates deny lists.
func TestMergeDenialsOfSchema3(t *testing.T) {
	t.Parallel()
	const dump = "testdata/schema_003.sql"
	mallory := storetest.Key("mallory")
	for name, copied := range map[string]string{
		"an older backup of it": modifiedDump(t, dump, "DELETE FROM deny", "DELETE FROM sqlite_sequence WHERE name = 'deny'", fmt.Sprintf("UPDATE enrolments SET revoked_at = NULL WHERE host_pubkey = X'%x'", mallory[:]), "UPDATE totals SET value = value + 1 WHERE name = 'enrolments'"),
		"a newer backup": func() string {
			copied, _ := backupAndStore(t, inSequence(enrolThreeHosts, putDenyList("one", early), enrolHost("mallory")), nil)
			return copied
		}(),
	} {
		s, done := mustRenew(t, copied, checkpointedFile(t, restoreDump(t, dump)), RestoreOptions{})
		if done.Denials != 4 || done.Revocations != 1 || done.DenyLists != 0 {
			t.Errorf("%s: got %+v; want 4 denials and a revocation", name, done)
		}
		mustView(t, s, func(r store.Reader) error {
			wantLive(t, r, "mallory", false)
			for _, who := range [][2]string{{"fp", ""}, {mallory.Fingerprint(), ""}, {mallory.Fingerprint(), "client"}, {"x", "client"}} {
				if _, err := r.Denied(who[0], who[1], early); err != nil {
					t.Errorf("%s: %q: %v; want it denied", name, who, err)
				}
			}
			if name == "a newer backup" {
				wantDenyList(t, r, "one", early)
			}
			return nil
		})
		applyChanges(t, s, addDenial("next", "op", "next"))
		mustView(t, s, func(r store.Reader) error {
			d, err := r.Denied("next", "", late)
			if d.ID <= 5 {
				t.Errorf("%s: a new denial has the number %d; want one that none had", name, d.ID)
			}
			return err
		})
	}
}

// A host that was denied after the backup stays denied under its old key and under the keys
// that it rotated to.
func TestMergeDenialOfARotatedHost(t *testing.T) {
	t.Parallel()
	session := func(label, client string) storeChange {
		return func(tx store.Tx) error {
			return tx.PutEnrolment(store.Enrolment{Key: key(label), Name: label, Account: "acct", AuthorizedBy: "account-token", ClientID: client, EnrolledAt: early, SessionEnds: late})
		}
	}
	fp := func(label string) string { return key(label).Fingerprint() }
	copied, current := backupAndStore(t, inSequence(session("beta", "client"), session("gamma", "client-2")),
		inSequence(rotateKey("beta", "beta2", late), addDenial(fp("beta"), "issuer", "old"), addDenial(fp("beta2"), "issuer", "new"), revokeHost("gamma", late)))
	s, _ := mustRenew(t, copied, current, RestoreOptions{})
	mustView(t, s, func(r store.Reader) error {
		for _, label := range []string{"beta", "beta2"} {
			if _, err := r.Denied(fp(label), "client", late); err != nil {
				t.Errorf("%s: %v; want it denied", label, err)
			}
		}
		keys, err := r.RotatedTo(key("beta"), 9)
		e, err2 := r.Enrolment(key("beta2"))
		if len(keys) != 1 || keys[0] != key("beta2") || e.ClientID != "client" || !e.SessionEnds.Equal(late) {
			t.Errorf("got %v, %+v; want credential and session to follow", keys, e)
		}
		g, err3 := r.Enrolment(key("gamma"))
		if g.Live() || g.ClientID != "client-2" {
			t.Errorf("gamma: got %+v; want it revoked", g)
		}
		return errors.Join(err, err2, err3)
	})
}

// The issuer's keys come from the replaced store, so a key that was withdrawn after the
// backup does not come back.
func TestMergeIssuerKeys(t *testing.T) {
	t.Parallel()
	const mine, theirs = `{"keys":["left","stayed"]}`, `{"keys":["stayed"]}`
	storeAuthority := func(tx store.Tx) error { // without one, the backup's issuer is kept
		return tx.SetPolicy(store.Policy{Kind: state.PolicyAuthority, Value: []byte(`{"name":"jwks","serial":1}`), ChangedAt: faultTime})
	}
	backup := inSequence(enrolThreeHosts, storeAuthority, setState("jwks", mine), setState("kept", "1"))
	forgotten := func(tx store.Tx) error { return tx.SetState("jwks", nil) }
	for _, tt := range []struct {
		name    string
		current func(t *testing.T) (copied, current string)
		want    string
	}{
		{"newer ones", func(t *testing.T) (string, string) { return backupAndStore(t, backup, setState("jwks", theirs)) }, theirs},
		{"none any more", func(t *testing.T) (string, string) { return backupAndStore(t, backup, forgotten) }, ""},
		{"as they were", func(t *testing.T) (string, string) { return backupAndStore(t, backup, nil) }, mine},
		{"of another store", func(t *testing.T) (string, string) {
			copied, _ := backupAndStore(t, backup, nil)
			return copied, unrelatedStore(t, late, setState("jwks", theirs))
		}, theirs},
		{"another store without any", func(t *testing.T) (string, string) {
			copied, _ := backupAndStore(t, backup, nil)
			return copied, unrelatedStore(t, late, enrolThreeHosts)
		}, ""},
		{"a store of schema 3", func(t *testing.T) (string, string) {
			copied, _ := backupAndStore(t, backup, nil)
			return copied, checkpointedFile(t, restoreDump(t, "testdata/schema_003.sql"))
		}, ""},
		{"a store of schema 1", func(t *testing.T) (string, string) {
			copied, _ := backupAndStore(t, backup, nil)
			return copied, checkpointedFile(t, restoreDump(t, "testdata/schema_001.sql"))
		}, ""},
		{"no store", func(t *testing.T) (string, string) { copied, _ := backupAndStore(t, backup, nil); return copied, "" }, ""},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			copied, current := tt.current(t)
			s, _ := mustRenew(t, copied, current, RestoreOptions{})
			mustView(t, s, func(r store.Reader) error {
				v, err := r.State("jwks")
				if ignoreNotFound(err) != nil || string(v) != tt.want {
					t.Errorf("got %s, %v; want %q", v, err, tt.want)
				}
				v, err = r.State("kept")
				if string(v) != "1" {
					t.Errorf("kept: got %s; want it", v)
				}
				return err
			})
		})
	}
}
