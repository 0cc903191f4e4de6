package lint

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

const (
	stateKinds  = "relay/store/state/kinds.go"
	policyKinds = "relay/store/state/policy_kinds.go"
	factKinds   = "relay/host/internal/hostdb/facts.go"
)

func TestEveryRowNameHasRules(t *testing.T) {
	t.Parallel()
	constant := regexp.MustCompile(`(?m)^\t(\w+) += (".*")$`)
	for _, f := range []file{read(t, stateKinds), read(t, policyKinds), read(t, factKinds)} {
		seen := map[string]bool{}
		for _, m := range constant.FindAllStringSubmatch(f.text, -1) {
			name, value := m[1], m[2]
			if !regexp.MustCompile(`(?m)^\t\{[^,]*\b` + name + `\b`).MatchString(f.text) {
				t.Errorf("%s: %s is not in the list of kinds", f.name, name)
			}
			if seen[value] {
				t.Errorf("%s declares %s twice", f.name, value)
			}
			seen[value] = true
		}
		if len(seen) == 0 {
			t.Errorf("%s declares no names", f.name)
		}
	}
}

func TestSQLSpellsNoRowName(t *testing.T) {
	t.Parallel()
	spelled := regexp.MustCompile(`(FROM|INTO|JOIN|UPDATE|REPLACE) (state|facts)\b.*\bname\b([ (),=<>]|value|[A-Z]+)*'[a-z].*`)
	for _, f := range readAll(t, isProgram) {
		for _, sql := range spelled.FindAllString(f.text, -1) {
			t.Errorf("%s: %s: use a name from %s or %s", f.name, sql, stateKinds, factKinds)
		}
	}
}

