package compat

import (
	"fmt"
	"go/constant"
	"go/token"
	"go/types"
	"iter"
	"strings"
)

// exportMark starts every name that a program can import, because apidiff compares only
// names that start with a capital.
const exportMark = "Exported:"

// flatten copies the API of a module's importable packages into one package.
//
// apidiff compares the types of the package that it is given by their fields and methods,
// but all others only by their package and name. It would reject a type that moves behind
// an alias, and then miss every change to that type. In the copy, all of the module's
// types are in one package, so it does not matter where they were declared.
func flatten(public []*types.Package) *types.Package {
	f := &flattener{flat: types.NewPackage(module, "api"), copies: map[types.Type]types.Type{}}
	scope := f.flat.Scope()
	for _, p := range public {
		// This constant reports the removal of a package that exports nothing.
		scope.Insert(types.NewConst(token.NoPos, f.flat, exportMark+p.Path(), types.Typ[types.Bool], constant.MakeBool(true)))
		for _, name := range p.Scope().Names() {
			if obj := p.Scope().Lookup(name); obj.Exported() {
				scope.Insert(f.copyObject(obj))
			}
		}
	}
	// Constraints come last, because they may refer to the type that they belong to.
	// Copying one can add to the list.
	for i := 0; i < len(f.params); i++ {
		f.copies[f.params[i]].(*types.TypeParam).SetConstraint(f.copyType(f.params[i].Constraint()))
	}
	return f.flat
}

type flattener struct {
	flat   *types.Package
	copies map[types.Type]types.Type // of defined types and type parameters
	params []*types.TypeParam        // those that were copied
}

func inModule(p *types.Package) bool {
	return p != nil && strings.HasPrefix(p.Path()+"/", module+"/")
}

// flatName returns the name of a declaration's copy, such as "Exported:./relay.Counts".
func flatName(obj types.Object) string {
	name := "." + strings.TrimPrefix(obj.Pkg().Path(), module) + "." + obj.Name()
	if obj.Exported() && !isInternal(obj.Pkg().Path()) {
		return exportMark + name
	}
	return name
}

func (f *flattener) copyObject(obj types.Object) types.Object {
	name := flatName(obj)
	switch obj := obj.(type) {
	case *types.Const:
		return types.NewConst(token.NoPos, f.flat, name, f.copyType(obj.Type()), obj.Val())
	case *types.Var:
		return types.NewVar(token.NoPos, f.flat, name, f.copyType(obj.Type()))
	case *types.Func:
		return types.NewFunc(token.NoPos, f.flat, name, f.copySignature(obj.Signature()))
	}
	alias, ok := obj.Type().(*types.Alias)
	if !ok {
		return f.copyType(obj.Type()).(*types.Named).Obj()
	}
	if origin := forwardedType(alias); origin != nil {
		return types.NewTypeName(token.NoPos, f.flat, name, f.copyType(origin))
	}
	copied := types.NewAlias(types.NewTypeName(token.NoPos, f.flat, name, nil), f.copyType(alias))
	copied.SetTypeParams(f.copyTypeParams(alias.TypeParams()))
	return copied.Obj()
}

// forwardedType returns q.Page for an alias such as Page[T any] = q.Page[T], which passes on
// its type parameters in order and with the same constraints. Otherwise it returns nil.
func forwardedType(alias *types.Alias) *types.Named {
	target, ok := types.Unalias(alias).(*types.Named)
	if !ok || target.TypeArgs().Len() != alias.TypeParams().Len() {
		return nil
	}
	for param := range alias.TypeParams().TypeParams() {
		i := param.Index()
		if target.TypeArgs().At(i) != param || !types.Identical(param.Constraint(), target.Origin().TypeParams().At(i).Constraint()) {
			return nil
		}
	}
	return target.Origin()
}

