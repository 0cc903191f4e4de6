package postgres

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestChangesCountsAllButRoutineCommits(t *testing.T) {
	t.Parallel()
	url := sharedURL(t)
	s, peer := open(t, url), open(t, url)
	routine := func(tx store.Tx) error {
		tx.MarkRoutine()
		return tx.SetHeartbeat(time.Now())
	}
	w := newWriter(peer, func() int64 { return 1 })
	for _, tt := range []struct {
		name    string
		group   []*call
		changes bool
	}{
		{"routine", []*call{{fn: routine}, {fn: routine}}, false},
		{"mail after a routine call", []*call{{fn: routine}, {fn: push("a")}}, true},
		{"mail before one", []*call{{fn: push("b")}, {fn: routine}}, true},
		{"routine again", []*call{{fn: routine}}, false},
	} {
		testkit.NoError(t, readInfo(t.Context(), s))
		before := s.Changes()
		testkit.NoError(t, w.runInNewTx(tt.group))
		testkit.NoError(t, readInfo(t.Context(), s))
		if got := s.Changes() != before; got != tt.changes {
			t.Errorf("%s: got a change: %t; want %t", tt.name, got, tt.changes)
		}
	}
}

func TestRecurringViewReadsWhatAnyViewReads(t *testing.T) {
	t.Parallel()
	s, random := open(t, sharedURL(t)), rand.New(rand.NewPCG(1, 2))
	pick := func(list ...string) string { return list[random.IntN(len(list))] }
	long := strings.Repeat("x", 300)
	for step := range 150 {
		key, value := pick("a", "b", "c"), pick("", ",", "\x00", long)+pick("", ",")+pick("", "1"+long, "2"+long)
		remove := random.IntN(4) == 0
		update(t, s, func(tx store.Tx) error {
			if remove {
				return errors.Join(tx.RemoveEntry("k", key), tx.SetState(key, nil), push(fmt.Sprint(step))(tx))
			}
			return errors.Join(tx.PutEntry(store.Entry{Kind: "k", Key: key, Value: []byte(value), Expires: time.UnixMilli(int64(step))}),
				tx.SetState(key, fmt.Appendf(nil, `"%x"`, value)))
		})
		keys, seen := []string{"a", "b", pick("a", "c")}, map[string]string{}
		for _, name := range []string{"", "recurring"} {
			testkit.NoError(t, s.View(store.WithRecurring(t.Context(), name), func(r store.Reader) error {
				for _, key := range keys {
					e, err := r.Entry("k", key)
					seen[name] += fmt.Sprintln(e, err) + fmt.Sprintln(r.State(key)) + fmt.Sprintln(r.Info()) + fmt.Sprintln(r.Totals())
					clear(e.Value) // the caller owns it
				}
				return nil
			}))
		}
		if seen["recurring"] != seen[""] {
			t.Fatalf("step %d: got\n%swant\n%s", step, seen["recurring"], seen[""])
		}
	}
}
