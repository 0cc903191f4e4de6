package compat

//test:file api

import (
	"cmp"
	"go/ast"
	"go/constant"
	"go/types"
	"maps"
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
var parsersAndTools = regexp.MustCompile(`/(wire|server|relayclient|client|lan|load|bench|\w+test)$`)

// namedObjects returns the JSON fields of a build's exported types, by package and name.
func namedObjects(t *testing.T, b build) map[string]set {
	objects := map[string]set{}
	for _, p := range load(t, b) {
		for _, name := range p.Types.Scope().Names() {
			if obj, ok := p.Types.Scope().Lookup(name).(*types.TypeName); ok && obj.Exported() {
				objects[p.PkgPath+"."+name] = jsonFields(obj.Type())
			}
		}
	}
	return objects
}

// TestJSONFields compares struct tags. A type may be renamed or moved, but needs a successor with
// all its fields. An exported type that keeps its name is its own successor.
func TestJSONFields(t *testing.T) {
	var successors []set
	for _, p := range load(t, current) {
		successors = slices.AppendSeq(successors, maps.Values(jsonObjects(p)))
	}
	var changes []string
	compared := 0
	compare := func(where string, fields set, candidates []set) {
		missing := fields.without(nil)
		for _, candidate := range candidates {
			if m := fields.without(candidate); len(m) < len(missing) {
				missing = m
			}
		}
		for _, field := range missing {
			changes = append(changes, where+": JSON field "+field)
		}
		compared += len(fields)
	}

	named := namedObjects(t, current)
	for name, fields := range namedObjects(t, release) {
		if own, kept := named[name]; kept {
			compare(name, fields, []set{own})
		} else {
			compare(name, fields, successors)
		}
	}
	for _, p := range load(t, release) {
		if parsersAndTools.MatchString(p.PkgPath) {
			continue
		}
		for expr, fields := range jsonObjects(p) {
			compare(strings.TrimPrefix(p.Fset.Position(expr.Pos()).String(), release.source+"/"), fields, successors)
		}
	}
	if compared < 2000 {
		t.Fatalf("the release has %d fields; want at least 2000", compared)
	}
	slices.Sort(changes)
	requireIntended(t, changes)
}