func (f *flattener) copyType(typ types.Type) types.Type {
	typ = types.Unalias(typ)
	if copied := f.copies[typ]; copied != nil {
		return copied
	}
	switch typ := typ.(type) {
	case *types.Basic:
		return typ
	case *types.Pointer:
		return types.NewPointer(f.copyType(typ.Elem()))
	case *types.Slice:
		return types.NewSlice(f.copyType(typ.Elem()))
	case *types.Array:
		return types.NewArray(f.copyType(typ.Elem()), typ.Len())
	case *types.Map:
		return types.NewMap(f.copyType(typ.Key()), f.copyType(typ.Elem()))
	case *types.Chan:
		return types.NewChan(typ.Dir(), f.copyType(typ.Elem()))
	case *types.Signature:
		return f.copySignature(typ)
	case *types.Struct:
		var tags []string
		for i := range typ.NumFields() {
			tags = append(tags, typ.Tag(i))
		}
		return types.NewStruct(copyAll(typ.Fields(), f.copyVar), tags)
	case *types.Interface:
		copied := types.NewInterfaceType(copyAll(typ.ExplicitMethods(), f.copyMethod), copyAll(typ.EmbeddedTypes(), f.copyType))
		if typ.IsImplicit() {
			copied.MarkImplicit()
		}
		return copied
	case *types.Union:
		return types.NewUnion(copyAll(typ.Terms(), func(t *types.Term) *types.Term {
			return types.NewTerm(t.Tilde(), f.copyType(t.Type()))
		}))
	case *types.TypeParam:
		copied := types.NewTypeParam(types.NewTypeName(token.NoPos, f.flat, typ.Obj().Name(), nil), nil)
		f.copies[typ] = copied
		f.params = append(f.params, typ)
		return copied
	case *types.Named:
		return f.copyNamed(typ)
	}
	panic(fmt.Sprintf("flatten cannot copy a %T", typ))
}

func (f *flattener) copyNamed(typ *types.Named) types.Type {
	if typ.Origin() != typ {
		instance, err := types.Instantiate(nil, f.copyType(typ.Origin()), copyAll(typ.TypeArgs().Types(), f.copyType), false)
		if err != nil {
			panic(err) // only validation returns an error
		}
		return instance
	}
	if !inModule(typ.Obj().Pkg()) {
		return typ
	}
	copied := types.NewNamed(types.NewTypeName(token.NoPos, f.flat, flatName(typ.Obj()), nil), nil, nil)
	f.copies[typ] = copied // first, because the type may refer to itself
	copied.SetTypeParams(f.copyTypeParams(typ.TypeParams()))
	copied.SetUnderlying(f.copyType(typ.Underlying()))
	for method := range typ.Methods() {
		copied.AddMethod(f.copyMethod(method))
	}
	return copied
}

func (f *flattener) copyMethod(method *types.Func) *types.Func {
	// Id includes the package, which keeps the private methods of two packages distinct.
	name := method.Name()
	if !method.Exported() {
		name = "." + method.Id()
	}
	return types.NewFunc(token.NoPos, f.flat, name, f.copySignature(method.Signature()))
}

func (f *flattener) copySignature(s *types.Signature) *types.Signature {
	var receiver *types.Var
	if s.Recv() != nil {
		// An interface literal is the receiver of its own methods, which NewInterfaceType sets.
		if _, literal := s.Recv().Type().(*types.Interface); !literal {
			receiver = f.copyVar(s.Recv())
		}
	}
	params := types.NewTuple(copyAll(s.Params().Variables(), f.copyVar)...)
	results := types.NewTuple(copyAll(s.Results().Variables(), f.copyVar)...)
	return types.NewSignatureType(receiver, f.copyTypeParams(s.RecvTypeParams()), f.copyTypeParams(s.TypeParams()), params, results, s.Variadic())
}

func (f *flattener) copyVar(v *types.Var) *types.Var {
	if v.IsField() {
		return types.NewField(token.NoPos, f.flat, v.Name(), f.copyType(v.Type()), v.Embedded())
	}
	return types.NewParam(token.NoPos, f.flat, v.Name(), f.copyType(v.Type()))
}

func (f *flattener) copyTypeParams(list *types.TypeParamList) []*types.TypeParam {
	return copyAll(list.TypeParams(), func(p *types.TypeParam) *types.TypeParam { return f.copyType(p).(*types.TypeParam) })
}

func copyAll[T any](all iter.Seq[T], copyOne func(T) T) (copies []T) {
	for item := range all {
		copies = append(copies, copyOne(item))
	}
	return copies
}
