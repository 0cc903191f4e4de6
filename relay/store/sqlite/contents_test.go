package sqlite

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/store/storetest"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// fullStore returns a store with rows in every part of Contents.
func fullStore(t *testing.T) *Store {
	t.Helper()
	s := mustOpen(t, testOptions(t.TempDir()))
	at := time.UnixMilli(1_000_000).UTC()
	key := storetest.Key
	if err := s.Update(t.Context(), func(tx store.Tx) error {
		var errs []error
		for _, name := range []string{"a", "b", "gone", "old"} {
			errs = append(errs, tx.PutEnrolment(store.Enrolment{Key: key(name), Name: name, AuthorizedBy: "test", EnrolledAt: at}))
		}
		for i := range 20 {
			_, err := tx.Insert(storetest.Mail(key("ab"[i%2:i%2+1]), key("old"), fmt.Sprint("mail ", i), 100+i))
			errs = append(errs, err)
		}
		_, err := tx.AckThrough(key("a"), 2)
		errs = append(errs, err, tx.Hold(key("b"), 3, at, "test", "why"),
			tx.PutDenyList(store.DenyList{ID: "jti", Source: "s", IAT: at, Expires: at}), tx.AddAlert(store.Alert{At: at, Kind: "k", Text: "not told yet"}),
			tx.PutDelivery(store.Delivery{ID: "01", Channel: "ops", Kind: "k", Text: "in doubt", Alerts: 1, State: store.DeliveryReview, CreatedAt: at, StartedAt: at, EndedAt: at}),
			tx.AddEvidence(event("new", at)), tx.AddEvidence(eventOf("1", at)), publishRotations("a", "former", 1)(tx))
		_, err = tx.Revoke(key("gone"), at)
		errs = append(errs, err, tx.AddDenial(store.Denial{HostFP: "x", Reason: "r", Source: "s", AddedAt: at}),
			tx.PutSenderList(store.SenderList{Target: key("a"), Senders: []wire.PublicKey{key("b")}, IAT: at, Record: []byte("{}"), Sig: "s"}),
			tx.PutEncKey(key("a"), "a", store.EncKey{EncPub: "e", Sig: "s", At: at}),
			tx.PutEncAd(key("a"), store.EncAd{Record: []byte("{}"), Sig: "s", At: at}))
		_, err = tx.Rotate(store.Rotation{Old: key("old"), New: key("new"), Name: "old", Record: []byte("{}"), At: at})
		return errors.Join(append(errs, err)...)
	}); err != nil {
		t.Fatal(err)
	}
	return s
}

