package backup

import "context"

// Receipt is the former name of [Manifest].
//
// Deprecated: Use Manifest.
type Receipt = Manifest

// Want is the former name of [VerifyOptions].
//
// Deprecated: Use VerifyOptions.
type Want = VerifyOptions

// CheckReceipt is the former name of [CheckManifest].
//
// Deprecated: Use CheckManifest.
const CheckReceipt = CheckManifest

// ErrNoRoom is the former name of [ErrNoSpace].
//
// Deprecated: Use ErrNoSpace.
var ErrNoRoom = ErrNoSpace

// ReadReceipt is the former name of [ReadManifest].
//
// Deprecated: Use ReadManifest.
func ReadReceipt(path string) (Manifest, error) { return ReadManifest(path) }

// CutRestore is the former name of [CheckInterruptedRestore].
//
// Deprecated: Use CheckInterruptedRestore.
func CutRestore(storeDir string) error { return CheckInterruptedRestore(storeDir) }

// Fresh is the former name of [Folder.CopyForDrill].
//
// Deprecated: Use CopyForDrill.
func (f *Folder) Fresh(ctx context.Context, src Source, progress func(stage string, done, total int64)) (path string, done func() error, err error) {
	return f.CopyForDrill(ctx, src, progress)
}
