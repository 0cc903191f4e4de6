// Package backup creates, verifies and prunes backups of a relay's store. Package restore
// restores them.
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
package backup