func mustContents(t *testing.T, s *Store, l ContentsOptions) Contents {
	t.Helper()
	c, err := s.Contents(t.Context(), l)
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// differing lists the parts in which a and b differ.
func differing(a, b Contents) (names []string) {
	for _, p := range partQueries {
		if a.Parts[p.name] != b.Parts[p.name] {
			names = append(names, p.name)
		}
	}
	return names
}

// A copy has the same contents as its store, with or without ContentsOptions.Wires.
func TestContentsOfACopy(t *testing.T) {
	t.Parallel()
	s := fullStore(t)
	path := mustCopy(t, s, CopyOptions{})
	f := openFile(t, path)
	reported := int64(0)
	want := mustContents(t, s, ContentsOptions{Wires: true, Progress: func(n int64) { reported = n }})
	for _, wires := range []bool{false, true} {
		got, err := f.Contents(t.Context(), ContentsOptions{Wires: wires})
		if d := differing(want, got); err != nil || d != nil {
			t.Errorf("wires %v: got %v different, %v; want nothing", wires, d, err)
		}
	}
	for _, p := range partQueries {
		if want.Parts[p.name].Rows == 0 {
			t.Errorf("%s: got no rows; the test needs some", p.name)
		}
	}
	if want.Live != 3 || want.Revoked != 2 || want.Head != 10 || want.BadWires != 0 || len(want.Queues) != 2 {
		t.Errorf("got %+v", want)
	}
	if reported != 0 { // too few rows to report progress
		t.Errorf("got progress for %d rows; want none", reported)
	}
}

// disableConstraints turns off CHECK constraints on the writer's connection.
func disableConstraints(t *testing.T, s *Store) {
	t.Helper()
	if err := s.submitCall(t.Context(), &call{direct: func(c *tables.Conn) error { _, err := c.Exec("PRAGMA ignore_check_constraints = on"); return err }}); err != nil {
		t.Fatal(err)
	}
}

// Changing any value or deleting a row changes that part's digest and no other.
func TestContentsNoticeEveryValue(t *testing.T) {
	t.Parallel()
	for _, p := range partQueries {
		t.Run(p.name, func(t *testing.T) {
			t.Parallel()
			s := fullStore(t)
			before := mustContents(t, s, ContentsOptions{})
			first := fmt.Sprintf(" WHERE (%s) = (SELECT %s FROM %s ORDER BY %s LIMIT 1)", p.order, p.order, p.from, p.order)
			changes := []string{"DELETE FROM " + p.from + first}
			for column := range strings.SplitSeq(p.columns, ", ") {
				other := fmt.Sprintf("CASE typeof(%[1]s) WHEN 'integer' THEN %[1]s + 1000 WHEN 'blob' THEN randomblob(32) WHEN 'text' THEN %[1]s || 'x' ELSE '7' END", column)
				changes = append(changes, fmt.Sprintf("UPDATE %s SET %s = %s%s", p.from, column, other, first))
			}
			undo := errors.New("undo")
			disableConstraints(t, s)
			for _, query := range changes {
				err := s.Update(t.Context(), func(x store.Tx) error {
					c := x.(*tables.Tx).Conn
					if n, err := c.Exec(query); err != nil || n != 1 {
						return fmt.Errorf("%d rows: %w", n, err)
					}
					after, err := new(contentsReader).readParts(c)
					if err != nil {
						return err
					}
					if d := differing(before, after); len(d) != 1 || d[0] != p.name {
						t.Errorf("%s: got %v different; want %s", query, d, p.name)
					}
					return undo
				})
				if !errors.Is(err, undo) {
					t.Errorf("%s: %v", query, err)
				}
			}
		})
	}
}

func TestContentsNoticeAFlippedByte(t *testing.T) {
	t.Parallel()
	s := fullStore(t)
	undo := errors.New("undo")
	err := s.Update(t.Context(), func(x store.Tx) error {
		c := x.(*tables.Tx).Conn
		if _, err := c.Exec("UPDATE items SET wire = zeroblob(bytes) WHERE seq = 4"); err != nil {
			return err
		}
		got, err := (&contentsReader{ContentsOptions: ContentsOptions{Wires: true}}).readParts(c)
		if err != nil {
			return err
		}
		if want := "seq 4 for " + storetest.Key("a").Fingerprint(); got.BadWires != 2 || got.BadWire != want && got.BadWire != "seq 4 for "+storetest.Key("b").Fingerprint() {
			t.Errorf("got %d bad, the first %q; want 2", got.BadWires, got.BadWire)
		}
		return undo
	})
	if !errors.Is(err, undo) {
		t.Error(err)
	}
}

// Rows that contain a key in ContentsOptions.Except are ignored.
func TestContentsExcept(t *testing.T) {
	t.Parallel()
	s := fullStore(t)
	before := mustContents(t, s, ContentsOptions{})
	guest := storetest.Key("guest")
	if err := s.Update(t.Context(), func(tx store.Tx) error {
		_, a := tx.Insert(storetest.Mail(guest, storetest.Key("a"), "to", 10))
		_, b := tx.Insert(storetest.Mail(guest, guest, "own", 10))
		return errors.Join(a, b,
			tx.PutEnrolment(store.Enrolment{Key: guest, Name: "guest", AuthorizedBy: "test", EnrolledAt: time.UnixMilli(1)}),
			tx.PutSenderList(store.SenderList{Target: guest, IAT: time.UnixMilli(1), Record: []byte("{}"), Sig: "s"}))
	}); err != nil {
		t.Fatal(err)
	}
	if d := differing(before, mustContents(t, s, ContentsOptions{})); len(d) == 0 {
		t.Error("got no difference without Except; the test needs one")
	}
	after := mustContents(t, s, ContentsOptions{Except: []wire.PublicKey{guest}})
	if d := differing(before, after); d != nil || after.Live != before.Live || after.Head != before.Head {
		t.Errorf("got %v different and %+v; want all as before", d, after)
	}
}

// Cancelling the context stops a full read and leaves the store usable.
func TestLongReadsEndWithTheirContext(t *testing.T) {
	t.Parallel()
	s := fullStore(t)
	path := mustCopy(t, s, CopyOptions{})
	f := openFile(t, path)
	ctx, stop := context.WithCancel(t.Context())
	stop()
	_, err := f.Contents(ctx, ContentsOptions{})
	for what, err := range map[string]error{"contents": err, "check": f.Check(ctx)} {
		if !errors.Is(err, context.Canceled) {
			t.Errorf("%s: got %v; want context.Canceled", what, err)
		}
	}
	if err := f.Check(t.Context()); err != nil {
		t.Errorf("check after the cancellation: %v", err)
	}
	if err := s.submitCall(t.Context(), &call{direct: func(c *tables.Conn) error { // a statement that never ends
		ctx, stop := context.WithCancel(t.Context())
		time.AfterFunc(time.Millisecond, stop)
		err := c.During(ctx, func() error {
			return c.Query(func(tables.Row) error { return nil }, "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n) SELECT max(i) FROM n")
		})
		if !errors.Is(err, context.Canceled) {
			t.Errorf("an endless statement: got %v; want context.Canceled", err)
		}
		c.Failed = nil
		return nil
	}}); err != nil {
		t.Error(err)
	}
	mustInsert(t, s, "a", "after an interrupt")
}
