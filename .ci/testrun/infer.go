package main

import (
	"go/ast"
	"path"
	"strings"
)

// Two kinds follow from a test's code, so that nobody can forget to declare them.

// startsGoroutine reports whether fn has a go statement, or calls a method such as WaitGroup.Go.
func startsGoroutine(fn *ast.FuncDecl) bool {
	for node := range ast.Preorder(fn) {
		switch node := node.(type) {
		case *ast.GoStmt:
			return true
		case *ast.SelectorExpr:
			if node.Sel.Name == "Go" {
				return true
			}
		}
	}
	return false
}

// users maps a name, such as testing.Short, to the top-level declarations that mention it.
// It has no type information: a method counts as a part of its type, and a local variable as
// the declaration that it hides. An extra user only makes a test run in one more pass.
type users map[string][]string

// ofSize returns the declarations that depend on -short or on the race detector, directly or
// through others.
func (u users) ofSize() set {
	found := set{}
	var visit func(name string)
	visit = func(name string) {
		for _, user := range u[name] {
			if !found[user] {
				found[user] = true
				visit(user)
			}
		}
	}
	for name := range u {
		if name == "testing.Short" || strings.HasSuffix(name, ".RaceDetector") {
			visit(name)
		}
	}
	return found
}

func (u users) addFile(pkg string, file *ast.File) {
	imports := map[string]string{}
	for _, spec := range file.Imports {
		imported := strings.Trim(spec.Path.Value, `"`)
		if spec.Name != nil {
			imports[spec.Name.Name] = imported
		} else {
			imports[path.Base(imported)] = imported
		}
	}
	add := func(user *ast.Ident, decl ast.Node) {
		if user.Name == "_" {
			return
		}
		for name := range mentions(decl, pkg, imports) {
			u[name] = append(u[name], pkg+"."+user.Name)
		}
	}
	ast.Inspect(file, func(node ast.Node) bool {
		switch node := node.(type) {
		case *ast.FuncDecl:
			add(receiverOrName(node), node)
		case *ast.TypeSpec:
			add(node.Name, node)
		case *ast.ValueSpec:
			for _, name := range node.Names {
				add(name, node)
			}
		default:
			return true
		}
		return false
	})
}

func receiverOrName(fn *ast.FuncDecl) *ast.Ident {
	if fn.Recv != nil && len(fn.Recv.List) > 0 {
		for node := range ast.Preorder(fn.Recv.List[0].Type) {
			if name, ok := node.(*ast.Ident); ok {
				return name
			}
		}
	}
	return fn.Name
}

// mentions returns the names in decl with their import paths, without selected fields and methods.
func mentions(decl ast.Node, pkg string, imports map[string]string) set {
	names, selected := set{}, map[*ast.Ident]bool{}
	for node := range ast.Preorder(decl) {
		switch node := node.(type) {
		case *ast.SelectorExpr:
			selected[node.Sel] = true
			if x, ok := node.X.(*ast.Ident); ok && imports[x.Name] != "" {
				names[imports[x.Name]+"."+node.Sel.Name] = true
			}
		case *ast.Ident:
			if !selected[node] {
				names[pkg+"."+node.Name] = true
			}
		}
	}
	return names
}
