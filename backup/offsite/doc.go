// Package offsite keeps a relay's backups and revocations in an S3 bucket.
//
// Each relay writes only below PREFIX/FINGERPRINT/, named after its key:
//
//	relay-TIME-N.db.age          a backup
//	relay-TIME-N.db.age.json     its manifest, signed by the relay key
//	access/N-STORE.json          a signed record of revocations; see [Record]
//	writer-ID                    a store that writes there, and its lineage; see [Folder.As]
//
// A backup counts only once its manifest exists. The package requires no conditional
// writes, versioning or lifecycle rules.
//
// # Waiting mail
//
// The mail that waits at the relay is stored in segments, beside that folder:
//
//	PREFIX/FINGERPRINT-mail/BEGAN-STORE-WRITER/N-PART-EXPIRES
//
// Times in these names are Unix milliseconds.
//
//   - BEGAN-STORE-WRITER names a generation of segments: when it began, when its store was
//     created, and the ID of its writer's marker.
//   - N is the segment's number, from 1. A gap in the numbers means that mail is missing.
//   - PART is "base" for mail that was waiting when the generation began, and "new" for later
//     mail. An "end" segment has no mail. It completes the base, and names the generations that
//     this one replaces.
//   - EXPIRES is when the last of the segment's mail expires. An end segment has the latest time
//     of the earlier segments.
//
// mail_segment.go has the format of a segment's content, and docs/develop/adr/0014-offsite-backups.md
// gives the reasons for this design.
//
// # Markers
//
// Two stores can have one relay key: production and a test copy, or a retired machine and its
// replacement. Neither can ask the other which is real, so each leaves a marker in the bucket.
//
//   - A writer is one store in one place: a folder on a machine, or a database. Its marker is
//     writer-ID. Every backup and record names its writer.
//   - A beat is a counter in the marker. A writer raises it, first in its store and then in the
//     bucket, before each upload, prune and check-in. A store with a lower beat than its marker
//     has gone back in time.
//   - A store in a new place, or one that went back in time, becomes a new writer. Its marker lists
//     its ancestors with their beats at that moment. It inherits what they have written so far,
//     but nothing later. A writer and its ancestors are a lineage.
//   - A writer is the successor of an ancestor whose beat has not changed since. A writer without a
//     successor is a head. Of several heads, one is the original, and the others are copies.
//   - A restriction is anything without which a store admits more: a revocation, block, rejection,
//     hold, key rotation, forgotten host, used or revoked invite, revoked admin token or private
//     authority. divergence.countLacked is the only test of whether a store lacks one.
//
// In each example below, writer A has reached beat 7.
//
// # A recovery
//
// A's volume is lost. A new machine restores the newest backup of the original's lineage, and
// merges that lineage's records. It becomes writer B with the ancestor A at beat 7. A stays silent,
// so B is its successor and the only head. After 14 days, B may prune A's objects. If there is a
// second head, the recovery passes over it, and [Folder.ReviewRestore] reports what that loses.
//
// # A move
//
// A stops, and its volume starts on another machine. The store has beat 7 but a new place, so it
// also becomes a successor B. Its marker says that it moved: it began with A's latest store, not
// with a backup. That gives it precedence over a writer that restored a backup at the same beat.
//
// # A copy
//
// B starts in either way while A still runs. A lists the folder within a minute, sees B's marker
// and responds with beat 8. B is then no successor: A is the original, and B is a copy. Both report
// a [Conflict], and neither merges the other's records, because a test's revocations could not be
// undone. A's report ends when B falls silent. B's lasts until [Folder.TakeOver].
//
// # A return
//
// B has replaced A, and the operator has revoked an invite there. Then A's machine boots. Its place
// and beat are unchanged, so it continues as A, and its beat 8 turns B into a copy. The markers
// look the same after a rehearsal during which production was stopped, so A merges nothing.
// Instead it compares the records that it missed with its own. If it lacks a restriction, it sets
// [Conflict.Orphans], and stays unhealthy until a take-over. There are three ways to miss records:
//
//   - B wrote them as A's successor (wasReplaced).
//   - B wrote them as a copy, while A was stopped or cut off again (missedRestrictions).
//   - A snapshot from before the move starts, and continues A's lineage instead of B's
//     (rollbackPassesOver).
package offsite
