package sqlite

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/storetest"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// mustCopy copies a store and returns the copy's path.
func mustCopy(t *testing.T, s *Store, o CopyOptions) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "copy.db")
	if err := s.Copy(t.Context(), path, o); err != nil {
		t.Fatal(err)
	}
	return path
}

// A copy keeps the deliveries whose outcome is unknown or that wait for the operator. A
// redacted copy keeps none. Neither keeps alerts, and both pass Check.
func TestCopyOmitsAlerts(t *testing.T) {
	t.Parallel()
	s := mustOpen(t, testOptions(t.TempDir()))
	applyChanges(t, s, enrolThreeHosts, addAlert("first"), addAlert("second"))
	for _, state := range store.DeliveryStates {
		applyChanges(t, s, putDelivery("one "+state, state, early), putDelivery("two "+state, state, early))
	}
	for _, c := range []struct {
		redact bool
		want   map[string]int64
	}{
		{false, map[string]int64{store.DeliverySending: 2, store.DeliveryFailed: 2, store.DeliveryReview: 2}},
		{true, nil},
	} {
		f := openFile(t, mustCopy(t, s, CopyOptions{Redact: c.redact}))
		if err := f.Check(t.Context()); err != nil {
			t.Errorf("redact %v: check: %v", c.redact, err)
		}
		if err := f.View(func(r store.Reader) error {
			alerts, err := r.Alerts(9)
			counts, err2 := r.DeliveryCounts()
			if len(alerts) != 0 {
				t.Errorf("redact %v: got alerts %+v; want none", c.redact, alerts)
			}
			for _, state := range store.DeliveryStates {
				if counts[state] != c.want[state] {
					t.Errorf("redact %v: got %d that are %s; want %d", c.redact, counts[state], state, c.want[state])
				}
			}
			was, err3 := s.delivery(t, "one "+store.DeliveryReview)
			is, err4 := r.Delivery(was.ID)
			if !c.redact && (is != was || err4 != nil) || c.redact && !errors.Is(err4, store.ErrNotFound) {
				t.Errorf("redact %v: got %+v, %v; want it as it was, or gone", c.redact, is, err4)
			}
			return errors.Join(err, err2, err3)
		}); err != nil {
			t.Error(err)
		}
	}
	if counts := deliveries(t, s); counts[store.DeliveryPending] != 2 || counts[store.DeliveryDelivered] != 2 {
		t.Errorf("got %v in the store that was copied; want all as before", counts)
	}
}

// A redacted copy has no byte of any item, whether it is queued, held or already acked, nor
// of evidence that is not metadata. It accepts queued mail again, but not held or acked mail.
func TestRedactedCopyOmitsMail(t *testing.T) {
	t.Parallel()
	const secret = "merger-closes-on-friday"
	s := mustOpen(t, testOptions(t.TempDir()))
	applyChanges(t, s, enrolAs("a", "a", "account"), enrolHost("s"), func(tx store.Tx) error {
		var errs []error
		for i := range 90 {
			it := storetest.Mail(key("a"), key("s"), fmt.Sprint(i), 1)
			it.Kind = []string{store.KindEnvelope, store.KindReceipt, store.KindExpired}[i%3]
			it.Wire = bytes.Repeat([]byte(secret), 1+i*i%700)
			it.Hash, it.Size = wire.Hash(it.Wire), int64(len(it.Wire))
			errs = append(errs, push(tx, it))
		}
		e := eventOf("of another producer", early)
		e.Class, e.Payload = "unclassified", `{"subject":"`+secret+`"}`
		return errors.Join(append(errs, tx.AddEvidence(e))...)
	}, holdItem("a", "10", early, "operator"), func(tx store.Tx) error { _, err := tx.AckThrough(key("a"), 45); return err })
	if !bytes.Contains(readFile(t, mustCopy(t, s, CopyOptions{})), []byte(secret)) {
		t.Fatal("a full copy lacks the planted text")
	}
	path := mustCopy(t, s, CopyOptions{Redact: true})
	if n := bytes.Count(readFile(t, path), []byte(secret)); n > 0 {
		t.Errorf("got the planted text %d times in a redacted copy", n)
	}
	if err := openFile(t, path).Check(t.Context()); err != nil {
		t.Fatal(err)
	}
	restored, _ := mustRenew(t, path, "", RestoreOptions{})
	applyChanges(t, restored, pushItem("a", "s", "10"), pushItem("a", "s", "20"), pushItem("a", "s", "80"))
	mustView(t, restored, func(r store.Reader) error {
		wantQueue(t, r, "a", "80")
		acked, err := r.WasAcked(store.DedupKey{Sender: key("s"), ItemID: "10", Target: key("a")})
		if acked {
			t.Error("the held item counts as acked, so its sender could redeliver it")
		}
		return err
	})
}

