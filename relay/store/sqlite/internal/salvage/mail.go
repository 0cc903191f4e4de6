package salvage

import (
	"bytes"
	"cmp"
	"context"
	"maps"
	"slices"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/pagefile"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// itemColumns is the number of columns in the table items.
const itemColumns = 11

func isItemRow(r pagefile.Row) bool { return !r.Keyed && len(r.Values) == itemColumns }

func markOf(r pagefile.Row) store.ItemMark {
	return store.ItemMark{Target: r.Values.Key(0), Seq: r.Values.Int(1)}
}

func compareMarks(a, b store.ItemMark) int {
	return cmp.Or(bytes.Compare(a.Target[:], b.Target[:]), cmp.Compare(a.Seq, b.Seq))
}

// EachQueued calls each with the readable rows of the table items, in queue order. The caller must
// validate them. It reads the damaged file twice, so that the mail needs no memory or temporary space.
func (s *DB) EachQueued(ctx context.Context, each func(tables.Row) error) error {
	return pagefile.Read(ctx, s.Path, func(p *pagefile.File) error {
		pages := s.locateItems(p)
		var loadedPage int64
		var rows []pagefile.Row
		for _, mark := range slices.SortedFunc(maps.Keys(pages), compareMarks) {
			for _, page := range pages[mark] {
				if page != loadedPage {
					loadedPage, rows = page, p.Rows(page)
				}
				for _, r := range rows {
					if !isItemRow(r) || markOf(r) != mark {
						continue
					}
					if err := each(r.Values); err != nil {
						return err
					}
				}
			}
		}
		return nil
	})
}

// locateItems returns the page of each queued item. Damage can give several items the same seq.
func (s *DB) locateItems(p *pagefile.File) map[store.ItemMark][]int64 {
	pages := map[store.ItemMark][]int64{}
	s.walkTable(p, "items", func(r pagefile.Row) {
		if !isItemRow(r) {
			s.recordLoss("items", r.Page)
		} else if mark := markOf(r); !slices.Contains(pages[mark], r.Page) {
			pages[mark] = append(pages[mark], r.Page)
		}
	})
	if !s.Lost("items") {
		return pages
	}
	// One damaged interior page hides all the leaves below it. A scan finds those, but also old rows
	// on free pages. The acked ones are skipped here, and the merge repeats holds, discards and purges.
	acked := map[wire.PublicKey]int64{}
	p.Walk(s.roots["acked"], func(r pagefile.Row) { // without a row, the target gets duplicates and drops them
		if len(r.Values) == 2 {
			acked[r.Values.Key(0)] = r.Values.Int(1)
		}
	})
	p.Scan(func(r pagefile.Row) {
		if !isItemRow(r) {
			return
		}
		mark := markOf(r)
		if pages[mark] == nil && mark.Seq > acked[mark.Target] && tables.ItemWithWireOf(r.Values).Intact() {
			pages[mark] = []int64{r.Page}
		}
	})
	return pages
}
