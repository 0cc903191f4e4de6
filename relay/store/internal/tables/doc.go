// Package tables implements [store.Reader] and [store.Tx] with SQL that both SQLite and
// PostgreSQL run. The two schemas have the same tables and columns. A backend supplies a
// [Conn], and begins and ends the transactions.
//
// Statements use SQLite's placeholders and may name an index with INDEXED BY; a [Remote]
// rewrites both. The few that cannot be shared choose their text with Conn.byDialect.
//
// A [Tx] keeps counters and host lookups in memory between transactions. It buffers new
// items, and writes each changed counter once, before the commit.
//
// On a remote connection, a round trip costs more than a statement. Writes whose result is
// not needed travel with the next read or the commit, and [Conn.Prefetch] loads what a
// group of calls will read in a few round trips.
package tables
