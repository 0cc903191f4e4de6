package admin

import (
	"context"
	"time"

	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Access is the former name of [Permission].
//
// Deprecated: Use Permission.
type Access = Permission

// Reads is the former name of [ReadPermission].
//
// Deprecated: Use ReadPermission.
const Reads = ReadPermission

// Writes is the former name of [WritePermission].
//
// Deprecated: Use WritePermission.
const Writes = WritePermission

// AccessFor is the former name of [PermissionFor].
//
// Deprecated: Use PermissionFor.
func AccessFor[T any]() Permission { return PermissionFor[T]() }

// AccessOf is the former name of [PermissionOf].
//
// Deprecated: Use PermissionOf.
func AccessOf(call string) Permission { return PermissionOf(call) }

// Alarm is the former name of [AlertObserver].
//
// Deprecated: Use AlertObserver.
type Alarm = AlertObserver

// Courier is the former name of [Dispatcher].
//
// Deprecated: Use Dispatcher.
type Courier = Dispatcher

// MaxLook is the former name of [MaxExamined].
//
// Deprecated: Use MaxExamined.
const MaxLook = MaxExamined

// OfKind is the former name of [ErrorOfKind].
//
// Deprecated: Use ErrorOfKind.
func OfKind(code, text string) error { return ErrorOfKind(code, text) }

// TellOtherKey is the former name of [RecordKeyMismatch].
//
// Deprecated: Use RecordKeyMismatch.
func TellOtherKey(ctx context.Context, st jobs.Store, given, own wire.PublicKey, now time.Time) error {
	return RecordKeyMismatch(ctx, st, given, own, now)
}

// ListReplicas lists the replicas of s.
//
// Deprecated: Use AsAPI(s).Replicas.
func ListReplicas(ctx context.Context, s Service) ([]Replica, error) { return AsAPI(s).Replicas(ctx) }

// Reading returns s as T, an optional interface whose methods change nothing. It returns
// ErrRefused if s does not implement T, or if s is read-only and T requires WritePermission.
//
// Deprecated: Use [AsAPI], whose result has every call.
func Reading[T any](s Service) (t T, err error) {
	wrapper, ok := withoutAdapter(s).(readOnly)
	if !ok || PermissionFor[T]() == WritePermission {
		return asWriter[T](s)
	}
	var wrapped ServiceReader = wrapper.APIReader
	if fallback, ok := wrapped.(readFallback); ok {
		wrapped = fallback.ServiceReader
	}
	if _, err := asOptional[T](wrapped); err != nil {
		return t, err
	}
	return asOptional[T](onlyReads{wrapper})
}

// Writing returns s as T, an optional interface whose methods may change the relay.
// It returns ErrRefused if s is read-only or does not implement T.
//
// Deprecated: Use [AsAPI], whose result has every call.
func Writing[T any](s Service) (t T, err error) { return asWriter[T](s) }
