package railway

import (
	"context"
	"time"
)

// Closed is the former name of [InaccessibleFile].
//
// Deprecated: Use [InaccessibleFile].
type Closed = InaccessibleFile

// NoAnswer is the former name of [NoResponse].
//
// Deprecated: Use [NoResponse].
const NoAnswer = NoResponse

// LookAt is the former name of [InspectFolder].
//
// Deprecated: Use [InspectFolder].
func LookAt(path string) Folder { return InspectFolder(path) }

// LookAtFiles is the former name of [FindInaccessibleFiles].
//
// Deprecated: Use [FindInaccessibleFiles].
func LookAtFiles(uid int, files []File) []InaccessibleFile { return FindInaccessibleFiles(uid, files) }

// Nearest is the former name of [NearestExisting].
//
// Deprecated: Use [NearestExisting].
func Nearest(path string) string { return NearestExisting(path) }

// Refuse is the former name of [Platform.CheckStart].
//
// Deprecated: Use [Platform.CheckStart].
func (p Platform) Refuse(s Start) error { return p.CheckStart(s) }

// Take is the former name of [TakeSnapshot].
//
// Deprecated: Use [TakeSnapshot].
func Take(ctx context.Context, url string, now time.Time) (Snapshot, error) {
	return TakeSnapshot(ctx, url, now)
}
