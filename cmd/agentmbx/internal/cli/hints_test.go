package cli

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/clitest"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// Every command that a message names must exist, and have its required arguments and flags.
// That includes the next step of each condition.
func TestHintedCommands(t *testing.T) {
	t.Parallel()
	found := 0
	for position, text := range programTexts(t, false) {
		if text == relay.DamageProblem { // a released constant, whose value must not change
			text += " FILE"
		}
		for _, words := range clitest.FindHints(text) {
			found++
			if _, _, err := clitest.ParseHint(Tree(), words); err != nil {
				t.Errorf("%s: agentmbx %s: %v", position, strings.Join(words, " "), err)
			}
		}
	}
	if found < 200 {
		t.Errorf("got %d hints; want all of them", found)
	}
}

func TestHintCheckFindsMistakes(t *testing.T) {
	t.Parallel()
	for text, valid := range map[string]bool{
		"run agentmbx relay backup to keep this store":           true,
		"see agentmbx relay admin jobs runs %s, then try again":  true,
		"run agentmbx relay admin hosts revoke %s --reason TEXT": true,
		"run agentmbx relay admin hosts revoke %s":               false,
		"check it again with agentmbx relay verify, or":          false,
		"check it with agentmbx relay admin alerts test again":   false,
		"run agentmbx relay admin backup-now":                    false,
		"run agentmbx relay backup --now":                        false,
	} {
		hints := clitest.FindHints(text)
		testkit.Equal(t, "the hints in "+text, len(hints), 1)
		_, _, err := clitest.ParseHint(Tree(), hints[0])
		testkit.Equal(t, text, err == nil, valid)
	}
}

// programTexts returns the program's strings by their position. It joins concatenations, and
// omits help texts, which have their own tests. With onRailway, it omits the advice for other places.
func programTexts(t *testing.T, onRailway bool) map[token.Position]string {
	texts, files := map[token.Position]string{}, token.NewFileSet()
	testkit.NoError(t, filepath.WalkDir("../../../..", func(path string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		isProgram := strings.HasSuffix(path, ".go") && !strings.HasSuffix(path, "_test.go")
		if entry.IsDir() && slices.Contains([]string{".git", ".ci"}, entry.Name()) { // in a worktree, .git is a file
			return fs.SkipDir
		} else if !isProgram {
			return nil
		}
		file, err := parser.ParseFile(files, path, nil, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		var visit func(ast.Node) bool
		visit = func(n ast.Node) bool {
			if call, ok := n.(*ast.CallExpr); ok && onRailway && types.ExprString(call.Fun) == "display.Advice" {
				ast.Inspect(call.Args[1], visit)
				return false
			}
			if field, ok := n.(*ast.KeyValueExpr); ok {
				name, isField := field.Key.(*ast.Ident)
				if !isField { // the key of a map may name a command
					ast.Inspect(field.Value, visit)
				}
				return isField && !slices.Contains([]string{"Use", "Short", "Long", "Example"}, name.Name)
			}
			if literal, ok := n.(*ast.BasicLit); ok {
				texts[files.Position(n.Pos())] = joinText(literal)
			} else if sum, ok := n.(*ast.BinaryExpr); ok && sum.Op == token.ADD {
				texts[files.Position(n.Pos())] = joinText(sum)
				inspectOperands(sum, visit)
				return false
			}
			return true
		}
		ast.Inspect(file, visit)
		return nil
	}))
	return texts
}

// inspectOperands visits the parts of a concatenation that joinText omits, such as calls with their own strings.
func inspectOperands(e ast.Expr, visit func(ast.Node) bool) {
	switch e := e.(type) {
	case *ast.BasicLit:
	case *ast.BinaryExpr:
		inspectOperands(e.X, visit)
		inspectOperands(e.Y, visit)
	default:
		ast.Inspect(e, visit)
	}
}

// joinText returns the text of a string expression, with %s for each part that is not a literal.
func joinText(e ast.Expr) string {
	switch e := e.(type) {
	case *ast.BasicLit:
		if text, err := strconv.Unquote(e.Value); err == nil {
			return text
		}
	case *ast.BinaryExpr:
		return joinText(e.X) + joinText(e.Y)
	}
	return "%s"
}
