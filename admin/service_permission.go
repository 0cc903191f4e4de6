package admin

import "reflect"

// Permission says whether a call can change the relay.
type Permission string

// Values of Permission. A dry run counts as a write, because it runs the action and then
// rolls it back.
const (
	ReadPermission  Permission = "read"
	WritePermission Permission = "write"
)

// onlyReads hides every method that is not in APIReader, also from a type assertion.
type onlyReads struct{ APIReader }

// PermissionFor returns the permission that the interface T requires. It is ReadPermission
// only if every method of T is in [APIReader].
func PermissionFor[T any]() Permission {
	if _, ok := any(onlyReads{}).(T); ok {
		return ReadPermission
	}
	return WritePermission
}

// PermissionOf returns the permission that the named method of [API] requires, or "" if there
// is no such method. Prefer [PermissionFor]: looking up a method by name stops the linker from
// removing unused methods from a program.
func PermissionOf(call string) Permission {
	if method, ok := reflect.TypeFor[API]().MethodByName(call); !ok || !method.IsExported() {
		return ""
	}
	if _, ok := reflect.TypeFor[APIReader]().MethodByName(call); ok {
		return ReadPermission
	}
	return WritePermission
}
