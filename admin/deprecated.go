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
func OfKind(word, text string) error { return ErrorOfKind(word, text) }

// TellOtherKey is the former name of [RecordKeyMismatch].
//
// Deprecated: Use RecordKeyMismatch.
func TellOtherKey(ctx context.Context, st jobs.Store, given, own wire.PublicKey, now time.Time) error {
	return RecordKeyMismatch(ctx, st, given, own, now)
}