func (s *Store) delivery(t *testing.T, id string) (d store.Delivery, err error) {
	err = s.View(t.Context(), func(r store.Reader) error { d, err = r.Delivery(id); return err })
	return d, err
}

func deliveries(t *testing.T, s *Store) (counts map[string]int64) {
	t.Helper()
	mustView(t, s, func(r store.Reader) (err error) { counts, err = r.DeliveryCounts(); return err })
	return counts
}

// OpenFile rejects a copy until it is finished, because it may not be redacted yet.
func TestHalfMadeCopyIsRefused(t *testing.T) {
	t.Parallel()
	s := fullStore(t)
	path := filepath.Join(t.TempDir(), "copy.db")
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if err := s.copyStore(t.Context(), path, f, CopyOptions{}); err != nil {
		t.Fatal(err)
	}
	if _, err := OpenFile(path, ""); !errors.Is(err, store.ErrNotAStore) {
		t.Errorf("got %v; want ErrNotAStore", err)
	}
}

// Marker words that fill the text of alerts and deliveries, named for the row's fate.
const (
	wordGone = "this-is-gone-in-the-end"
	wordKept = "this-is-kept"
	wordUndo = "this-never-was"
)

// countRemnants counts the marker words in a file's raw bytes.
func countRemnants(t *testing.T, path string) map[string]int {
	t.Helper()
	b, counts := readFile(t, path), map[string]int{}
	for _, w := range []string{wordGone, wordKept, wordUndo} {
		counts[w] = bytes.Count(b, []byte(w))
	}
	return counts
}

// churn simulates long use of a store. Thousands of alerts and deliveries grow, change
// state and are deleted, while new mail reuses their pages.
type churn struct {
	rnd *rand.Rand
	n   int // deliveries so far
}

// text repeats word, usually a few times but sometimes enough to fill many pages.
func (c *churn) text(word string) string {
	n := 1 + c.rnd.IntN(40)
	if c.rnd.IntN(10) == 0 {
		n = c.rnd.IntN(4000)
	}
	return strings.Repeat(word+" ", n)
}

// delivery returns the i-th delivery. Every fifth ends in a state that a copy keeps.
func (c *churn) delivery(i int, done bool) store.Delivery {
	word, state := wordGone, store.DeliveryPending
	switch {
	case i%5 == 0:
		word = wordKept
		if done {
			state = []string{store.DeliverySending, store.DeliveryFailed, store.DeliveryReview}[i%3]
		}
	case done:
		state = []string{store.DeliveryDelivered, store.DeliveryDiscarded}[i%2]
	}
	d := faultCase{i}.delivery(word, state)
	d.To, d.Subject, d.Text, d.Error = word, fmt.Sprint(word, c.rnd.IntN(9)), c.text(word), c.text(word)
	return d
}

func (c *churn) round(tx store.Tx) error {
	var errs []error
	for range 10 {
		errs = append(errs, tx.AddAlert(store.Alert{At: faultTime, Kind: "kind", Subject: wordGone, Text: c.text(wordGone)}), tx.PutDelivery(c.delivery(c.n, false)))
		c.n++
	}
	for range 20 {
		errs = append(errs, tx.PutDelivery(c.delivery(c.rnd.IntN(c.n), c.rnd.IntN(3) > 0)))
	}
	alerts, err := tx.Alerts(c.rnd.IntN(20))
	for _, a := range alerts {
		errs = append(errs, tx.DropAlerts([]int64{a.ID}))
	}
	if c.rnd.IntN(5) == 0 {
		_, err := tx.(*rawTx).DropDeliveries("state = ? AND id IN (SELECT id FROM deliveries ORDER BY random() LIMIT 200)", store.DeliveryDelivered)
		errs = append(errs, err)
	}
	for range 5 {
		errs = append(errs, push(tx, storetest.Mail(key("a"), key("s"), fmt.Sprint(c.rnd.Uint64()), 10+c.rnd.IntN(20000))))
	}
	head, err2 := tx.Head(key("a"))
	_, err3 := tx.AckThrough(key("a"), max(0, head-c.rnd.Int64N(200)))
	return errors.Join(append(errs, err, err2, err3)...)
}

