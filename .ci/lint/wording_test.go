package lint

import (
	"go/ast"
	"go/parser"
	"go/token"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// jargon matches words that users would have to guess at. The glossary has the
// terms to use.
var jargon = regexp.MustCompile(`(?i)\b(desks?|deeds?|mend(s|ed|ing)?|stands|doors?|couriers?|misfits?|patience|whoever|a person|enough room|no room)\b`)

// releasedText lists strings that contain jargon and must stay, because programs read them.
var releasedText = []string{
	"desk         ", // the label of the admin API's address in the start-up lines
	"its sender's queue is full: the notice of it finds no room", // relay.ProblemSenderFull, a JSON value; describe.OutcomeText rewords it for display
}

// documentedPackages are the packages whose exported doc comments are checked. Package
// comments are checked everywhere.
var documentedPackages = []string{"relay", "relay/store", "admin", "admin/service", "backup", "backup/restore"}

func TestDocsHaveNoJargon(t *testing.T) {
	t.Parallel()
	all := readAll(t, isPage)
	for _, name := range []string{"docs/alerts.yaml", "docs/grafana.json", "docs/install/agentmbx-relay.service", "railway/entrypoint.sh", ".railway/railway.ts"} {
		all = append(all, read(t, name))
	}
	for _, p := range all {
		for i, line := range strings.Split(p.text, "\n") {
			if word := jargon.FindString(line); word != "" {
				t.Errorf("%s:%d: replace %q with a standard term", p.name, i+1, word)
			}
		}
	}
	for _, f := range readAll(t, isMakefile) {
		for line := range strings.Lines(f.text) {
			if strings.Contains(line, "## ") && jargon.MatchString(line) {
				t.Errorf("%s: replace %q in the help of %s", f.name, jargon.FindString(line), line)
			}
		}
	}
}

// TestProgramHasNoJargon checks string literals and the comments that go doc shows.
func TestProgramHasNoJargon(t *testing.T) {
	t.Parallel()
	files := token.NewFileSet()
	check := func(at token.Pos, text string) {
		if word := jargon.FindString(text); word != "" && !slices.Contains(releasedText, text) {
			t.Errorf("%s: replace %q with a standard term", files.Position(at), word)
		}
	}
	checkComment := func(c *ast.CommentGroup) {
		if c != nil {
			check(c.Pos(), c.Text())
		}
	}
	for _, f := range readAll(t, isCode) {
		file, err := parser.ParseFile(files, f.name, f.text, parser.ParseComments)
		if err != nil {
			t.Fatal(err)
		}
		checkComment(file.Doc)
		if supportsTests(path.Dir(f.name)) {
			continue // a test helper's strings are test names and data
		}
		ast.Inspect(file, func(n ast.Node) bool {
			if lit, ok := n.(*ast.BasicLit); ok && lit.Kind == token.STRING {
				text, err := strconv.Unquote(lit.Value)
				if err != nil {
					t.Fatal(err)
				}
				check(lit.Pos(), text)
			}
			return true
		})
		if slices.Contains(documentedPackages, path.Dir(f.name)) {
			ast.FileExports(file)
			ast.Inspect(file, func(n ast.Node) bool {
				if comment, ok := n.(*ast.CommentGroup); ok {
					checkComment(comment)
				}
				return true
			})
		}
	}
}
