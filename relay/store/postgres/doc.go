// Package postgres implements [store.Shared] on PostgreSQL 15 or later, for several relay
// processes. It needs only a role that may create a schema in the database, and works
// through a pooler in transaction mode. It shares its statements with package sqlite.
//
// # Writes
//
// There is one logical writer. Each process gathers its waiting calls into one
// transaction, which first locks the only row of the table writer. Sequence order
// therefore equals commit order, so an ack cannot remove an item that its host never saw.
// Replicas add no write throughput.
//
// A commit of pushes and acks takes two round trips, whatever its size: one to lock and
// read, and one to write and commit. Hosts that are not cached are looked up before that.
// A stamp in the writer row shows whether they have changed since; if so, they are read
// again under the lock. If a call fails after writing, the others run again without it.
// If a statement fails, each call runs alone.
//
// The server ends a transaction that holds the lock and is idle for 3 seconds. That does
// not cover a process that freezes in the middle of a round trip, so a writer that times
// out waiting for the lock ends such a holder's session. It does the same to a frozen
// [Transfer], and names any other holder in its error.
//
// # Wake-ups
//
// A commit stores the hosts that it woke in a ring, and lists them in a notification.
// Each replica also reads the ring regularly, for the notifications that it
// missed. A replica that fell behind the ring wakes all hosts. A commit wakes every host
// whose queue gets an item, or whose enrolment or sender list is replaced, so the ring and
// the stamp together show which of a replica's caches are outdated.
//
// # Lost commits
//
// Every transaction compares the server's system identifier and timeline with the stored
// ones, and the number of commits with the highest that the process has seen. After a
// difference, a replica refuses reads until [store.Member.Rewound] has committed. A part
// of the server's identity that the server withholds is not compared.
package postgres
