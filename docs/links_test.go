package docs_test

import (
	"net/url"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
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

// Every link must point to an existing file and, if it has an anchor, to an existing heading.
func TestLinks(t *testing.T) {
	t.Parallel()
	all := pages(t)
	byName := make(map[string]page)
	for _, p := range all {
		byName[p.name] = p
	}
	checked := 0
	for _, p := range all {
		for _, to := range p.links() {
			checked++
			file, anchor, _ := strings.Cut(to, "#")
			name := p.name
			if file != "" {
				name = path.Join(path.Dir(p.name), file)
			}
			if _, err := os.Stat(filepath.Join(root, filepath.FromSlash(name))); err != nil {
				t.Errorf("%s: the link to %s: there is no %s", p.name, to, name)
				continue
			}
			if other, is := byName[name]; anchor != "" && is && !slices.Contains(other.anchors(), anchor) {
				t.Errorf("%s: the link to %s: %s has no such heading", p.name, to, name)
			}
		}
	}
	if checked < 50 {
		t.Errorf("got %d links; want all of them", checked)
	}
}

// Every document must be reachable by links from README.md.
func TestEveryDocumentIsReachable(t *testing.T) {
	t.Parallel()
	all := pages(t)
	byName := make(map[string]page)
	for _, p := range all {
		byName[p.name] = p
	}
	reached := map[string]bool{"README.md": true}
	for todo := []string{"README.md"}; len(todo) > 0; todo = todo[1:] {
		p := byName[todo[0]]
		for _, to := range p.links() {
			file, _, _ := strings.Cut(to, "#")
			name := path.Join(path.Dir(p.name), file)
			if _, is := byName[name]; is && !reached[name] {
				reached[name] = true
				todo = append(todo, name)
			}
		}
	}
	var lost []string
	for _, p := range all {
		if !reached[p.name] {
			lost = append(lost, p.name)
		}
	}
	if len(lost) > 0 {
		t.Errorf("no links lead from README.md to %d documents: %v", len(lost), lost[:min(len(lost), 5)])
	}
}
