package health

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// homonyms lists the files in which the spelling of an ID names something else. Most of these
// names are stored, so they must not follow a condition's ID.
var homonyms = map[string][]string{
	"admin/log.go":                        {SweepHeld.ID},      // a kind of log entry
	"relay/admin_log.go":                  {SweepHeld.ID},      // the same
	"relay/clock_jump.go":                 {SweepHeld.ID},      // the same
	"admin/service/evidence.go":           {EvidencePoison.ID}, // the name of a list in its cursors
	"relay/host/internal/hostdb/relay.go": {ClockSkew.ID},      // a host's state of its relay
}

// notChecked matches this package, the declarations of alert kinds and of state rows, which are
// often named after their condition, and what is not part of the program.
var notChecked = regexp.MustCompile(`^admin/health$|^admin/alert/kinds\.go$|^relay/store/state/kinds\.go$|` +
	`_test\.go$|^\.[a-z]|(^|/)(testdata|node_modules)$`)

var words = regexp.MustCompile(`\w+(-\w+)*`)

func TestNoOtherProgramFileSpellsAnID(t *testing.T) {
	root, spelled := os.DirFS("../.."), map[string][]string{}
	testkit.NoError(t, fs.WalkDir(root, ".", func(name string, entry fs.DirEntry, err error) error {
		switch skip := notChecked.MatchString(name); {
		case err != nil:
			return err
		case skip && entry.IsDir():
			return fs.SkipDir
		case skip, path.Ext(name) != ".go":
			return nil
		}
		spelled[name] = findIDs(testkit.Must(fs.ReadFile(root, name)))
		return nil
	}))
	for name, ids := range spelled {
		for _, id := range ids {
			if !slices.Contains(homonyms[name], id) {
				t.Errorf("%s spells %q: use its entry in package health, or add it to homonyms if it is not the condition", name, id)
			}
		}
	}
	for name, ids := range homonyms {
		testkit.EqualSlices(t, "the homonyms of "+name, spelled[name], ids)
	}
}

func TestFindIDs(t *testing.T) {
	for code, want := range map[string][]string{
		`const id = "store-full"`:                                {"store-full"},
		`show("acknowledge bucket-unset, or backups-stopped.")`:  {"backups-stopped", "bucket-unset"},
		`_ = c.ID == "stopped" || "exited" != c.ID`:              {"exited", "stopped"},
		`switch c.ID { case "stopped", "exited": show("text") }`: {"exited", "stopped"},
		`_ = admin.Condition{ID: "stopped", Text: "exited"}`:     {"stopped"},
		`_ = health.Lookup("maintenance")`:                       {"maintenance"},
		`_ = c.ID == "" || c.Name == "stopped" || has("exited")`: nil,
		`show("read-only store-fullness")`:                       nil,
	} {
		testkit.EqualSlices(t, code, findIDs([]byte("package p; func f() {"+code+"}")), want)
	}
}

// findIDs returns the declared IDs that the strings of a Go file spell, sorted. A hyphenated ID
// counts wherever it is. Any other is also an ordinary word, so it counts only if it meets a field
// named ID or is looked up.
func findIDs(source []byte) (ids []string) {
	file := testkit.Must(parser.ParseFile(token.NewFileSet(), "", source, parser.SkipObjectResolution))
	ast.Inspect(file, func(node ast.Node) bool {
		switch node := node.(type) {
		case *ast.BasicLit:
			for _, word := range words.FindAllString(textOf(node), -1) {
				if strings.Contains(word, "-") {
					ids = append(ids, word)
				}
			}
		case *ast.BinaryExpr:
			if isIDField(node.X) || isIDField(node.Y) {
				ids = append(ids, textOf(node.X), textOf(node.Y))
			}
		case *ast.SwitchStmt:
			if isIDField(node.Tag) {
				ids = append(ids, listCases(node)...)
			}
		case *ast.KeyValueExpr:
			if types.ExprString(node.Key) == "ID" {
				ids = append(ids, textOf(node.Value))
			}
		case *ast.CallExpr:
			if types.ExprString(node.Fun) == "health.Lookup" {
				ids = append(ids, textOf(node.Args[0]))
			}
		}
		return true
	})
	ids = slices.DeleteFunc(ids, func(id string) bool { return Lookup(id).ID != id })
	slices.Sort(ids)
	return slices.Compact(ids)
}

func listCases(s *ast.SwitchStmt) (texts []string) {
	for _, clause := range s.Body.List {
		for _, e := range clause.(*ast.CaseClause).List {
			texts = append(texts, textOf(e))
		}
	}
	return texts
}

func isIDField(e ast.Expr) bool {
	field, ok := e.(*ast.SelectorExpr)
	return ok && field.Sel.Name == "ID"
}

// textOf returns the value of a string literal, or "" for any other expression.
func textOf(e ast.Expr) string {
	if literal, ok := e.(*ast.BasicLit); ok && literal.Kind == token.STRING {
		return testkit.Must(strconv.Unquote(literal.Value))
	}
	return ""
}