// Rows that a copy omits leave no bytes in it, however SQLite moved them. Rows deleted from
// a store leave none in its free pages or in pages that mail reused.
func TestDeletedAlertsAreErased(t *testing.T) {
	t.Parallel()
	s := mustOpen(t, testOptions(t.TempDir()))
	seed := storetest.Seed(t)
	c := &churn{rnd: rand.New(rand.NewPCG(seed, 1))}
	rounds := 200
	if runsSample() {
		rounds = 40
	}
	for i := range rounds {
		applyChanges(t, s, c.round)
		if i%7 == 0 { // roll back, as a dry run does
			if err := s.Update(t.Context(), func(tx store.Tx) error {
				return errors.Join(errOwn, tx.AddAlert(store.Alert{At: faultTime, Kind: "kind", Text: c.text(wordUndo)}))
			}); !errors.Is(err, errOwn) {
				t.Fatal(err)
			}
		}
		if i%50 == 49 {
			if err := s.Maintain(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
	}
	for i := 0; i < c.n; i += 5 {
		applyChanges(t, s, func(tx store.Tx) error { return tx.PutDelivery(c.delivery(i, true)) })
	}
	for i := 2; i < c.n; i += 10 { // the last round may have dropped every delivered row
		applyChanges(t, s, func(tx store.Tx) error { return tx.PutDelivery(c.delivery(i, true)) })
	}
	counts := deliveries(t, s)
	if n := int64(rounds / 4); counts[store.DeliveryPending] < n || counts[store.DeliveryDelivered] < n {
		t.Errorf("got %v to omit; the test needs more", counts)
	}
	if got := countRemnants(t, mustCopy(t, s, CopyOptions{})); got[wordGone] != 0 || got[wordUndo] != 0 || got[wordKept] < c.n/5 {
		t.Errorf("a copy: got %v; want only what is kept", got)
	}
	if got := countRemnants(t, mustCopy(t, s, CopyOptions{Redact: true})); got[wordGone]+got[wordUndo]+got[wordKept] != 0 {
		t.Errorf("a redacted copy: got %v; want nothing", got)
	}
	applyChanges(t, s, func(tx store.Tx) error { // empty the tables, so that no page keeps fragments of moved rows
		x := tx.(*rawTx)
		_, err := x.DropDeliveries("true")
		return errors.Join(err, x.Erasing(func() error { return errors.Join(x.sql("DELETE FROM alerts"), x.sql("DELETE FROM deliveries")) }))
	})
	checkedClose(t, s) // checkpoints the WAL
	if got := countRemnants(t, s.path); got[wordGone]+got[wordUndo]+got[wordKept] != 0 {
		t.Errorf("the store that they were deleted from: got %v; want nothing", got)
	}
}

// An alert that a failed call wrote is in no page, not even a free one, and the other
// calls of its group are stored.
func TestRolledBackAlertsAreErased(t *testing.T) {
	t.Parallel()
	s := openWithoutWriter(t, testOptions(t.TempDir()))
	mail := func(id string, size int) func(store.Tx) error {
		return func(tx store.Tx) error { return push(tx, storetest.Mail(key("a"), key("s"), id, size)) }
	}
	undone := func(tx store.Tx) error {
		return errors.Join(errOwn, tx.AddAlert(store.Alert{At: faultTime, Kind: "kind", Text: strings.Repeat(wordUndo+" ", 20000)}))
	}
	s.serveAll(mail("1", 1<<20))
	s.serveAll(func(tx store.Tx) error { _, err := tx.AckThrough(key("a"), 1); return err }) // frees the item's pages
	for _, c := range []struct {
		name  string
		calls []func(store.Tx) error
		want  []error
	}{
		{"alone", []func(store.Tx) error{undone}, []error{errOwn}},
		{"among others", []func(store.Tx) error{mail("2", 10), undone, mail("3", 10), undone}, []error{nil, errOwn, nil, errOwn}},
		{"where another one fails too", []func(store.Tx) error{func(store.Tx) error { return errOwn }, undone, mail("4", 10)}, []error{errOwn, errOwn, nil}},
	} {
		for i, err := range s.serveAll(c.calls...) {
			if !errors.Is(err, c.want[i]) {
				t.Errorf("%s: caller %d: got %v; want %v", c.name, i, err, c.want[i])
			}
		}
		if got := countRemnants(t, mustCopyPages(t, s)); got[wordUndo] != 0 {
			t.Errorf("%s: got %d words of it in the store; want none", c.name, got[wordUndo])
		}
	}
	if got := queued(t, s, "a"); strings.Join(got, " ") != "2 3 4" {
		t.Errorf("got %v queued; want what the others pushed, once", got)
	}
}