// Stores accept any name, for the sake of other programs, so only the source can show an undeclared one.
func TestStateRowsAndPoliciesAreDeclared(t *testing.T) {
	t.Parallel()
	functions := map[string][]*ast.FuncDecl{} // by package
	for _, f := range readAll(t, isProgram) {
		parsed, err := parser.ParseFile(token.NewFileSet(), f.name, f.text, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		dir := path.Dir(f.name)
		for _, decl := range parsed.Decls {
			if fn, ok := decl.(*ast.FuncDecl); ok {
				functions[dir] = append(functions[dir], fn)
			}
		}
	}
	declared := read(t, stateKinds).text + read(t, policyKinds).text
	for dir, list := range functions {
		tracer := nameTracer{list, declared}
		for writer, argument := range stateWriters {
			for _, name := range tracer.traceCalls(writer, argument) {
				t.Errorf("%s writes the state row %s: declare it in %s", dir, name, stateKinds)
			}
		}
		for _, name := range tracer.tracePolicies() {
			t.Errorf("%s writes a policy of the kind %s: declare it in %s", dir, name, policyKinds)
		}
	}
}

// The relay reads the other columns of the list when it runs. These two describe code that has a case for each kind.
func TestPolicyRulesMatchTheCode(t *testing.T) {
	t.Parallel()
	list := read(t, policyKinds).text
	var merge string
	for _, f := range readAll(t, isProgram) {
		if strings.HasPrefix(f.name, "relay/store/revocation/merge") {
			merge += f.text
		}
	}
	refusals, restrictions := read(t, "backup/offsite/record_refusals.go").text, read(t, "backup/offsite/record_restrictions.go").text
	for rule, code := range map[string]string{"OwnStep": merge, "Refusal": refusals, "(?:Refusal|Restriction)": refusals + restrictions} {
		listed := policyNames(`(?m)^\t\{Policy(\w+),.* `+rule+`\b`, list)
		handled := policyNames(`\bstate\.Policy([A-Z]\w*)`, code)
		if len(listed) == 0 || !slices.Equal(listed, handled) {
			t.Errorf("%s gives the rule %s to %v, but the code has cases for %v", policyKinds, rule, listed, handled)
		}
	}
}

// policyNames returns the distinct first submatches of a pattern, in order.
func policyNames(pattern, text string) (names []string) {
	for _, m := range regexp.MustCompile(pattern).FindAllStringSubmatch(text, -1) {
		names = append(names, m[1])
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// stateWriters maps the functions that write a state row to the position of its name.
var stateWriters = map[string]int{"SetState": 0, "SetJSON": 0, "SetStateJSON": 1}

// nameTracer follows a row's name back through one package. Its methods return the expressions
// that a name may start with and that are not declared names.
type nameTracer struct {
	functions []*ast.FuncDecl
	declared  string // the source of the lists of kinds
}

func (n nameTracer) traceCalls(callee string, argument int) (undeclared []string) {
	for _, fn := range n.functions {
		for node := range ast.Preorder(fn) {
			if call, ok := node.(*ast.CallExpr); ok && lastName(call.Fun) == callee && argument < len(call.Args) {
				undeclared = append(undeclared, n.trace(fn, call.Args[argument])...)
			}
		}
	}
	return undeclared
}

// tracePolicies traces the kind of every store.Policy literal.
func (n nameTracer) tracePolicies() (undeclared []string) {
	for _, fn := range n.functions {
		for node := range ast.Preorder(fn) {
			literal, ok := node.(*ast.CompositeLit)
			if !ok || literal.Type == nil || types.ExprString(literal.Type) != "store.Policy" {
				continue
			}
			for _, element := range literal.Elts {
				if field, ok := element.(*ast.KeyValueExpr); ok && lastName(field.Key) == "Kind" {
					undeclared = append(undeclared, n.trace(fn, field.Value)...)
				}
			}
		}
	}
	return undeclared
}

func (n nameTracer) trace(fn *ast.FuncDecl, name ast.Expr) []string {
	text := types.ExprString(name)
	isStored := text == "r.Text(0)" || text == "p.Kind"    // a restore copies rows of any name, and a rotation moves any policy
	constant, ofState := strings.CutPrefix(text, "state.") // a local variable may also be named state
	isListed := ofState && regexp.MustCompile(`(?m)^\t`+regexp.QuoteMeta(constant)+` += "`).MatchString(n.declared)
	if isListed || text == "kind.Name" || isStored || text == `""` {
		return nil
	}
	switch name := name.(type) {
	case *ast.BinaryExpr:
		return n.trace(fn, name.X)
	case *ast.CallExpr:
		return n.traceResult(lastName(name.Fun))
	case *ast.Ident:
		return n.traceVariable(fn, name.Name)
	}
	return []string{text}
}

func (n nameTracer) traceResult(callee string) (undeclared []string) {
	i := slices.IndexFunc(n.functions, func(fn *ast.FuncDecl) bool { return fn.Name.Name == callee })
	if i < 0 {
		return []string{callee + "(…)"}
	}
	for node := range ast.Preorder(n.functions[i]) {
		if ret, ok := node.(*ast.ReturnStmt); ok && len(ret.Results) > 0 {
			undeclared = append(undeclared, n.trace(n.functions[i], ret.Results[0])...)
		}
	}
	return undeclared
}

// traceVariable follows a parameter to the callers, and a local variable to its first value.
func (n nameTracer) traceVariable(fn *ast.FuncDecl, name string) []string {
	var parameters []string
	for _, field := range fn.Type.Params.List {
		for _, parameter := range field.Names {
			parameters = append(parameters, parameter.Name)
		}
	}
	if i := slices.Index(parameters, name); i >= 0 {
		if _, isWriter := stateWriters[fn.Name.Name]; isWriter {
			return nil
		}
		return n.traceCalls(fn.Name.Name, i)
	}
	for node := range ast.Preorder(fn) {
		switch node := node.(type) {
		case *ast.AssignStmt:
			if lastName(node.Lhs[0]) == name {
				return n.trace(fn, node.Rhs[0])
			}
		case *ast.RangeStmt:
			if lastName(node.Value) == name && listsStoredNames(fn) {
				return nil
			}
		}
	}
	return []string{name}
}

func listsStoredNames(fn *ast.FuncDecl) bool {
	for node := range ast.Preorder(fn) {
		if lastName(node) == "StateNames" {
			return true
		}
	}
	return false
}

// lastName returns c for the expressions c and a.b.c, and "" for any other.
func lastName(node ast.Node) string {
	switch node := node.(type) {
	case *ast.Ident:
		return node.Name
	case *ast.SelectorExpr:
		return node.Sel.Name
	}
	return ""
}
