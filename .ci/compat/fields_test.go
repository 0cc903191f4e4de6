package compat

//test:file api

import (
	"cmp"
	"go/ast"
	"go/constant"
	"go/types"
	"maps"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"golang.org/x/tools/go/packages"
)

// jsonFields returns the tagged JSON fields of a struct and of the structs it embeds.
// A field that is never omitted has a second entry, so adding omitempty is a change.
func jsonFields(typ types.Type) set {
	if p, ok := types.Unalias(typ).(*types.Pointer); ok {
		typ = p.Elem()
	}
	fields := set{}
	s, ok := typ.Underlying().(*types.Struct)
	if !ok {
		return fields
	}
	for i := range s.NumFields() {
		tag := reflect.StructTag(s.Tag(i)).Get("json")
		name, options, _ := strings.Cut(tag, ",")
		if name == "" && s.Field(i).Embedded() {
			maps.Copy(fields, jsonFields(s.Field(i).Type()))
		} else if tag != "" && tag != "-" {
			name = cmp.Or(name, s.Field(i).Name())
			fields[name] = true
			if !strings.Contains(options, "omit") {
				fields[name+" (always present)"] = true
			}
		}
	}
	return fields
}

// TestExportedJSONFields compares struct tags, which apidiff ignores.
func TestExportedJSONFields(t *testing.T) {
	requireKeptInSource(t, 1000, func(b build) set {
		found := set{}
		for _, p := range load(t, b) {
			for _, name := range p.Types.Scope().Names() {
				if obj, ok := p.Types.Scope().Lookup(name).(*types.TypeName); ok && obj.Exported() && importable(p) {
					for field := range jsonFields(obj.Type()) {
						found[p.PkgPath+"."+name+": JSON field "+field] = true
					}
				}
			}
		}
		return found
	})
}

// jsonObjects returns the fields of each tagged struct and map[string]any literal in p.
func jsonObjects(p *packages.Package) map[ast.Expr]set {
	objects := map[ast.Expr]set{}
	for expr, tv := range p.TypesInfo.Types {
		fields := set{}
		if _, ok := expr.(*ast.StructType); ok {
			fields = jsonFields(tv.Type)
		} else if lit, ok := expr.(*ast.CompositeLit); ok && tv.Type.String() == "map[string]any" {
			for _, element := range lit.Elts {
				if key := p.TypesInfo.Types[element.(*ast.KeyValueExpr).Key].Value; key != nil {
					fields[constant.StringVal(key)] = true
				}
			}
		}
		if len(fields) > 0 {
			objects[expr] = fields
		}
	}
	return objects
}

// The private structs of these packages are test support or protocol parsers, which may
// be rewritten freely. TestResponses and TestInterop check the protocol.
var parsersAndTools = regexp.MustCompile(`/(wire|server|relayclient|lan|load|bench|\w+test)$`)

// logFlags is a released struct that was never encoded. It has tags only because it embeds
// admin.LogFilter, which TestExportedJSONFields covers.
const logFlags = "5955e4d/cmd/agentmbx/internal/cli/connect/log.go:33:15"

// hostPage is a released struct that was only decoded. A streaming parser now reads the same
// members, which the tests of parseHosts cover.
const hostPage = "5955e4d/cmd/agentmbx/internal/cli/admincmd/bulk_hosts.go:120:12"

// TestPrivateJSONFields covers types that may be renamed or moved, such as those behind
// --json. Each needs a successor with all its fields: in the same package, in one that its
// aliases lead to, or in a new one.
func TestPrivateJSONFields(t *testing.T) {
	objects := map[*packages.Package]map[ast.Expr]set{}
	for _, p := range load(t, current) {
		objects[p] = jsonObjects(p)
	}
	for _, release := range releases {
		checkPrivateFields(t, release, objects)
	}
}

// mergedPackages names the package that has taken over the types of a deleted internal one.
var mergedPackages = map[string]string{"admin/internal/alerting": "admin/internal/health"}

// typeHomes returns path, the package that it was merged into, and the packages of the types
// that its aliases name.
func typeHomes(pkgs []*packages.Package, path string) set {
	homes := set{path: true}
	for from, to := range mergedPackages {
		if module, found := strings.CutSuffix(path, from); found {
			homes[module+to] = true
		}
	}
	for _, p := range pkgs {
		if p.PkgPath != path {
			continue
		}
		for _, name := range p.Types.Scope().Names() {
			obj, isType := p.Types.Scope().Lookup(name).(*types.TypeName)
			if !isType {
				continue
			}
			if target, ok := types.Unalias(obj.Type()).(*types.Named); ok && inModule(target.Obj().Pkg()) {
				homes[target.Obj().Pkg().Path()] = true
			}
		}
	}
	return homes
}

func checkPrivateFields(t *testing.T, release build, objects map[*packages.Package]map[ast.Expr]set) {
	released := set{}
	for _, p := range load(t, release) {
		released[p.PkgPath] = true
	}
	for _, old := range load(t, release) {
		if parsersAndTools.MatchString(old.PkgPath) {
			continue
		}
		var successors []set
		homes := typeHomes(load(t, current), old.PkgPath)
		for _, p := range load(t, current) {
			if homes[p.PkgPath] || !released[p.PkgPath] {
				successors = slices.AppendSeq(successors, maps.Values(objects[p]))
			}
		}
		for expr, fields := range jsonObjects(old) {
			missing := fields.without(nil)
			for _, successor := range successors {
				if m := fields.without(successor); len(m) < len(missing) {
					missing = m
				}
			}
			where := strings.TrimPrefix(old.Fset.Position(expr.Pos()).String(), filepath.Dir(release.source)+"/")
			if len(missing) > 0 && where != logFlags && where != hostPage {
				t.Errorf("removed or changed: JSON fields %q, released in %s", missing, where)
			}
		}
	}
}
