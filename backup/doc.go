// Package backup creates, verifies, prunes and restores backups of a relay's store.
//
// A backup is one self-contained SQLite file, optionally encrypted with age. It has
// mode 0600, in a folder of mode 0700. Its [Manifest] is stored next to
// it as FILE.json. A backup counts only after [Verify] has read all of it and its
// manifest exists. Backups are ordered by their number, not by the clock.
//
// [Folder.Create] copies a live store through [Source], without blocking writers.
// This package never opens the files of a store that is in use.
//
// # Disk space
//
// Free space goes first to the newest good backup, then to mail, then to drilling or
// restoring that backup, and last to older backups.
//
// # Restore
//
// [Restore] builds the new store next to the current one. It copies the backup and
// verifies the copy, runs one transaction ([sqlite.PrepareRestore]) that sets a new epoch and
// merges the changes that must not be undone, and checks the result. It checkpoints the
// current store's WAL and keeps that file in the rollback folder. One rename then
// replaces the store. After a crash, [SweepRestore] completes or undoes the restore.
// A [Restorer] does the long part of that work while the relay still serves.
//
// docs/reference/recovery.md lists what is merged.
package backup
