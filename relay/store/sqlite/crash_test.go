package sqlite

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/storetest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

const crashChild = "MBX_CRASH_CHILD" // the store's folder, "|", and a label for the round

func TestMain(m *testing.M) {
	testkit.ChildMain(crashChild, func(v string) error {
		dir, round, _ := strings.Cut(v, "|")
		return writeForever(dir, round)
	})
	os.Exit(m.Run())
}

var crashQueues = []string{"q0", "q1", "q2"}

// writeForever pushes, acks and denies until it is killed. It prints a line for each write
// only after that write succeeded.
func writeForever(dir, round string) error {
	o := testOptions(dir)
	o.LockWait = 10 * time.Second
	s, err := Open(context.Background(), o)
	if err != nil {
		return err
	}
	var mu sync.Mutex
	report := func(format string, args ...any) error {
		mu.Lock()
		defer mu.Unlock()
		_, err := fmt.Printf(format+" .\n", args...)
		return err
	}
	failed := make(chan error)
	for p := range 6 {
		go func() {
			q := crashQueues[p%len(crashQueues)]
			for i := 0; ; i++ {
				id := fmt.Sprintf("%s-%d-%d", round, p, i)
				var seq int64
				err := s.Update(context.Background(), func(tx store.Tx) (err error) {
					seq, err = tx.Insert(storetest.Mail(storetest.Key(q), storetest.Key(fmt.Sprint("sender-", p)), id, 50+i%7*1000))
					return err
				})
				if err == nil {
					err = report("put %s %s %d %d", q, id, p, seq)
				}
				if err != nil {
					failed <- err
					return
				}
			}
		}()
	}
	for _, q := range crashQueues {
		go func() {
			for {
				// Leave the page's last item unacked, so that the queue never empties.
				var through, before int64
				err := s.Update(context.Background(), func(tx store.Tx) error {
					through, before = 0, 0
					if err := tx.Page(storetest.Key(q), 0, 4, func(it store.Item) bool {
						through, before = before, it.Seq
						return true
					}); err != nil {
						return err
					}
					_, err := tx.AckThrough(storetest.Key(q), through)
					return err
				})
				if err == nil {
					err = report("ack %s %d", q, through)
				}
				if err != nil {
					failed <- err
					return
				}
			}
		}()
	}
	go func() {
		for i := 0; ; i++ {
			id := fmt.Sprintf("%s-list-%d", round, i)
			err := s.Update(context.Background(), func(tx store.Tx) error { return applyDenyList(tx, id) })
			if err == nil {
				err = report("deny %s", id)
			}
			if err != nil {
				failed <- err
				return
			}
		}
	}()
	return <-failed
}

// applyDenyList stores a deny list with one host entry and one credential entry, and an
// alert delivery about it.
func applyDenyList(tx store.Tx, id string) error {
	at := faultTime
	if last, err := tx.NewestDenyList("issuer"); err == nil {
		at = last.IAT.Add(time.Second)
	} else if !errors.Is(err, store.ErrNotFound) {
		return err
	}
	return errors.Join(tx.AddDenial(store.Denial{HostFP: id, AddedAt: at}), tx.AddDenial(store.Denial{ClientID: id, AddedAt: at}), tx.PutDenyList(store.DenyList{ID: id, Source: "issuer", IAT: at, Expires: at.Add(time.Hour)}),
		tx.PutDelivery(store.Delivery{ID: id, Channel: "ops", Kind: "deny", Text: strings.Repeat(id, 50), Alerts: 1, State: store.DeliveryPending, CreatedAt: at, NextAt: at}))
}

// verifyDenials checks that every deny list confirmed before the kill is stored, and that
// none is stored in part.
func verifyDenials(t *testing.T, r store.Reader, when string, lists []string) {
	t.Helper()
	if newest, err := r.NewestDenyList("issuer"); err == nil {
		lists = append(slices.Clone(lists), newest.ID) // it may have been committed but not printed
	} else if len(lists) > 0 {
		t.Errorf("%s: newest deny list: %v; want one", when, err)
	}
	for _, id := range lists {
		l, err := r.DenyList(id)
		_, err2 := r.Denied(id, "", l.IAT)
		_, err3 := r.Denied("", id, l.IAT)
		_, err4 := r.Delivery(id)
		if err := errors.Join(err, err2, err3, err4); err != nil {
			t.Errorf("%s: deny list %s: %v; want it known, with its two entries and its delivery", when, id, err)
		}
	}
	if err := r.Denials("", 0, func(d store.Denial) bool { // every entry must have its list
		if _, err := r.DenyList(d.HostFP + d.ClientID); err != nil {
			t.Errorf("%s: %+v: %v; want its list", when, d, err)
		}
		return true
	}); err != nil {
		t.Errorf("%s: denials: %v", when, err)
	}
}

// stored is an item whose push succeeded before the kill.
type stored struct {
	queue, id, sender string
	seq               int64
}

