package sqlite

import (
	"context"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/dump"
	"github.com/agentmbx/agentmbx/relay/store/revocation"
)

// AccessVersion is the former name of [revocation.Version].
//
// Deprecated: Use [revocation.Version].
const AccessVersion = revocation.Version

// Access is the former name of [revocation.Record].
//
// Deprecated: Use [revocation.Record].
type Access = revocation.Record

// RevokedEnrolment is the former name of [revocation.Enrolment].
//
// Deprecated: Use [revocation.Enrolment].
type RevokedEnrolment = revocation.Enrolment

// AccessRotation is the former name of [revocation.Rotation].
//
// Deprecated: Use [revocation.Rotation].
type AccessRotation = revocation.Rotation

// PublishedLink is the former name of [revocation.PublishedLink].
//
// Deprecated: Use [revocation.PublishedLink].
type PublishedLink = revocation.PublishedLink

// AccessDenial is the former name of [revocation.Denial].
//
// Deprecated: Use [revocation.Denial].
type AccessDenial = revocation.Denial

// LiftedDenial is the former name of [revocation.LiftedDenial].
//
// Deprecated: Use [revocation.LiftedDenial].
type LiftedDenial = revocation.LiftedDenial

// AccessDenyList is the former name of [revocation.DenyList].
//
// Deprecated: Use [revocation.DenyList].
type AccessDenyList = revocation.DenyList

// AccessPolicy is the former name of [revocation.Policy].
//
// Deprecated: Use [revocation.Policy].
type AccessPolicy = revocation.Policy

// ChangedAccess is the former name of [revocation.ReadChanges].
//
// Deprecated: Use [revocation.ReadChanges].
func ChangedAccess(r store.Reader, subjects []string, afterDenial int64) (revocation.Record, error) {
	return revocation.ReadChanges(r, subjects, afterDenial)
}

// MergeAccess is the former name of [revocation.Merge].
//
// Deprecated: Use [revocation.Merge].
func MergeAccess(ctx context.Context, tx store.Tx, records []revocation.Record, at time.Time) (lacked int, warnings []string, err error) {
	return revocation.Merge(ctx, tx, records, at)
}

// AccessOf is the former name of [RevocationRecordOf].
//
// Deprecated: Use [RevocationRecordOf].
func AccessOf(ctx context.Context, src dump.Source) (revocation.Record, error) {
	return RevocationRecordOf(ctx, src)
}

// Access is the name of [Store.RevocationRecord] in the interface admin.AccessStore.
//
// Deprecated: Use [Store.RevocationRecord].
func (s *Store) Access(ctx context.Context) (revocation.Record, error) {
	return s.RevocationRecord(ctx)
}

// Renewal is the former name of [RestoreOptions].
//
// Deprecated: Use [RestoreOptions].
type Renewal = RestoreOptions

// Carried is the former name of [MergeResult].
//
// Deprecated: Use [MergeResult].
type Carried = MergeResult

// Look is the former name of [ContentsOptions].
//
// Deprecated: Use [ContentsOptions].
type Look = ContentsOptions

// Seal is the former name of [Checksum].
//
// Deprecated: Use [Checksum].
type Seal = Checksum

// ErrDoubt is the former name of [ErrImportNotSynced].
//
// Deprecated: Use [ErrImportNotSynced].
var ErrDoubt = ErrImportNotSynced

// ErrStoreThere is the former name of [ErrStoreExists].
//
// Deprecated: Use [ErrStoreExists].
var ErrStoreThere = ErrStoreExists

// ErrCutOff is the former name of [ErrInterrupted].
//
// Deprecated: Use [ErrInterrupted].
var ErrCutOff = ErrInterrupted

// ErrForeign is the former name of [ErrNotImportable].
//
// Deprecated: Use [ErrNotImportable].
var ErrForeign = ErrNotImportable

// Renew is the former name of [PrepareRestore].
//
// Deprecated: Use [PrepareRestore].
func Renew(ctx context.Context, path, current string, o RestoreOptions) (MergeResult, error) {
	return PrepareRestore(ctx, path, current, o)
}

// RenewSpace is the former name of [RestoreSpace].
//
// Deprecated: Use [RestoreSpace].
func RenewSpace(schema int, rows map[string]int64) int64 { return RestoreSpace(schema, rows) }

// Fold is the former name of [Checkpoint].
//
// Deprecated: Use [Checkpoint].
func Fold(path string) error { return Checkpoint(path) }

// CutImport is the former name of [CheckInterruptedImport].
//
// Deprecated: Use [CheckInterruptedImport].
func CutImport(dir string) error { return CheckInterruptedImport(dir) }

// LookAtRest is the former name of [SupportedInfoAtRest].
//
// Deprecated: Use [SupportedInfoAtRest].
func LookAtRest(dir string) (store.Info, error) { return SupportedInfoAtRest(dir) }

// Whole is the former name of [Checksum.Verify].
//
// Deprecated: Use [Checksum.Verify].
func (c *Checksum) Whole() (present, matches bool) { return c.Verify() }

// Made is the former name of [Lock.CreatedFile].
//
// Deprecated: Use [Lock.CreatedFile].
func (l *Lock) Made() bool { return l.CreatedFile() }
