// Package restore replaces a relay's store with a backup, and keeps the mail, revocations and
// other changes that came after it.
//
// [Run] restores the store of a stopped relay, and [Recover] one that was lost. A [Plan] does the
// long part of the work while the relay still serves. The caller locks the store; see [Target].
//
// # Choosing a backup
//
// A [Catalog] lists the backups in the backup folder and the bucket, and [Find] picks one by name.
// If a copy is damaged, a restore tries the same backup's other copy. It goes on to an older backup
// only if the operator asked for the latest, and is then degraded.
//
// # Replacing the store
//
// The new store is built next to the current one, in three stages:
//
//   - prepare copies the backup, verifies the copy, reads the bucket's revocation records and
//     checks the current store. A relay may be serving.
//   - merge runs one transaction (sqlite.PrepareRestore) that sets a new epoch and adds the
//     changes in the current store and the bucket, and checks the result.
//   - swap keeps the current store in the rollback folder, and replaces it with one rename.
//
// A [Plan] first prepares and merges as a preview, and discards that copy. After the confirmation
// it prepares again, while the relay still serves. Two steps of that stage wait until the relay is
// down. The plan then reads the revocation records, because a relay uploads its last ones as it
// stops, and checks the closed store again. The merge and the swap follow.
//
// The checks during that outage omit the dedup rows, which were checked just before. Its length
// therefore depends mostly on the hosts and the queued mail. It is longer for a damaged store,
// which is read in full, and for a backup from before a rekey.
//
// After a crash, [Sweep] completes or undoes the restore. docs/reference/recovery.md lists what is merged.
package restore
