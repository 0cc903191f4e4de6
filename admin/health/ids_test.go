package health

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// hyphenated matches the form of nearly every ID.
var hyphenated = regexp.MustCompile(`^[a-z]+(-[a-z]+)+$`)

// otherWords have that form, but are not the IDs of conditions.
var otherWords = []string{"condition-begin", "off-site", "pre-upgrade", "read-only", "set-up",
	"authority-changed", "deny-list", "epoch-rotated", "item-damaged", "key-mismatch", "token-created"} // alerts about events

// The TUI and package describe name conditions by ID, and a wrong ID would never match.
func TestNamedConditionsAreDeclared(t *testing.T) {
	for _, dir := range []string{"../../tui", "../describe"} {
		found := 0
		testkit.NoError(t, filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
			if err != nil || filepath.Ext(path) != ".go" || strings.HasSuffix(path, "_test.go") {
				return err
			}
			file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
			if err != nil {
				return err
			}
			for _, id := range findIDs(file) {
				found++
				if !isDeclared(id) {
					t.Errorf("%s: kinds.go declares no condition %q; correct it, or add it to otherWords if it is not a condition", path, id)
				}
			}
			return nil
		}))
		if found == 0 {
			t.Errorf("%s: got no IDs; want those that it names", dir)
		}
	}
}

func TestFindIDs(t *testing.T) {
	for code, want := range map[string][]string{
		`const id = "store-ful"`:                                      {"store-ful"},
		`_ = has(list, "store-ful")`:                                  {"store-ful"},
		`_ = c.ID == "stoped" || "exitted" != c.ID`:                   {"exitted", "stoped"},
		`switch c.ID { case "stoped", "exitted": show("text") }`:      {"exitted", "stoped"},
		`_ = admin.Condition{ID: "stoped", Text: "text"}`:             {"stoped"},
		`_ = []string{"store-full", "stoped"}`:                        {"stoped", "store-full"},
		`_ = map[string]string{"stopped": "text", "exitted": "text"}`: {"exitted", "stopped"},
		`_ = c.ID == "" || c.Name == "text" || has("read-only")`:      nil,
	} {
		file := testkit.Must(parser.ParseFile(token.NewFileSet(), "", "package p; func f() {"+code+"}", parser.SkipObjectResolution))
		testkit.EqualSlices(t, code, findIDs(file), want)
	}
}

func isDeclared(id string) bool { return Lookup(id).ID == id }

// findIDs returns the strings of a file that are meant as IDs, sorted. A hyphenated string counts
// wherever it is. Any other counts if it meets a field named ID, or is listed beside a declared ID.
func findIDs(file *ast.File) (ids []string) {
	ast.Inspect(file, func(node ast.Node) bool {
		switch node := node.(type) {
		case *ast.BasicLit:
			if text := textOf(node); hyphenated.MatchString(text) {
				ids = append(ids, text)
			}
		case *ast.BinaryExpr:
			isComparison := node.Op == token.EQL || node.Op == token.NEQ
			if isComparison && (isIDField(node.X) || isIDField(node.Y)) {
				ids = append(ids, textOf(node.X), textOf(node.Y))
			}
		case *ast.SwitchStmt:
			if isIDField(node.Tag) {
				ids = append(ids, listCases(node)...)
			}
		case *ast.CompositeLit:
			ids = append(ids, findListedIDs(node)...)
		}
		return true
	})
	ids = slices.DeleteFunc(ids, func(id string) bool { return id == "" || slices.Contains(otherWords, id) })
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

// findListedIDs returns the ID of an admin.Condition, or all keys or elements if one is a declared ID.
func findListedIDs(literal *ast.CompositeLit) []string {
	var texts []string
	for _, e := range literal.Elts {
		if pair, ok := e.(*ast.KeyValueExpr); ok {
			if types.ExprString(literal.Type) == "admin.Condition" && types.ExprString(pair.Key) == "ID" {
				return []string{textOf(pair.Value)}
			}
			e = pair.Key
		}
		texts = append(texts, textOf(e))
	}
	if !slices.ContainsFunc(texts, isDeclared) {
		return nil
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
