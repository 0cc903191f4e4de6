package sqlite

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/store/storetest"
	"github.com/agentmbx/agentmbx/relay/wire"
)

var cacheKeys = []wire.PublicKey{storetest.Key("a"), storetest.Key("b"), storetest.Key("c"), storetest.Key("d"), storetest.Key("s")}

// hostReader has the lookups that a tx caches, and the counters that it keeps.
type hostReader interface {
	store.Reader
	RecentKeys(wire.PublicKey) ([]wire.PublicKey, error)
}

// hostLookups describes the results of every cached lookup of cacheKeys.
func hostLookups(r hostReader, at time.Time) string {
	var b strings.Builder
	note := func(results ...any) { fmt.Fprintln(&b, results...) }
	note(r.Info())
	for _, k := range cacheKeys {
		note(r.Enrolment(k))
		note(r.RecentKeys(k))
		note(r.CurrentKey(k))
		note(r.Policy("quota", k.String()))
		note(r.Accepts(k, cacheKeys[0]))
		note(r.Accepts(k, cacheKeys[1]))
		note(r.Denied(k.Fingerprint(), "", at))
		note(r.Denied(k.Fingerprint(), "client", at))
	}
	return b.String()
}

// keptLookups adds the counters to hostLookups.
func keptLookups(r hostReader, at time.Time) string {
	var b strings.Builder
	note := func(results ...any) { fmt.Fprintln(&b, results...) }
	note(r.Totals())
	note(r.AccountUsage("acme"))
	for _, k := range cacheKeys {
		note(r.Head(k))
		note(r.QueueUsage(k))
		note(r.ShareUsage(k, cacheKeys[0]))
		note(r.FormerShareUsage(cacheKeys[0], k))
	}
	return hostLookups(r, at) + b.String()
}

// randomWrite returns a write to cacheKeys. Some fail, because of what is stored.
func randomWrite(rnd *rand.Rand, id string) func(*tables.Tx) error {
	i := rnd.IntN(len(cacheKeys))
	k, other := cacheKeys[i], cacheKeys[(i+1+rnd.IntN(len(cacheKeys)-1))%len(cacheKeys)]
	at, account, n := faultTime.Add(time.Duration(rnd.IntN(10))*time.Second), []string{"", "acme"}[rnd.IntN(2)], rnd.IntN(3)
	enrol := func(t *tables.Tx) error {
		return t.PutEnrolment(store.Enrolment{Key: k, Name: fmt.Sprint("host", n), Account: account, AuthorizedBy: "jwks", EnrolledAt: at})
	}
	mail := func(t *tables.Tx) error { return push(t, storetest.Mail(k, other, id, 100)) }
	writes := []func(*tables.Tx) error{
		enrol, enrol, enrol, mail, mail, mail,
		func(t *tables.Tx) error {
			head, err := t.Head(k)
			if err == nil && head > 0 {
				_, err = t.AckThrough(k, head)
			}
			return err
		},
		func(t *tables.Tx) error { _, err := t.Revoke(k, at); return err },
		func(t *tables.Tx) error { return t.RemoveEnrolment(k) },
		func(t *tables.Tx) error { return errors.Join(t.MarkPurging(k, "acme", at), t.FinishPurge(k)) },
		func(t *tables.Tx) error {
			old, err := t.Enrolment(k)
			if next, _ := t.Enrolment(other); err != nil || !old.Live() || !next.Live() {
				return errOwn
			}
			_, err = t.Rotate(store.Rotation{Old: k, New: other, Name: old.Name, Record: []byte("{}"), At: at})
			return err
		},
		func(t *tables.Tx) error {
			return t.PutSenderList(store.SenderList{Target: k, Senders: cacheKeys[:n], IAT: at, Record: []byte("{}"), Sig: "sig"})
		},
		func(t *tables.Tx) error {
			return t.SetPolicy(store.Policy{Kind: "quota", Subject: k.String(), Value: []byte("12"[:n]), ChangedAt: at})
		},
		func(t *tables.Tx) error {
			return t.AddDenial(store.Denial{HostFP: k.Fingerprint(), ClientID: []string{"", "client"}[n%2],
				Source: "operator", AddedAt: faultTime.Add(-time.Hour), Until: at})
		},
		func(t *tables.Tx) error { _, err := t.PruneDenials(at, at, 10); return err },
		func(t *tables.Tx) error { return t.SetEpoch(id) },
		func(t *tables.Tx) error { return t.SetHeartbeat(at) },
		func(t *tables.Tx) error { _, err := t.Conn.Exec("INSERT INTO totals VALUES (NULL, NULL)"); return err },
	}
	return writes[rnd.IntN(len(writes))]
}