// TestCrashKill repeatedly kills a process that pushes, acks and denies on one store.
// MBX_TORTURE_ROUNDS sets the number of rounds.
//
//test:crash
func TestCrashKill(t *testing.T) {
	t.Parallel()
	rounds := 3
	if n, err := strconv.Atoi(os.Getenv("MBX_TORTURE_ROUNDS")); err == nil && n > 0 {
		rounds = n
	}
	seed := storetest.Seed(t)
	rnd := rand.New(rand.NewPCG(seed, 2))
	dir := t.TempDir()
	heads := map[string]int64{} // the highest seq so far, by queue
	var puts []stored
	var lists []string
	for round := range rounds {
		stopAt := 1 + rnd.IntN(400)
		acked := map[string]int64{}
		for _, line := range startWriter(t, dir, fmt.Sprint("r", round)).KillAfter(stopAt) {
			f := strings.Fields(line)
			if len(f) == 0 || f[len(f)-1] != "." {
				continue // the kill truncated this line
			}
			switch f[0] {
			case "put":
				p := stored{queue: f[1], id: f[2], sender: "sender-" + f[3], seq: atoi(t, f[4])}
				if p.seq <= heads[p.queue] {
					t.Errorf("round %d: %s has seq %d in %s; want it above %d, the head before", round, p.id, p.seq, p.queue, heads[p.queue])
				}
				puts = append(puts, p)
			case "deny":
				lists = append(lists, f[1])
			case "ack":
				acked[f[1]] = max(acked[f[1]], atoi(t, f[2]))
			}
		}
		verifyCrashed(t, dir, fmt.Sprint("round ", round), puts, lists, acked, heads)
		if t.Failed() {
			t.Fatalf("round %d of %d, killed after %d writes", round, rounds, stopAt)
		}
	}
	t.Logf("%d rounds, %d confirmed pushes, %d deny lists", rounds, len(puts), len(lists))
	if len(lists) == 0 && len(puts) > 100 {
		t.Error("no deny list was stored; the test needs some")
	}
}

func atoi(t *testing.T, s string) int64 {
	t.Helper()
	n, err := strconv.ParseInt(s, 10, 64)
	if err != nil {
		t.Fatal(err)
	}
	return n
}

// startWriter starts a child process that runs writeForever.
func startWriter(t *testing.T, dir, round string) *testkit.Child {
	t.Helper()
	return testkit.StartChild(t, testkit.Command(crashChild+"="+dir+"|"+round))
}

// verifyCrashed opens the store of a killed process. Each confirmed item must be stored
// once, acked items must be gone, and Check must pass. It updates heads.
func verifyCrashed(t *testing.T, dir, when string, puts []stored, lists []string, acked, heads map[string]int64) {
	t.Helper()
	s, err := Open(t.Context(), testOptions(dir))
	if err != nil {
		t.Fatalf("%s: open after the kill: %v", when, err)
	}
	defer checkedClose(t, s)
	if err := s.View(t.Context(), func(r store.Reader) error {
		verifyDenials(t, r, when, lists)
		for _, q := range crashQueues {
			key := storetest.Key(q)
			head, err := r.Head(key)
			if err != nil {
				return err
			}
			through, err := r.Acked(key)
			if err != nil {
				return err
			}
			if head < heads[q] || through < acked[q] {
				t.Errorf("%s: %s: got head %d, acked %d; want at least %d and %d", when, q, head, through, heads[q], acked[q])
			}
			heads[q] = head
			held := map[string]int64{}
			if err := r.Page(key, 0, 1<<30, func(it store.Item) bool {
				if _, twice := held[it.ID]; twice || it.Seq <= through || it.Seq > head {
					t.Errorf("%s: %s: got %s at %d, twice %v; want it once, above %d and not above %d", when, q, it.ID, it.Seq, twice, through, head)
				}
				held[it.ID] = it.Seq
				return true
			}); err != nil {
				return err
			}
			for _, p := range puts {
				if p.queue != q {
					continue
				}
				if seq, ok := held[p.id]; ok != (p.seq > through) || ok && seq != p.seq {
					t.Errorf("%s: %s: %s was confirmed with seq %d: got %d, queued %v; want it queued once unless acked through %d",
						when, q, p.id, p.seq, seq, ok, through)
				}
				if d, err := r.Dedup(storetest.Key(p.sender), p.id, key); err != nil || d.Seq != p.seq {
					t.Errorf("%s: %s: dedup of %s: got %+v, %v; want seq %d", when, q, p.id, d, err, p.seq)
				}
			}
		}
		return nil
	}); err != nil {
		t.Errorf("%s: %v", when, err)
	}
}

// A killed writer leaves its WAL, from which Open recovers the store.
func TestKilledWriterLeavesItsWAL(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	startWriter(t, dir, "one").KillAfter(1)
	st, err := os.Stat(filepath.Join(dir, FileName+"-wal"))
	if err != nil || st.Size() == 0 {
		t.Fatalf("WAL: got %v, %v; the test needs one that is not empty", st, err)
	}
	if _, err := Open(t.Context(), Options{Dir: dir, Key: storetest.Key("other relay")}); !errors.Is(err, store.ErrOtherKey) {
		t.Errorf("open with another key: got %v; want ErrOtherKey", err)
	}
	verifyCrashed(t, dir, "after a refusal", nil, nil, map[string]int64{}, map[string]int64{})
}
