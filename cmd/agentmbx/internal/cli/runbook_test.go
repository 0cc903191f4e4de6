package cli

import (
	"fmt"
	"io"
	"io/fs"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
)

// These patterns find commands in documents, either in code blocks or inline. An inline
// command may lack its arguments.
var (
	documentedLine   = regexp.MustCompile(`(?m)^(?: *|.*\$\(| *(?:\w+)?\$ |.*\| | *sudo (?:-u \w+ )?| *railway ssh -- )(?:bin/)?agentmbx ([a-z]+(?: [^0-9\n].*)?)$`)
	documentedInline = regexp.MustCompile("`(?:bin/)?agentmbx ([a-z][^`]*)`")
	documentedBlock  = regexp.MustCompile("(?ms)^ *```.*?^ *```$")
	quotedText       = regexp.MustCompile(`"[^"]*"|'[^']*'|\$\([^)]*\)`)
	shellEnd         = regexp.MustCompile(`(^|\s)(\|\|?|&&?|#|[<>]|>>|;|2>)(\s.*)?$|\s(#|<<<|>).*$|[;)].*$`)
)

// Every command in README.md and docs must exist and accept the flags shown. Commands in
// code blocks must also have valid arguments.
func TestDocumentedCommands(t *testing.T) {
	docs := []string{"README.md"}
	err := fs.WalkDir(os.DirFS("../../../.."), "docs", func(path string, d fs.DirEntry, err error) error {
		made := path == "docs/reference/tui.md" || strings.HasPrefix(path, "docs/reference/cli/") // generated pages
		if err == nil && strings.HasSuffix(path, ".md") && !made {
			docs = append(docs, path)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	found := 0
	for _, name := range docs {
		b, err := os.ReadFile("../../../../" + name)
		if err != nil {
			t.Fatal(err)
		}
		prose := documentedBlock.ReplaceAllStringFunc(string(b), func(block string) string {
			for _, m := range documentedLine.FindAllStringSubmatch(block, -1) {
				found++
				if err := documentedCommands(m[1], true); err != nil {
					t.Errorf("%s: agentmbx %s: %v", name, m[1], err)
				}
			}
			return ""
		})
		for _, m := range documentedInline.FindAllStringSubmatch(prose, -1) {
			found++
			if err := documentedCommands(m[1], false); err != nil {
				t.Errorf("%s: `agentmbx %s`: %v", name, m[1], err)
			}
		}
	}
	if found < 100 {
		t.Errorf("got %d commands in the documents; want all of them", found)
	}
}

// documentedCommands checks line against the command tree. If whole is set, it also checks
// the arguments.
func documentedCommands(line string, whole bool) error {
	line = quotedText.ReplaceAllString(strings.NewReplacer(`\|`, "|", "\n", " ", "…", "", " N", " 17").Replace(line), "17")
	line = shellEnd.ReplaceAllString(line, "")
	var args []string
	for _, w := range strings.Fields(line) {
		w = strings.Trim(w, "[]{}\\,")
		w, _, _ = strings.Cut(w, "|") // take the first alternative
		if w != "" {
			args = append(args, w)
		}
	}
	root := newRoot(cmdutil.Streams{In: strings.NewReader(""), Out: io.Discard, Err: io.Discard})
	root.InitDefaultHelpCmd()
	root.InitDefaultCompletionCmd()
	cmd, rest, err := root.Find(args)
	if err != nil {
		return err
	}
	if err := cmd.ParseFlags(rest); err != nil && !strings.Contains(err.Error(), "help requested") {
		return err
	}
	left := cmd.Flags().Args()
	if cmd.HasSubCommands() && len(left) > 0 && strings.ToLower(left[0]) == left[0] {
		return fmt.Errorf("%s has no command %s", cmd.CommandPath(), left[0])
	}
	if whole && cmd.Args != nil && !cmd.HasSubCommands() {
		return cmd.Args(cmd, left)
	}
	return nil
}
