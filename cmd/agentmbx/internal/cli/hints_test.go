package cli

import (
	"errors"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"io/fs"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/testkit"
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
		for _, words := range findHints(text) {
			found++
			if err := checkHint(words); err != nil {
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
		hints := findHints(text)
		testkit.Equal(t, text, len(hints) == 1 && checkHint(hints[0]) == nil, valid)
	}
}

// placeholder replaces a value that is known only at run time.
const placeholder = "17"

var (
	hintStart = regexp.MustCompile(`(?:^|[\s("'` + "`" + `])agentmbx ([a-z][^\n]*)`)
	hintEnd   = regexp.MustCompile("[,;:)`|<>]( .*)?$|[.'\"]+,?( .*)?$|[)`].*$| [(#|<>&{].*$|  .*$")
	// A variable is a formatting verb, a quoted value or a word in capitals.
	hintVariable = regexp.MustCompile(`%[-.0-9]*[a-z]|"[^" ]+[^"]*"|\b[A-Z][A-Z_]*\b`)
	// Text that is appended to a word is a suffix of the message, not an argument.
	appendedText = regexp.MustCompile(`([a-z])%s$`)
	// The sentence continues after a command with one of these words.
	proseWords = strings.Fields(`after afterwards again and as at before clears does first for from here if in instead is lists may
		needs now on once or prints regularly shows so that the then there to when which will with`)
	// These name the program or a command without asking the reader to run anything.
	notHint = regexp.MustCompile(`(an|by|replaces) agentmbx |'agentmbx evidence'|` +
		`^agentmbx (off-site|manual$|relay (writer|copy|·|\w+  )|evidence relay %s\n)`)
)

// findHints returns the arguments of each command in text.
func findHints(text string) (hints [][]string) {
	text = appendedText.ReplaceAllString(notHint.ReplaceAllString(text, ""), "$1")
	for {
		at := hintStart.FindStringSubmatchIndex(text)
		if at == nil {
			return hints
		}
		line := hintEnd.ReplaceAllString(hintVariable.ReplaceAllString(text[at[2]:at[3]], placeholder), "")
		words := strings.Fields(line)
		if end := slices.IndexFunc(words, func(word string) bool { return slices.Contains(proseWords, word) }); end >= 0 {
			words = words[:end]
		}
		if len(words) > 0 {
			hints = append(hints, words)
		}
		text = text[at[2]:]
	}
}

func checkHint(words []string) error {
	root := newRoot(cmdutil.Streams{In: strings.NewReader(""), Out: io.Discard, Err: io.Discard})
	root.InitDefaultHelpCmd()
	root.InitDefaultCompletionCmd()
	cmd, rest, err := root.Find(words)
	if err != nil {
		return err
	}
	cmd.InitDefaultHelpFlag()
	var given []string
	// A placeholder is no valid value for every flag, so only the names are parsed.
	if err := cmd.Flags().ParseAll(rest, func(flag *pflag.Flag, _ string) error { given = append(given, flag.Name); return nil }); err != nil {
		return err
	}
	args := cmd.Flags().Args()
	switch {
	case slices.Contains(given, "help"):
		return nil
	case cmd.HasSubCommands() && len(args) > 0 && args[0] == placeholder: // the subcommand is a variable
		return nil
	case cmd.HasSubCommands() && len(args) > 0:
		return errors.New(cmd.CommandPath() + " has no command " + args[0])
	}
	return errors.Join(cmd.ValidateArgs(args), checkHintedFlags(cmd, given))
}

func checkHintedFlags(cmd *cobra.Command, given []string) (err error) {
	cmd.Flags().VisitAll(func(flag *pflag.Flag) {
		if _, required := flag.Annotations[cobra.BashCompOneRequiredFlag]; required && !slices.Contains(given, flag.Name) {
			err = errors.Join(err, errors.New("it requires --"+flag.Name))
		}
	})
	return err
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
				return onRailway // a part may be a call with advice
			}
			return true
		}
		ast.Inspect(file, visit)
		return nil
	}))
	return texts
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
