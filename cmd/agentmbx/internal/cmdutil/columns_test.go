package cmdutil

import (
	"strings"
	"testing"

	"github.com/charmbracelet/x/ansi"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

type testRow [5]string

func testColumns() Columns[testRow] {
	cell := func(i int) func(testRow) string { return func(r testRow) string { return r[i] } }
	return Columns[testRow]{
		{Title: "NAME", Min: 12, Cell: cell(0)},
		{Title: "EMPTY", Cell: cell(1)},
		{Title: "RARE", Drop: 2, Cell: cell(2)},
		{Title: "N", Drop: 1, Cell: cell(3)},
		{Title: "PIPED", Only: Pipe, Cell: cell(3)},
		{Title: "KEY", Only: Terminal, Below: true, Cell: cell(4)},
	}
}

var testRows = []testRow{{"build-runner-europe-01", "-", "x", "1", "1f3a-09bc-77d0"}, {"東京\x1b", "", "-", "22", "e214"}}

func TestColumnsFitATerminal(t *testing.T) {
	for _, tt := range []struct {
		name  string
		width int
		want  string
	}{
		{"everything fits", 48, `
NAME                    RARE  N   KEY
build-runner-europe-01  x     1   1f3a-09bc-77d0
東京?                   -     22  e214
`},
		{"a name is shortened first", 38, `
NAME          RARE  N   KEY
build-…pe-01  x     1   1f3a-09bc-77d0
東京?         -     22  e214
`},
		{"the name gets what a dropped column leaves", 37, `
NAME               N   KEY
build-ru…urope-01  1   1f3a-09bc-77d0
東京?              22  e214
`},
		{"no column is left to drop", 24, `
NAME      KEY
buil…-01  1f3a-09bc-77d0
東京?     e214
`},
		{"the last column moves", 23, `
NAME           RARE  N
build-…ope-01  x     1
  1f3a-09bc-77d0
東京?          -     22
  e214
`},
	} {
		heading, rows := testColumns().Fit(testRows, tt.width)
		if got := "\n" + heading + strings.Join(rows, ""); got != tt.want {
			t.Errorf("%s: got%swant%s", tt.name, got, tt.want)
		}
	}
}

func TestWideCharactersFitEveryWidth(t *testing.T) {
	for _, name := range []string{strings.Repeat("東", 99), "a" + strings.Repeat("👩‍🔬é", 50), strings.Repeat("京a", 50)} {
		for width := 16; width <= 120; width++ {
			_, rows := testColumns().Fit([]testRow{{name, "-", "x", "1", "1f3a-09bc-77d0"}}, width)
			for line := range strings.Lines(rows[0]) {
				if ansi.StringWidth(line) > width || !strings.Contains(rows[0], "1f3a-09bc-77d0") {
					t.Fatalf("got %q; want at most %d cells, and the whole key", rows[0], width)
				}
			}
		}
	}
}

func TestColumnsAreCompleteInAPipe(t *testing.T) {
	var out strings.Builder
	testkit.NoError(t, testColumns().Print(&out, testRows[:1]))
	testkit.Equal(t, "the table", out.String(), ""+
		"NAME                    EMPTY  RARE  N  PIPED\n"+
		"build-runner-europe-01  -      x     1  1\n")
}