// openVersionedWithoutWriter is openWithoutWriter for a test that calls HostVersion.
func openVersionedWithoutWriter(t *testing.T, o Options) *Store {
	t.Helper()
	s := openWithoutWriter(t, o)
	s.writer.conn.MakeWriter(&s.hostVersion)
	return s
}

func TestCachedLookupsAgreeWithView(t *testing.T) {
	t.Parallel()
	rnd := rand.New(rand.NewPCG(storetest.Seed(t), 0))
	for range 4 { // revoked keys stay revoked, so start again now and then
		s := openVersionedWithoutWriter(t, testOptions(t.TempDir()))
		view := func(lookups func(hostReader, time.Time) string, at time.Time) (text string) {
			if err := s.View(t.Context(), func(r store.Reader) error { text = lookups(r.(hostReader), at); return nil }); err != nil {
				t.Fatal(err)
			}
			return text
		}
		for step := range 30 {
			at := faultTime.Add(time.Duration(rnd.IntN(10)) * time.Second)
			var group []func(store.Tx) error
			for i := range 1 + rnd.IntN(4) {
				write, fail := randomWrite(rnd, fmt.Sprint(step, "-", i)), rnd.IntN(4) == 0
				group = append(group, func(x store.Tx) error {
					err := write(txImpl(x))
					if got, want := hostLookups(txImpl(x), at), hostLookups(txImpl(x).Reader, at); txImpl(x).Conn.Failed == nil && got != want {
						t.Errorf("step %d, in the transaction: %s", step, storetest.FirstDifference(got, want))
					}
					if fail {
						return errOwn
					}
					return err
				})
			}
			before := view(hostLookups, at)
			was, _ := s.HostVersion()
			for _, err := range s.serveAll(group...) {
				if err != nil && strings.Contains(err.Error(), "panic") {
					t.Fatal(err)
				}
			}
			if now, stable := s.HostVersion(); !stable || now == was && view(hostLookups, at) != before {
				t.Fatalf("step %d: got version %d after %d, stable %v; want a stable one that follows the hosts", step, now, was, stable)
			}
			var got string
			s.serveAll(func(x store.Tx) error { got = keptLookups(txImpl(x), at); return nil })
			if want := view(keptLookups, at); got != want {
				t.Fatalf("step %d: %s", step, storetest.FirstDifference(got, want))
			}
		}
	}
}

func mustUpdate(t *testing.T, s *Store, fn func(*tables.Tx) error) {
	t.Helper()
	if err := s.Update(t.Context(), func(x store.Tx) error { return fn(txImpl(x)) }); err != nil {
		t.Fatal(err)
	}
}

func TestHostVersion(t *testing.T) {
	t.Parallel()
	s := mustOpen(t, testOptions(t.TempDir()))
	first, _ := s.HostVersion()
	mustUpdate(t, s, func(x *tables.Tx) error {
		err := x.PutEnrolment(store.Enrolment{Key: cacheKeys[0], Name: "a", Account: "acme", AuthorizedBy: "jwks", EnrolledAt: faultTime})
		if _, stable := s.HostVersion(); stable {
			t.Error("during a change: got a stable version; want an unstable one")
		}
		return err
	})
	second, stable := s.HostVersion()
	if second == first || !stable {
		t.Errorf("after a change: got %d, %v; want a stable version other than %d", second, stable, first)
	}

	mustInsert(t, s, "a", "1")
	mustUpdate(t, s, func(x *tables.Tx) error { _, err := x.AckThrough(cacheKeys[0], 1); return err })
	if err := s.Update(t.Context(), func(store.Tx) error { return errOwn }); !errors.Is(err, errOwn) {
		t.Fatalf("refused call: got %v; want its own error", err)
	}
	if got, stable := s.HostVersion(); got != second || !stable {
		t.Errorf("after a push, an ack and a refused call: got %d, %v; want %d, true", got, stable, second)
	}

	checkedClose(t, s)
	if _, stable := s.HostVersion(); stable {
		t.Error("after Close: got a stable version; want an unstable one")
	}
}

