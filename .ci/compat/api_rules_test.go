package compat

//test:file api

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"slices"
	"strings"
	"testing"

	"golang.org/x/exp/apidiff"
	"golang.org/x/tools/go/packages"
)

// The tests in this file apply incompatibleChanges to a small module. Its package relay has
// movable and staying, and its package admin uses relay's types.
const (
	movable = `
type Counts struct { Accepted, Acked int64; Window; peak int }
func (c Counts) Sum() int64 { return 0 }
func (c *Counts) Reset(hard bool) {}
type Window struct{ Seconds int }
func (Window) Elapsed() bool { return false }
type Observer interface{ Observe(Counts); Flush() error }
type Event interface{ event() }
type Started struct{}
func (Started) event() {}
type Stopped struct{}
type Level int32
type Hook func(Counts, ...string)
type Feed chan Counts
type Page[T any] struct{ Items []T; Next *Page[T] }
func (p Page[T]) First() (first T) { return }
type Tree struct{ Children map[string]*Tree; Detail detail }
type detail struct{ Depth int }
`
	aliases = `
type (
	Counts = stats.Counts
	Window = stats.Window
	Observer = stats.Observer
	Event = stats.Event
	Started = stats.Started
	Stopped = stats.Stopped
	Level = stats.Level
	Hook = stats.Hook
	Feed = stats.Feed
	Page[T any] = stats.Page[T]
	Tree = stats.Tree
)
`
	staying = `
const High Level = 2
const Version = 1
var Default Counts
type Relay struct{ Last Counts }
func (*Relay) List() Page[Counts] { panic(0) }
func Watch(Observer, interface{ Done(Level) }) {}
func Largest[T ~int | ~int64](T) {}
`
	dependent = `
type Totals = relay.Counts
type Status struct{ relay.Window; Recent relay.Page[relay.Level] }
type Ended struct{}
`
)

// A sampleModule is a set of type-checked packages, by import path.
type sampleModule map[string]*types.Package

func (m sampleModule) Import(path string) (*types.Package, error) { return m[path], nil }

func (m sampleModule) add(t *testing.T, dir, source string) *types.Package {
	t.Helper()
	path, fset := module+"/"+dir, token.NewFileSet()
	file, err := parser.ParseFile(fset, dir, source, 0)
	check(t, err)
	m[path], err = (&types.Config{Importer: m}).Check(path, fset, []*ast.File{file}, nil)
	check(t, err)
	return m[path]
}

// sampleAPI returns the importable packages of the sample, after edits, which are pairs of
// old and new text. If moved is true, the movable types are in an internal package.
func sampleAPI(t *testing.T, moved bool, edits ...string) []*types.Package {
	t.Helper()
	m, edit := sampleModule{}, strings.NewReplacer(edits...).Replace
	relay := movable + staying
	if moved {
		m.add(t, "relay/internal/stats", edit("package stats"+movable))
		relay = `import "` + module + `/relay/internal/stats"` + aliases + staying
	}
	return []*types.Package{
		m.add(t, "relay", edit("package relay\n"+relay)),
		m.add(t, "admin", edit("package admin\n"+`import "`+module+`/relay"`+dependent)),
	}
}

// layouts says where the types are in the release and in the working tree.
var layouts = map[string]struct{ wasMoved, isMoved bool }{
	"in place":             {false, false},
	"moved":                {false, true},
	"moved in the release": {true, true},
	"moved back":           {true, false},
}

func TestAPICheckAccepts(t *testing.T) {
	for name, edits := range map[string][]string{
		"no change":              nil,
		"a new field":            {"peak int", "peak int; Expired int64"},
		"a new method":           {"type Window struct", "func (Counts) Mean() {}\ntype Window struct"},
		"a private field":        {"peak int", "highest string"},
		"a private type renamed": {"detail", "extra"},
		"a closed interface":     {"{ event() }", "{ event(); At() }", "type Stopped struct", "func (Started) At() {}\ntype Stopped struct"},
		"a parameter renamed":    {"hard bool", "all bool"},
		"a new version":          {"Version = 1", "Version = 2"},
	} {
		for layout, l := range layouts {
			t.Run(name+"/"+layout, func(t *testing.T) {
				if got := incompatibleChanges(sampleAPI(t, l.wasMoved), sampleAPI(t, l.isMoved, edits...)); len(got) > 0 {
					t.Errorf("got %q; want no changes", got)
				}
			})
		}
	}
}

func TestAPICheckAcceptsAnotherNameBehindAnAlias(t *testing.T) {
	renamed := sampleAPI(t, true, "type Feed chan", "type Stream chan", "stats.Feed", "stats.Stream")
	if got := incompatibleChanges(sampleAPI(t, false), renamed); len(got) > 0 {
		t.Errorf("got %q; want no changes", got)
	}
}

func requireChange(t *testing.T, released, changed []*types.Package, want string) {
	t.Helper()
	got := incompatibleChanges(released, changed)
	if !slices.ContainsFunc(got, func(change string) bool { return strings.Contains(change, want) }) {
		t.Errorf("got %q; want a change with %q", got, want)
	}
}

