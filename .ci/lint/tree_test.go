// Package lint checks the repository's own rules: the direction of imports, wording, and
// that documents, scripts and release files name what exists. Run it with make lint.
//
// It reads the source as text and imports none of it, so it runs in seconds.
package lint

import (
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
)

const root = "../.."

// A file is a text file of the repository.
type file struct {
	name string // slash-separated path from root
	text string
}

func read(t *testing.T, name string) file {
	t.Helper()
	b, err := fs.ReadFile(os.DirFS(root), name)
	if err != nil {
		t.Fatal(err)
	}
	return file{name, string(b)}
}

// allNames lists the repository's files, without build output and installed packages.
var allNames = sync.OnceValues(func() (names []string, err error) {
	err = fs.WalkDir(os.DirFS(root), ".", func(name string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case !d.IsDir():
			names = append(names, name)
		case d.Name() == "node_modules", slices.Contains([]string{".git", "bin", "data", "dist", "dist-files"}, name):
			return fs.SkipDir
		}
		return nil
	})
	return names, err
})

// readAll reads the files whose names match. Finding none fails the test, so that a rule
// cannot pass by checking nothing.
func readAll(t *testing.T, match func(name string) bool) []file {
	t.Helper()
	names, err := allNames()
	if err != nil {
		t.Fatal(err)
	}
	var files []file
	for _, name := range names {
		if match(name) {
			files = append(files, read(t, name))
		}
	}
	if len(files) == 0 {
		t.Fatal("found no files to check")
	}
	return files
}

// isPage reports whether name is README.md or a document under docs.
func isPage(name string) bool {
	if name == "README.md" {
		return true
	}
	return strings.HasPrefix(name, "docs/") && path.Ext(name) == ".md" && !isTestdata(name)
}

func isMakefile(name string) bool { return name == "Makefile" || path.Ext(name) == ".mk" }

// isGo reports whether name is a Go file outside testdata and the tool modules.
func isGo(name string) bool {
	return path.Ext(name) == ".go" && !strings.HasPrefix(name, ".") && !isTestdata(name)
}

func isTest(name string) bool { return isGo(name) && strings.HasSuffix(name, "_test.go") }

// isCode reports whether name is a Go file of the program or of a package that supports tests.
func isCode(name string) bool { return isGo(name) && !isTest(name) }

// isProgram is like isCode, but leaves out the packages that support tests.
func isProgram(name string) bool { return isCode(name) && !supportsTests(path.Dir(name)) }

func isTestdata(name string) bool { return strings.Contains(name, "/testdata/") }

// supportsTests reports whether only tests and benchmarks may import the package in dir.
func supportsTests(dir string) bool {
	name := path.Base(dir)
	return strings.HasSuffix(name, "test") || strings.HasPrefix(name, "test") || name == "slowlink"
}

var tableRow = regexp.MustCompile(`(?m)^\| .* \|$`)

// tableRows returns the cells of every row of a page's tables.
func (f file) tableRows() (rows [][]string) {
	for _, row := range tableRow.FindAllString(f.text, -1) {
		rows = append(rows, strings.Split(strings.Trim(row, "|"), "|"))
	}
	return rows
}
