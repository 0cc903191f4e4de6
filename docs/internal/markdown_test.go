package docs_test

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// root is the repository's root, relative to this package.
const root = "../.."

// A page is a Markdown document, split into prose and code blocks.
type page struct {
	name   string // slash-separated path from root
	text   string
	blocks []block
	prose  string // the text with code blocks replaced by blank lines
}

// A block is a fenced code block.
type block struct {
	lang    string
	line    int // number of its first line, from 1
	text    string
	section string // the nearest heading above it
}

var fence = regexp.MustCompile("^( *)```(.*)$")

// read parses a page. An unclosed fence fails the test.
func read(t *testing.T, name string) page {
	t.Helper()
	b, err := os.ReadFile(filepath.Join(root, filepath.FromSlash(name)))
	if err != nil {
		t.Fatal(err)
	}
	p := page{name: name, text: string(b)}
	var in *block
	indent, section := "", ""
	var prose strings.Builder
	for i, line := range strings.Split(p.text, "\n") {
		m := fence.FindStringSubmatch(line)
		switch {
		case m == nil && in == nil:
			if title, is := heading(line); is {
				section = title
			}
			prose.WriteString(line)
		case m == nil:
			in.text += strings.TrimPrefix(line, indent) + "\n"
		case in == nil:
			in, indent = &block{lang: m[2], line: i + 2, section: section}, m[1]
		default:
			p.blocks = append(p.blocks, *in)
			in = nil
		}
		prose.WriteString("\n")
	}
	if in != nil {
		t.Fatalf("%s:%d: a fence that is not closed", name, in.line-1)
	}
	p.prose = prose.String()
	return p
}

// pages reads README.md and every document under docs.
func pages(t *testing.T) []page {
	t.Helper()
	all := []page{read(t, "README.md")}
	err := fs.WalkDir(os.DirFS(root), "docs", func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && d.Name() == "testdata":
			return fs.SkipDir
		case strings.HasSuffix(path, ".md"):
			all = append(all, read(t, path))
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	if len(all) < 8 {
		t.Fatalf("got %d documents; want all of them", len(all))
	}
	return all
}

// heading reports whether line is a heading, and returns its title.
func heading(line string) (title string, is bool) {
	marks, title, is := strings.Cut(line, " ")
	return strings.TrimSpace(title), is && marks != "" && strings.Trim(marks, "#") == ""
}

var headingPunct = regexp.MustCompile(`[^\p{L}\p{N}\s_-]`)

// anchors returns the anchors of a page's headings, spelt as on GitHub.
func (p page) anchors() []string {
	var list []string
	for line := range strings.Lines(p.prose) {
		title, is := heading(line)
		if !is {
			continue
		}
		name := strings.ToLower(title)
		name = strings.ReplaceAll(headingPunct.ReplaceAllString(name, ""), " ", "-")
		unique := name
		for n := 1; slices.Contains(list, unique); n++ {
			unique = name + "-" + string(rune('0'+n))
		}
		list = append(list, unique)
	}
	return list
}

// commandLine matches a line that looks like a shell command. selfNaming matches the
// program's name and version in its output, which is not a command.
var (
	commandLine = regexp.MustCompile(`^\s*(\w*\$ )?((bin/)?agentmbx|make|bin/\w+|curl|sudo|railway|systemctl|go (build|install|test|run)|git|docker) +\S`)
	selfNaming  = regexp.MustCompile(`^\s*agentmbx( \w+)? \d`)
)

func isCommand(line string) bool {
	return commandLine.MatchString(line) && !selfNaming.MatchString(line)
}
