package docs_test

import (
	"bytes"
	"fmt"
	"io/fs"
	"net/url"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"
)

var (
	link       = regexp.MustCompile(`\[[^\]]*\]\(([^)\s]+)\)`)
	inlineCode = regexp.MustCompile("`[^`\n]*`")
)

// links returns the targets of a page's links, except external ones.
func (p page) links() []string {
	var list []string
	for _, m := range link.FindAllStringSubmatch(inlineCode.ReplaceAllString(p.prose, ""), -1) {
		if u, err := url.Parse(m[1]); err == nil && u.Scheme == "" {
			list = append(list, m[1])
		}
	}
	return list
}

// A manual holds every page by name.
type manual map[string]page

func readManual(t *testing.T) manual {
	m := manual{}
	for _, p := range pages(t) {
		m[p.name] = p
	}
	return m
}

// check returns an error unless a link to the file and its optional anchor would work.
func (m manual) check(name, anchor string) error {
	if _, err := os.Stat(filepath.Join(root, filepath.FromSlash(name))); err != nil {
		return fmt.Errorf("there is no %s", name)
	}
	if p, isPage := m[name]; isPage && anchor != "" && !slices.Contains(p.anchors(), anchor) {
		return fmt.Errorf("%s has no heading #%s", name, anchor)
	}
	return nil
}

// Every link must point to an existing file and, if it has an anchor, to an existing heading.
func TestLinks(t *testing.T) {
	t.Parallel()
	manual := readManual(t)
	checked := 0
	for _, p := range manual {
		for _, to := range p.links() {
			checked++
			file, anchor, _ := strings.Cut(to, "#")
			name := p.name
			if file != "" {
				name = path.Join(path.Dir(p.name), file)
			}
			if err := manual.check(name, anchor); err != nil {
				t.Errorf("%s: the link to %s: %v", p.name, to, err)
			}
		}
	}
	if checked < 50 {
		t.Errorf("got %d links; want all of them", checked)
	}
}

// docPath matches a path into the manual, but not the end of a URL or of another word.
var docPath = regexp.MustCompile(`(?:^|[^\w/-]|\\n|\.\./|doc/agentmbx/)(docs/[\w./@-]*\w(?:#[\w-]+)?)`)

// otherDocPaths lists the files whose paths are not meant for this version of the manual.
var otherDocPaths = []string{
	".ci/compat/metrics_test.go", // reads the manuals of releases
	"docs/internal/links_test.go",
	"relay/wire/testdata/vectors/envelope.json", // the text of a signed message
}

// Messages, comments, scripts and configuration files must name pages that exist.
func TestPathsInEveryFile(t *testing.T) {
	t.Parallel()
	manual, checked := readManual(t), 0
	err := fs.WalkDir(os.DirFS(root), ".", func(name string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && (d.Name() == "node_modules" || slices.Contains([]string{".git", "bin", "data", "dist", "dist-files"}, name)):
			return fs.SkipDir
		case !d.Type().IsRegular() || slices.Contains(otherDocPaths, name):
			return nil
		}
		text, err := os.ReadFile(filepath.Join(root, name))
		if err != nil || !bytes.Contains(text, []byte("docs/")) || !utf8.Valid(text) {
			return err
		}
		for _, m := range docPath.FindAllStringSubmatch(string(text), -1) {
			checked++
			file, anchor, _ := strings.Cut(m[1], "#")
			if err := manual.check(file, anchor); err != nil {
				t.Errorf("%s: %v", name, err)
			}
		}
		return nil
	})
	if err != nil || checked < 100 {
		t.Errorf("got %d paths, %v; want all of them", checked, err)
	}
}

// The index must link to every page in the manual's folders. Deeper folders have their own index.
func TestIndexIsComplete(t *testing.T) {
	t.Parallel()
	listed := read(t, "docs/README.md").links()
	for _, p := range pages(t) {
		if strings.Count(p.name, "/") != 2 {
			continue
		}
		if !slices.Contains(listed, strings.TrimPrefix(p.name, "docs/")) {
			t.Errorf("docs/README.md does not list %s", p.name)
		}
	}
}

// Every document must be reachable by links from README.md.
func TestEveryDocumentIsReachable(t *testing.T) {
	t.Parallel()
	manual := readManual(t)
	reached := map[string]bool{"README.md": true}
	for todo := []string{"README.md"}; len(todo) > 0; todo = todo[1:] {
		p := manual[todo[0]]
		for _, to := range p.links() {
			file, _, _ := strings.Cut(to, "#")
			name := path.Join(path.Dir(p.name), file)
			if _, is := manual[name]; is && !reached[name] {
				reached[name] = true
				todo = append(todo, name)
			}
		}
	}
	var lost []string
	for _, p := range manual {
		if !reached[p.name] {
			lost = append(lost, p.name)
		}
	}
	if len(lost) > 0 {
		t.Errorf("no links lead from README.md to %d documents: %v", len(lost), lost[:min(len(lost), 5)])
	}
}