func TestHostVersionIsStableAfterAFailedVacuum(t *testing.T) {
	t.Parallel()
	failed := false
	o := testOptions(t.TempDir())
	o.fault = func(query string, _ bool) error {
		if !strings.HasPrefix(query, "PRAGMA incremental_vacuum") {
			return nil
		}
		failed = true
		return errOwn
	}
	s := openVersionedWithoutWriter(t, o)
	s.serveAll(func(x store.Tx) error { return push(x, storetest.Mail(cacheKeys[0], cacheKeys[1], "1", 100_000)) })
	s.serveAll(func(x store.Tx) error { _, err := x.AckThrough(cacheKeys[0], 1); return err })
	s.writer.reclaimSpace()
	if _, stable := s.HostVersion(); !failed || !stable {
		t.Errorf("got vacuum failed %v, stable %v; want both", failed, stable)
	}
}

func TestDenialLookupAtTheZeroTimeIsNotCached(t *testing.T) {
	t.Parallel()
	mustUpdate(t, mustOpen(t, testOptions(t.TempDir())), func(x *tables.Tx) error {
		fp := cacheKeys[0].Fingerprint()
		if err := x.AddDenial(store.Denial{HostFP: fp, Source: "operator", AddedAt: faultTime}); err != nil {
			return err
		}
		_, _ = x.Denied(fp, "", time.Time{}) // binds NULL, which matches nothing
		_, err := x.Denied(fp, "", faultTime)
		return err
	})
}

func TestCallerCannotChangeACachedPolicy(t *testing.T) {
	t.Parallel()
	mustUpdate(t, mustOpen(t, testOptions(t.TempDir())), func(x *tables.Tx) error {
		err := x.SetPolicy(store.Policy{Kind: "quota", Value: []byte("1"), ChangedAt: faultTime})
		for range 2 {
			p, _ := x.Policy("quota", "")
			if string(p.Value) != "1" {
				t.Errorf("got %q; want 1", p.Value)
			}
			clear(p.Value)
		}
		return err
	})
}

// tables.ChangesHosts reads only the text of a statement, so no write may have indirect effects.
// The triggers on dedup write only that table and dedup_prefixes.
func TestSchemaHasNoTriggersOrForeignKeys(t *testing.T) {
	t.Parallel()
	mustUpdate(t, mustOpen(t, testOptions(t.TempDir())), func(x *tables.Tx) error {
		return x.Conn.Query(func(r tables.Row) error { t.Errorf("%s has a trigger or a foreign key", r.Text(0)); return nil },
			`SELECT tbl_name FROM sqlite_schema WHERE type = 'trigger' AND name NOT IN ('dedup_deleted', 'dedup_changed')
			UNION SELECT s.name FROM sqlite_schema s, pragma_foreign_key_list(s.name) WHERE s.type = 'table'`)
	})
}

func TestCachedLookupsReadOnlyHostTables(t *testing.T) {
	t.Parallel()
	s := mustOpen(t, testOptions(t.TempDir()))
	var queries []string
	mustUpdate(t, s, func(x *tables.Tx) error {
		x.Conn.Fault = func(query string, _ bool) error { queries = append(queries, query); return nil }
		defer func() { x.Conn.Fault = nil }()
		hostLookups(x, faultTime)
		cold := len(queries)
		hostLookups(x, faultTime)
		if cold == 0 || len(queries) != cold {
			t.Errorf("got %d statements, then %d; want some, then none", cold, len(queries)-cold)
		}
		return nil
	})
	words := map[string]bool{}
	for _, word := range regexp.MustCompile(`\w+`).FindAllString(strings.Join(queries, " "), -1) {
		words[word] = true
	}
	mustUpdate(t, s, func(x *tables.Tx) error {
		return x.Conn.Query(func(r tables.Row) error {
			if name := r.Text(0); words[name] != tables.ChangesHosts("DELETE FROM "+name) {
				t.Errorf("%s: read by a cached lookup: %v; in hostTables: %v", name, words[name], !words[name])
			}
			return nil
		}, "SELECT name FROM sqlite_schema WHERE type IN ('table', 'view')")
	})
}
