package relay_test

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// LogOps lists exactly the kinds of entry that the source names. The test relies on a
// convention: a kind is a literal or a constant of the same package, and is given to a
// parameter, field or variable named op. It does not see a kind that is computed.
func TestLogOpsMatchesTheSource(t *testing.T) {
	t.Parallel()
	files := parseProduct(t, ".", "../admin", "../cmd")

	positions := map[string][]int{}    // of op, by a function's name or a struct's package and name
	constants := map[string]ast.Expr{} // by package and name
	for _, file := range files {
		ast.Inspect(file, func(n ast.Node) bool {
			switch n := n.(type) {
			case *ast.FuncDecl:
				positions[n.Name.Name] = append(positions[n.Name.Name], positionOfOp(n.Type.Params))
			case *ast.TypeSpec:
				if s, ok := n.Type.(*ast.StructType); ok {
					positions[file.Name.Name+"."+n.Name.Name] = []int{positionOfOp(s.Fields)}
				}
			case *ast.GenDecl:
				for _, spec := range n.Specs {
					if v, ok := spec.(*ast.ValueSpec); ok && n.Tok == token.CONST {
						for i, value := range v.Values {
							constants[file.Name.Name+"."+v.Names[i].Name] = value
						}
					}
				}
			}
			return true
		})
	}

	found := map[string]bool{}
	for _, file := range files {
		add := func(e ast.Expr) {
			if id, ok := e.(*ast.Ident); ok {
				e = constants[file.Name.Name+"."+id.Name]
			}
			if lit, ok := e.(*ast.BasicLit); ok && lit.Kind == token.STRING && lit.Value != `""` {
				found[testkit.Must(strconv.Unquote(lit.Value))] = true
			}
		}
		addArguments := func(to string, arguments []ast.Expr) {
			for i, e := range arguments {
				if slices.Contains(positions[to], i) {
					add(e)
				}
			}
		}
		ast.Inspect(file, func(n ast.Node) bool {
			switch n := n.(type) {
			case *ast.CallExpr:
				addArguments(lastName(n.Fun), n.Args)
			case *ast.CompositeLit:
				addArguments(file.Name.Name+"."+lastName(n.Type), n.Elts)
			case *ast.KeyValueExpr:
				if lastName(n.Key) == "op" {
					add(n.Value)
				}
			case *ast.AssignStmt:
				for i, value := range n.Rhs {
					if lastName(n.Lhs[i]) == "op" {
						add(value)
					}
				}
			}
			return true
		})
	}
	testkit.EqualSlices(t, "LogOps", relay.LogOps(), slices.Sorted(maps.Keys(found)))
}

// parseProduct parses the Go files below dirs, except tests and the helpers that fill
// test stores.
func parseProduct(t *testing.T, dirs ...string) (files []*ast.File) {
	t.Helper()
	for _, dir := range dirs {
		testkit.NoError(t, filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
			switch {
			case err != nil:
				return err
			case slices.Contains([]string{"storetest", "testdb", "testdata"}, d.Name()):
				return fs.SkipDir
			case !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go"):
				return nil
			}
			file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
			files = append(files, file)
			return err
		}))
	}
	return files
}

// positionOfOp returns the index of the parameter or field named op, or -1.
func positionOfOp(list *ast.FieldList) int {
	var names []string
	for _, field := range list.List {
		for _, name := range field.Names {
			names = append(names, name.Name)
		}
	}
	return slices.Index(names, "op")
}

// lastName returns b for the expressions b and a.b, and "" for any other.
func lastName(e ast.Expr) string {
	switch e := e.(type) {
	case *ast.Ident:
		return e.Name
	case *ast.SelectorExpr:
		return e.Sel.Name
	}
	return ""
}