// Each case is one that apidiff rejects if nothing moves.
func TestAPICheckRejects(t *testing.T) {
	for _, tt := range []struct{ name, old, new, want string }{
		{"a renamed field", "Acked", "Done", "Counts.Acked: removed"},
		{"a field's type", "Acked int64", "Acked int", "Counts.Acked: changed"},
		{"a field that is now promoted", "{ Depth int }", "{ inner }; type inner struct{ Depth int }", "Depth: removed"},
		{"a lost embedding", "; Window;", "; Window Window;", "Counts.Seconds: removed"},
		{"a lost embedding elsewhere", "relay.Window;", "Window relay.Window;", "Status.Seconds: removed"},
		{"a struct that is not comparable", "peak int", "peak []int", "Counts: old is comparable"},
		{"a field of a private type", "Depth", "Height", "detail.Depth: removed"},
		{"a removed method", "Sum()", "sum()", "Counts.Sum: removed"},
		{"a removed pointer method", "Reset(", "reset(", "Counts).Reset: removed"},
		{"a pointer receiver", "(c Counts)", "(c *Counts)", "Counts.Sum: removed"},
		{"a method's parameter", "hard bool", "hard int", "Reset: changed"},
		{"a grown interface", "Flush() error", "Flush() error; Close()", "Observer.Close: added"},
		{"a shrunk interface", "; Flush() error", "", "Observer.Flush: removed"},
		{"an interface that is now closed", "Flush() error", "Flush() error; seal()", "added unexported method"},
		{"a grown interface literal", "Done(Level)", "Done(Level); Close()", "Watch: changed"},
		{"a lost implementation", "func (Started) event() {}", "", "Started: no longer implements"},
		{"another kind of type", "Stopped struct{}", "Stopped int", "Stopped: changed"},
		{"a narrower number", "Level int32", "Level int8", "Level: changed"},
		{"a lost variadic", "...string", "[]string", "Hook: changed"},
		{"a channel's direction", "Feed chan", "Feed <-chan", "Feed: changed direction"},
		{"a map's key", "map[string]", "map[int]", "Tree.Children: changed"},
		{"a generic field", "Items []T", "Items []*T", "Page.Items: changed"},
		{"a generic method", "(first T)", "(first *T)", "First: changed"},
		{"a narrower constraint", "[T any]", "[T comparable]", "Page: changed"},
		{"a type argument", "Page[Counts]", "Page[Window]", "List: changed"},
		{"a constant's value", "Level = 2", "Level = 3", "High: value changed"},
		{"a constant's type", "High Level", "High", "High: changed"},
		{"a variable's type", "Default Counts", "Default Window", "Default: changed"},
		{"a variable that is now a function", "var Default Counts", "func Default() {}", "Default: changed from var to func"},
		{"a removed function", "func Watch", "func watch", "Watch: removed"},
		{"a removed type", "type Ended", "type ended", "Ended: removed"},
		{"an alias that is now a type", "Totals = relay", "Totals relay", "Totals: changed"},
		{"two types that are now one", "Ended struct{}", "Ended = relay.Stopped", "now the same type"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			report := apidiff.ModuleChanges(
				&apidiff.Module{Path: module, Packages: sampleAPI(t, false)},
				&apidiff.Module{Path: module, Packages: sampleAPI(t, false, tt.old, tt.new)})
			if !slices.ContainsFunc(report.Changes, func(c apidiff.Change) bool { return !c.Compatible }) {
				t.Errorf("apidiff accepts this change: %s", report)
			}
			for layout, l := range layouts {
				t.Run(layout, func(t *testing.T) {
					requireChange(t, sampleAPI(t, l.wasMoved), sampleAPI(t, l.isMoved, tt.old, tt.new), tt.want)
				})
			}
		})
	}
}

func TestAPICheckRejectsAFaultyMove(t *testing.T) {
	for _, tt := range []struct{ name, old, new, want string }{
		{"no alias", "Feed = stats.Feed", "", "Feed: removed"},
		{"a new type instead of an alias", "Counts = stats", "Counts stats", "Sum: removed"},
		{"an alias of another type", "Hook = stats.Hook", "Hook = stats.Feed", "Hook: changed"},
		{"a copy beside the moved type", "Started = stats.Started", "Started struct{}", "Started: no longer implements"},
		{"a signature with the copy", "Observer = stats.Observer", "Observer interface{ Observe(stats.Window); Flush() error }", "Observe: changed"},
		{"a narrower alias", "Page[T any] =", "Page[T comparable] =", "Page: changed"},
		{"an alias with another argument", "stats.Page[T]", "stats.Page[*T]", "Page: changed"},
		{"a private method that stays behind", "Started = stats.Started", "Started struct{}); func (Started) event() {}; type (", "Started: no longer implements"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			requireChange(t, sampleAPI(t, false), sampleAPI(t, true, tt.old, tt.new), tt.want)
		})
	}
}

func TestAPICheckRejectsARemovedPackage(t *testing.T) {
	empty := sampleModule{}.add(t, "driver", "package driver")
	requireChange(t, []*types.Package{empty}, nil, "driver: removed")
}

func TestPrivateFieldsMayFollowAnAlias(t *testing.T) {
	relay := sampleAPI(t, true)[0]
	got := typeHomes([]*packages.Package{{PkgPath: relay.Path(), Types: relay}}, relay.Path()).without(nil)
	if want := []string{module + "/relay", module + "/relay/internal/stats"}; !slices.Equal(got, want) {
		t.Errorf("got %q; want %q", got, want)
	}
}
