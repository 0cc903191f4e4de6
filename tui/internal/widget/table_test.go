package widget

import (
	"fmt"
	"strings"
	"testing"

	tea "github.com/charmbracelet/bubbletea"
)

func tableOf(ids ...string) (t Table) {
	t.Columns = []Column{{Title: "ID"}}
	return t.WithRows(namedRows(ids...))
}

func namedRows(ids ...string) (rows []Row) {
	for _, id := range ids {
		rows = append(rows, Row{ID: id, Cells: []string{"row " + id}})
	}
	return rows
}

// If the selected row is removed, the row now at its position is selected.
func TestSelectionFollowsItsRow(t *testing.T) {
	t.Parallel()
	tab := tableOf("a", "b", "c")
	tab, _ = tab.Move(keyNamed("j"), 10)
	for _, step := range []struct {
		rows string
		want string
	}{{"xyabc", "b"}, {"cba", "b"}, {"ca", "a"}, {"c", "c"}, {"", ""}, {"pq", "p"}} {
		var rows []string
		if step.rows != "" {
			rows = strings.Split(step.rows, "")
		}
		if tab = tab.WithRows(namedRows(rows...)); tab.Selected != step.want {
			t.Errorf("rows %s: got %q selected; want %q", step.rows, tab.Selected, step.want)
		}
	}
}

func TestTableKeys(t *testing.T) {
	t.Parallel()
	var ids []string
	for i := range 100 {
		ids = append(ids, fmt.Sprintf("%02d", i))
	}
	tab := tableOf(ids...)
	for _, step := range []struct{ key, want string }{
		{"k", "00"}, {"j", "01"}, {"down", "02"}, {"pgdown", "12"}, {"G", "99"}, {"j", "99"}, {"end", "99"}, {"up", "98"}, {"home", "00"}, {"pgdown", "10"}, {"g", "00"},
	} {
		var handled bool
		if tab, handled = tab.Move(keyNamed(step.key), 10); !handled || tab.Selected != step.want {
			t.Errorf("%s: got %q, handled %v; want %q", step.key, tab.Selected, handled, step.want)
		}
		if view := strings.Join(tab.Lines(20, 11, ""), "\n"); !strings.Contains(view, "▸  row "+step.want) {
			t.Errorf("%s: got\n%s\nwant the selection visible", step.key, view)
		}
	}
	if _, handled := tab.Move(tea.KeyMsg{Type: tea.KeyRunes, Runes: []rune("z")}, 10); handled {
		t.Error("z: got it handled")
	}
	// The selection moves up within the visible rows before the table scrolls.
	tab, _ = tab.Move(keyNamed("G"), 10)
	tab, _ = tab.Move(keyNamed("k"), 10)
	if view := strings.Join(tab.Lines(20, 11, ""), "\n"); !strings.Contains(view, "row 99") {
		t.Errorf("up from the last: got\n%s\nwant the last row still visible", view)
	}
}

// Columns follow their texts. Names come first, the highest Drop goes first, and a column without
// values is hidden.
func TestLayout(t *testing.T) {
	t.Parallel()
	tab := Table{
		Columns: []Column{{Title: "NAME", IsName: true}, {Title: "NONE"}, {Title: "N", AlignRight: true, Drop: 1}, {Title: "KEY", Drop: 2}, {Title: "WHY", IsText: true}},
		Rows:    []Row{{Cells: []string{strings.Repeat("n", 40), "-", "1,000", strings.Repeat("k", 19), strings.Repeat("w", 60)}}, {Cells: []string{"b", "", "2", "k", "w"}}},
	}
	for w, want := range map[int]string{
		160: "NAME 40 N 5 KEY 19 WHY 60", 110: "NAME 40 N 5 KEY 19 WHY 34", 80: "NAME 40 N 5 WHY 25", 60: "NAME 28 WHY 24", 30: "NAME 11 WHY 11", 5: "NAME 4", 0: "NAME 4",
	} {
		var got []string
		for _, c := range tab.layout(w) {
			got = append(got, fmt.Sprint(c.Title, " ", c.width))
		}
		if strings.Join(got, " ") != want {
			t.Errorf("%d cells: got %v; want %s", w, got, want)
		}
	}
}

func TestFileNamesStayDistinct(t *testing.T) {
	t.Parallel()
	names := []string{
		"relay-20260304T175507Z-000001.db", "relay-20260304T185507Z-000002.db.age", "relay-20260305T175507Z-000001.db",
		"relay-20260304T175507Z-3f0c7f2e.db", "monday-before-the-migration.db", "friday-before-the-migration.db", "friday-before-the-migration.db.age",
	}
	for w := minNarrowed; w < 40; w++ {
		seen := map[string]bool{}
		for _, name := range names {
			short := shortenFile(name, names, w)
			if seen[short] || Width(short) > w {
				t.Errorf("%s in %d cells: got %q; want a distinct name that fits", name, w, short)
			}
			seen[short] = true
		}
	}
	if got, want := shortenFile(names[1], names, 20), "…185507Z-000002"; got != want {
		t.Errorf("got %q; want %q", got, want)
	}
}

// keyNamed returns a message that matches the bindings for the named key.
func keyNamed(name string) tea.KeyMsg { return tea.KeyMsg{Type: tea.KeyRunes, Runes: []rune(name)} }
