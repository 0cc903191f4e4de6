package group

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

var now = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)

func newMember(serial int64, name string) Member {
	key := testkit.Must(wire.GenerateKey()).Public()
	return Member{Serial: serial, Name: name, Joined: key, Key: key}
}

func reparse(l List) (List, error) {
	return testkit.Must(l.Sign(testkit.Must(wire.GenerateKey()))).Parse(now)
}

// Any earlier list may be changed again, as by a restored introducer.
func TestMergeFollowsBothLists(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for range 20 {
		history := []List{{Number: 1}}
		for range 60 {
			a, b := history[random.IntN(len(history))], history[random.IntN(len(history))]
			next, serial := a, 1+random.Int64N(12)
			switch choice := random.IntN(4); {
			case choice == 0:
				next = Merge(a, b)
				testkit.Equal(t, "follows the second list", next.Follows(b), true)
			case choice > 1 && a.IsUnused(serial):
				next.Add(newMember(serial, fmt.Sprint("m", random.IntN(5))))
			default:
				next.Remove(serial)
			}
			if !next.Follows(a) || a.Follows(next) {
				t.Fatalf("%+v must follow %+v, and not the reverse", next, a)
			}
			history = append(history, testkit.Must(reparse(next)))
		}
	}
}

func TestRemovalsAreBoundedButNotForgotten(t *testing.T) {
	var old List
	old.Add(newMember(1, "stays"))
	old.Add(newMember(2, "stolen"))
	l := old
	for serial := range int64(2 * maxRemoved) {
		l.Remove(2 + serial)
	}
	testkit.Equal(t, "listed removals", len(testkit.Must(reparse(l)).Removed), maxRemoved)
	old.Number = l.Number + 1
	testkit.Equal(t, "the old list follows, given a higher number", old.Follows(l), false)
	testkit.EqualPrinted(t, "merged members", Merge(old, l).Members, old.Members[:1])
}

func TestMergeOfFullListsKeepsEveryMember(t *testing.T) {
	var a List
	for serial := range int64(MaxSize - 1) {
		a.Add(newMember(1+serial, fmt.Sprint("m", serial)))
	}
	b := a
	a.Add(newMember(200, "m0"))
	b.Add(newMember(300, "m0"))
	testkit.EqualPrinted(t, "members", Merge(a, b).Members, b.Members)
}

func TestParseRefusesMalformedLists(t *testing.T) {
	ann := newMember(1, "ann")
	for name, l := range map[string]List{
		"no number":        {},
		"a huge number":    {Number: 1 << 53},
		"a future horizon": {Number: 5, Horizon: 6},
		"a future serial":  {Number: 5, Members: []Member{newMember(6, "ann")}},
		"a serial twice":   {Number: 5, Members: []Member{ann, newMember(1, "bob")}},
		"a name twice":     {Number: 5, Members: []Member{ann, newMember(2, "ANN")}},
		"a bad name":       {Number: 5, Members: []Member{newMember(1, "a\x1b[2J")}},
		"no key":           {Number: 5, Members: []Member{{Serial: 1, Name: "ann"}}},
		"too many members": {Number: 5, Members: slices.Repeat([]Member{ann}, MaxSize)},
		"a removed member": {Number: 5, Members: []Member{ann}, Removed: []int64{1}},
		"unsorted":         {Number: 5, Removed: []int64{3, 2}},
	} {
		if _, err := reparse(l); err == nil {
			t.Errorf("%s: got no error", name)
		}
	}
}

func FuzzParse(f *testing.F) {
	own := List{Number: 9, Members: []Member{newMember(1, "ann"), newMember(5, "bob")}, Removed: []int64{3}, Horizon: 2}
	f.Add(testkit.Must(own.Sign(testkit.Must(wire.GenerateKey()))).Text)
	f.Fuzz(func(t *testing.T, text string) {
		l, err := Signed{Text: text}.Parse(now.Add(-time.Second))
		if err != nil {
			return
		}
		if merged, err := reparse(Merge(own, l)); err != nil || !merged.Follows(l) || !merged.Follows(own) {
			t.Fatalf("merged with %+v: got %+v, %v", l, merged, err)
		}
	})
}
