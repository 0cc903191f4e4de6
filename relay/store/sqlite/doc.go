// Package sqlite implements [store.Store] in one SQLite file with one writing process.
//
// When a write returns nil, its change survives a crash or a power cut. When it
// returns any error but [store.ErrUnknownOutcome], nothing was stored. A [Store] is
// safe for concurrent use.
//
// The process holds an operating-system lock on relay.lock while the store is open.
// The contents of that file are informational. A new store is bound to its relay's
// public key, and [Open] refuses any other key.
//
// The statements behind [store.Reader] and [store.Tx], the counters and the caches are
// in the internal package tables, which the PostgreSQL store shares. This package has
// the file, the connections and the transactions. Its file format is also
// the format of every backup.
//
// The internal package dbfile opens, migrates and checks a database file. The work on
// closed files is in the internal packages merge (restores), salvage and pagefile (damaged
// stores), rekey and tsimport.
//
// # Writes
//
// One goroutine owns the only writing connection. It runs all waiting calls in one
// transaction and commits the group with one fsync. Under load it waits up to 2 ms
// for more calls; a lone caller never waits. These rules keep the calls of a group
// independent:
//
//   - If a call fails after writing, the transaction is rolled back and the other
//     calls run again.
//   - SQLite can roll back the whole transaction by itself, as it does on a full
//     disk. Later statements would then commit one by one, so after one statement
//     fails, the call's other statements fail too.
//   - New items are buffered and inserted together. If that fails, each call runs
//     alone, and Update returns the error to the call that caused it.
//   - If COMMIT fails and the outcome is unknown, the connection is reopened before
//     any caller returns.
//   - No caller's context reaches the transaction, so a cancelled request cannot
//     undo other calls.
//
// Before each commit, the writer checks that the file is still the one it opened, and
// returns [store.ErrGone] if it is not.
//
// Queue, sender, account and total usage are counters that change in the same
// transaction as the items. Each is written once per group.
// [Store.Check] compares them with full counts.
//
// The writer caches counters and host lookups between transactions, so no other
// process may write to an open store.
//
// # Reads
//
// Four read-only connections serve [Store.View]. Keep snapshots short: an open one
// prevents the WAL from being checkpointed.
//
// Lists follow an index and never sort or use offsets. Queues have an index for each
// order. The size index counts whole MiB, because an index of bytes increased the
// writes of a push by a quarter with 20,000 queues.
//
// # Schema
//
// Keys are 32-byte blobs, which makes indexes a third smaller than base64 would.
// Times are integer milliseconds, because Go's default time text sorts incorrectly
// and parses slowly. Pages are 8 KiB, which fits two typical envelopes.
//
// The dedup table's key starts with the item ID, so a trace needs no other index.
// Acks do not write dedup rows: a copy is acked if the ack position has passed it and
// no other outcome is recorded. A rotation leaves dedup rows under their old keys,
// and lookups follow the recorded rotations. Held items have their own table.
//
// # Full disk
//
// Below [store.LeastFree], new mail and hosts are refused, while pulls and acks
// continue. The WAL is then checkpointed once, so that acks can reuse its space. If
// the disk fills anyway, a reserve file is released, because a database with a WAL
// cannot even be opened without free space. The WAL is normally checkpointed at half
// the size of the reserve, so the reserve always suffices for a checkpoint. No
// restart is needed to recover.
//
// The writer vacuums free pages between commits, 16 at a time. Only a checkpoint
// shrinks the file, so on a nearly full disk every step makes one. The writer also
// resets an oversized WAL, waiting up to 100 ms for readers.
//
// # Failed sync
//
// After the disk fails a sync of the database or its WAL, no later sync can be trusted.
// The store refuses every write with [store.ErrClosed], [Store.WaitForFailure] returns,
// and [Store.Close] keeps the WAL. The next [Open] makes the WAL durable and copies all
// of it again. The internal package walvfs enforces this on every connection.
//
// # Damage
//
// The store records any corruption error; see [Store.Damage]. It then runs the calls
// of the affected group one by one, so that only the call that hit the damage fails.
//
// SQLite stops at the first damaged page of a table, and opens nothing if the header
// or schema is damaged. [OpenSalvage] therefore reads a damaged file page by page
// into a temporary database with the same constraints.
//
// # Copy, restore and import
//
// [Store.Copy] makes an online copy inside one read transaction, and then clears its
// unused bytes in place. [OpenFile] opens such a finished file as immutable, without a
// lock or a WAL.
//
// [PrepareRestore] turns a copy into the next store. It merges revocations, rotations,
// denials and policies as [revocation.Record] values, so the same rules apply to the
// replaced store, a salvaged store and an off-site record.
//
// [Import] validates every value of a TypeScript relay's store, builds a new store
// under a temporary name, checks it and renames it. It never writes to the source.
package sqlite
