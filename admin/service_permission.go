package admin

import (
	"fmt"
	"reflect"
)

// Permission says whether a call can change the relay.
type Permission string

// Values of Access. A dry run counts as a write, because it runs the action and then
// rolls it back.
const (
	ReadPermission  Permission = "read"
	WritePermission Permission = "write"
)

// readCalls lists the interfaces that read-only callers may use. This is the only place
// that grants read access: every other interface requires write access.
type readCalls struct {
	ServiceReader
	AccountReader
	ApprovalReader
	ConditionLister
	MessageLister
	QuotaLister
	RejectionLister
	ReplicaLister
	StatsReader
	TokenLister
	Tracer
}

// writeCalls lists the other interfaces, so that AccessOf can tell them from unknown names.
type writeCalls interface {
	ServiceWriter
	AccountWriter
	Acknowledger
	ApprovalWriter
	Diagnoser
	Downloader
	EvidenceRebuilder
	Forgetter
	MaintenanceSetter
	MoveSetter
	Planner
	QuotaSetter
	Reloader
	SenderMailWriter
	StolenRevoker
	TokenWriter
}

// PermissionFor returns the access that the interface T requires. It is Reads only if every
// method of T is known to change nothing.
func PermissionFor[T any]() Permission {
	if _, ok := any(readCalls{}).(T); ok {
		return ReadPermission
	}
	return WritePermission
}

// PermissionOf returns the access that the named method of [Service] or of an optional
// interface requires, or "" if there is no such method. Prefer [AccessFor]: looking up a
// method by name stops the linker from removing unused methods from a program.
func PermissionOf(call string) Permission {
	if _, ok := reflect.TypeFor[readCalls]().MethodByName(call); ok {
		return ReadPermission
	}
	if _, ok := reflect.TypeFor[writeCalls]().MethodByName(call); ok {
		return WritePermission
	}
	return ""
}

var errUnsupported = fmt.Errorf("%w: this relay does not support the operation", ErrRefused)

// Reading returns s as T, an optional interface whose methods change nothing. It returns
// ErrRefused if s does not implement T, or if s is read-only and T requires write access.
func Reading[T any](s Service) (t T, err error) {
	wrapper, ok := s.(readOnly)
	if !ok || PermissionFor[T]() == WritePermission {
		return Writing[T](s)
	}
	if _, ok := wrapper.ServiceReader.(T); !ok {
		return t, errUnsupported
	}
	// Return only the reads, so that no type assertion on the result reaches a write.
	var reads readCalls
	fields, wrapped := reflect.ValueOf(&reads).Elem(), reflect.ValueOf(wrapper.ServiceReader)
	for i := range fields.NumField() {
		if wrapped.Type().Implements(fields.Field(i).Type()) {
			fields.Field(i).Set(wrapped)
		}
	}
	reads.ServiceReader = wrapper
	return any(reads).(T), nil
}

// Writing returns s as T, an optional interface whose methods may change the relay.
// It returns ErrRefused if s is read-only or does not implement T.
func Writing[T any](s Service) (t T, err error) {
	if _, ok := s.(readOnly); ok {
		return t, refuseWrite("change the relay")
	}
	t, ok := s.(T)
	if !ok {
		return t, errUnsupported
	}
	return t, nil
}
