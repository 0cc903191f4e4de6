package main

import (
	"bytes"
	"errors"
	"fmt"
	"go/ast"
	"go/build"
	"go/doc"
	"go/parser"
	"go/token"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// scriptsTest runs the files in testdata/script as its subtests, except those that
// MBX_TEST_SKIP_SCRIPTS names.
const scriptsTest = "TestScripts"

var (
	testName        = regexp.MustCompile(`^(Test|Fuzz)($|[^a-z])`)
	modulePath      = regexp.MustCompile(`(?m)^module (\S+)`)
	scriptKinds     = regexp.MustCompile(`(?m)^# test:(.*)`)
	scriptCondition = regexp.MustCompile(`\[!?(race|short)\]`)
)

type scanner struct {
	root  string
	files *token.FileSet
	users users
	tests []test
}

// scan returns the tests of every module under root that this system can compile,
// including integration tests.
func scan(root string) ([]test, error) {
	s := scanner{root: root, files: token.NewFileSet(), users: users{}}
	if err := s.scanFolder(test{dir: "."}); err != nil {
		return nil, err
	}
	sized := s.users.ofSize()
	for _, t := range s.tests {
		if sized[t.importPath+"."+t.name] {
			t.kinds["sized"] = true
		}
	}
	return s.tests, nil
}

// scanFolder scans pkg.dir and the folders in it. pkg has what the package's tests share.
func (s *scanner) scanFolder(pkg test) error {
	dir := filepath.Join(s.root, pkg.dir)
	goMod, err := os.ReadFile(filepath.Join(dir, "go.mod"))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if m := modulePath.FindSubmatch(goMod); m != nil {
		pkg.module, pkg.importPath = pkg.dir, string(m[1])
	}
	entries, err := os.ReadDir(dir)
	if err != nil {
		return err
	}

	pkg.kinds = set{}
	first := len(s.tests)
	for _, entry := range entries {
		if path.Ext(entry.Name()) == ".go" {
			if err := s.scanFile(pkg, entry.Name()); err != nil {
				return fmt.Errorf("%s: %w", path.Join(pkg.dir, entry.Name()), err)
			}
		}
	}
	for _, t := range s.tests[first:] {
		maps.Copy(t.kinds, pkg.kinds)
	}

	for _, entry := range entries {
		child := pkg
		child.dir, child.importPath = path.Join(pkg.dir, entry.Name()), path.Join(pkg.importPath, entry.Name())
		if entry.IsDir() && isSource(child.dir) {
			if err := s.scanFolder(child); err != nil {
				return err
			}
		}
	}
	return nil
}

func isSource(dir string) bool {
	name := path.Base(dir)
	if name[0] == '.' || name[0] == '_' {
		return dir == ".ci"
	}
	isOutput := slices.Contains([]string{"bin", "data", "dist", "dist-files"}, dir)
	return !isOutput && name != "testdata" && name != "node_modules"
}

func (s *scanner) scanFile(pkg test, name string) error {
	dir := filepath.Join(s.root, pkg.dir)
	system := build.Default
	system.BuildTags = []string{"integration"}
	if compiled, err := system.MatchFile(dir, name); err != nil || !compiled {
		return err
	}
	source, err := os.ReadFile(filepath.Join(dir, name))
	if err != nil {
		return err
	}
	hasTests := strings.HasSuffix(name, "_test.go")
	supportsTests := strings.Contains(path.Base(pkg.dir), "test") || bytes.Contains(source, []byte(`"testing"`))
	if !hasTests && !supportsTests {
		return nil
	}
	file, err := parser.ParseFile(s.files, name, source, parser.ParseComments|parser.SkipObjectResolution)
	if err != nil {
		return err
	}
	s.users.addFile(pkg.importPath, file)
	if !hasTests {
		return nil
	}
	return s.addTests(pkg, file)
}

func (s *scanner) addTests(pkg test, file *ast.File) error {
	ofFile, ofComment, err := readDirectives(file, pkg.kinds)
	if err != nil {
		return err
	}
	for _, fn := range testFunctions(file) {
		t := pkg
		t.name, t.kinds = fn.Name.Name, maps.Clone(ofFile)
		maps.Copy(t.kinds, ofComment[fn.Doc])
		delete(ofComment, fn.Doc)
		if startsGoroutine(fn) {
			t.kinds["race"] = true
		}
		if t.name != scriptsTest {
			s.tests = append(s.tests, t)
		} else if err := s.addScripts(t); err != nil {
			return err
		}
	}
	for _, comment := range file.Comments {
		if ofComment[comment] != nil {
			return fmt.Errorf("line %d: the directive is not directly above a test", s.files.Position(comment.End()).Line)
		}
	}
	return nil
}

// readDirectives returns the kinds that a file declares for itself and for single tests.
// It adds those for the whole package to ofPackage.
func readDirectives(file *ast.File, ofPackage set) (ofFile set, ofComment map[*ast.CommentGroup]set, err error) {
	ofFile, ofComment = set{}, map[*ast.CommentGroup]set{}
	for _, comment := range file.Comments {
		own := set{}
		for _, line := range comment.List {
			words, isDirective := strings.CutPrefix(line.Text, "//test:")
			if !isDirective {
				continue
			}
			switch scope, kinds, _ := strings.Cut(words, " "); scope {
			case "package":
				err = ofPackage.addKinds(kinds)
			case "file":
				err = ofFile.addKinds(kinds)
			default:
				ofComment[comment] = own
				err = own.addKinds(words)
			}
			if err != nil {
				return nil, nil, err
			}
		}
	}
	return ofFile, ofComment, nil
}

// testFunctions returns the functions that go test runs. It only compiles an example without output.
func testFunctions(file *ast.File) (found []*ast.FuncDecl) {
	examples := set{}
	for _, e := range doc.Examples(file) {
		examples["Example"+e.Name] = e.Output != "" || e.EmptyOutput
	}
	for _, decl := range file.Decls {
		fn, ok := decl.(*ast.FuncDecl)
		if !ok || fn.Recv != nil || fn.Name.Name == "TestMain" {
			continue
		}
		if testName.MatchString(fn.Name.Name) || examples[fn.Name.Name] {
			found = append(found, fn)
		}
	}
	return found
}

func (s *scanner) addScripts(parent test) error {
	dir := os.DirFS(filepath.Join(s.root, parent.dir, "testdata", "script"))
	names, err := fs.Glob(dir, "*.txtar")
	if err != nil {
		return err
	}
	if len(names) == 0 { // an ordinary test with this name
		s.tests = append(s.tests, parent)
	}
	for _, name := range names {
		script, err := fs.ReadFile(dir, name)
		if err != nil {
			return err
		}
		t := parent
		t.name, t.kinds = scriptsTest+"/"+strings.TrimSuffix(name, ".txtar"), maps.Clone(parent.kinds)
		for _, m := range scriptKinds.FindAllSubmatch(script, -1) {
			if err := t.kinds.addKinds(string(m[1])); err != nil {
				return fmt.Errorf("%s: %w", name, err)
			}
		}
		if scriptCondition.Match(script) {
			t.kinds["sized"] = true
		}
		s.tests = append(s.tests, t)
	}
	return nil
}
