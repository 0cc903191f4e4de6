package kit

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// changingList is a sorted list whose cursors are sort keys, as a relay's are.
type changingList struct {
	rows []string
	rand *rand.Rand
}

func (c *changingList) fetch(_ context.Context, p admin.Paging) (page admin.Page[string], _ error) {
	from, found := slices.BinarySearch(c.rows, p.After)
	if found {
		from++
	}
	end := min(len(c.rows), from+p.Limit)
	if page.Items = slices.Clone(c.rows[from:end]); end < len(c.rows) {
		page.Next = c.rows[end-1]
	}
	return page, nil
}

// add inserts n rows between two random bounds.
func (c *changingList) add(n int) {
	const keys = 1_000_000_000
	low := c.rand.IntN(keys)
	width := 1 + c.rand.IntN(keys-low)>>c.rand.IntN(12)
	for range n {
		c.rows = append(c.rows, fmt.Sprintf("%09d", low+c.rand.IntN(width)))
	}
	slices.Sort(c.rows)
	c.rows = slices.Compact(c.rows)
}

// change adds some rows, and removes a run of others.
func (c *changingList) change() {
	sizes := []int{0, 1, 3, 40, 80}
	c.add(sizes[c.rand.IntN(len(sizes))])
	at := c.rand.IntN(len(c.rows) + 1)
	c.rows = slices.Delete(c.rows, at, min(len(c.rows), at+sizes[c.rand.IntN(len(sizes))]))
}

// settle passes msg to a list, and loads it for as long as it asks.
func settle(t *testing.T, e Env, m List[string], msg any) List[string] {
	t.Helper()
	for range 100 {
		next, effect := m.Update(e, msg)
		if m = next.(List[string]); !effect.Reload {
			return m
		}
		msg = m.Load(e)()
	}
	t.Fatal("the list never stopped loading")
	return m
}

// Whatever changes out of view, the rows on screen are the source's, the cursor stays on its row,
// and marking reaches every row.
func TestListFollowsRandomChanges(t *testing.T) {
	t.Parallel()
	e := Env{Width: 80, Height: 24}
	for seed := range uint64(9) {
		source := &changingList{rand: rand.New(rand.NewPCG(seed, 0))}
		source.add([]int{30, 300, 2500}[seed%3])
		m := NewList(ListSpec[string]{
			Columns: []widget.Column{{Title: "NAME"}}, ID: strings.Clone, Fetch: func(Env, Query) Fetch[string] { return source.fetch },
			Actions: []Action[string]{{Many: true}},
		}, "")
		m = settle(t, e, m, m.Load(e)())
		for step := range 60 {
			selected := m.list.table.Selected
			source.change()
			m = settle(t, e, m, m.Load(e)())
			if slices.Contains(source.rows, selected) && m.list.table.Selected != selected {
				t.Fatalf("seed %d, step %d: got the cursor on %s; want it on %s", seed, step, m.list.table.Selected, selected)
			}
			key := []string{"G", "g", "j", "k", "ctrl+f", "ctrl+f", "ctrl+b", "ctrl+b", "A"}[source.rand.IntN(9)]
			m = settle(t, e, m, keyNamed(key))
			if visible := m.visible(e); visible.end > 0 {
				shown := m.list.rows[visible.first:visible.end]
				at := max(0, slices.Index(source.rows, shown[0]))
				if want := source.rows[at:min(len(source.rows), at+len(shown))]; !slices.Equal(shown, want) {
					t.Fatalf("seed %d, step %d, after %s: got %v on screen; want %v", seed, step, key, shown, want)
				}
			}
			marked := Map(m.list.marks, func(row *string) string { return *row })
			if key == "A" && !slices.Equal(marked, source.rows) {
				t.Fatalf("seed %d, step %d: got %d marked rows; want the source's %d", seed, step, len(marked), len(source.rows))
			}
			m.list = m.list.clearMarks()
		}
	}
}
