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
