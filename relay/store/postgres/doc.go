// Package postgres implements [store.Store] on PostgreSQL 15 or later, for several relay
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
// # Dead connections
//
// A firewall or a proxy may drop a connection without notifying either end. If a round trip
// receives nothing for about two seconds, the process asks the server on a new connection
// what that session is doing. If two checks find it gone or waiting for its client, the process
// ends the round trip and the session, and replaces its connections. The first round trip of a
// transaction is then repeated. A commit is not, and returns [store.ErrUnknownOutcome].
//
// # Stamps and the ring
//
// Replicas share no memory, so each must learn from the database what the others have
// committed. It needs to know whether anything changed, and for which hosts.
//
// Two stamps in the writer row show whether. A stamp is a number that commits change. A
// replica compares it with the last value that it saw, and only a difference has a meaning.
// The high half of writer.stamp changes with every commit but a routine one, such as a
// heartbeat, so background tasks need not read while it stays the same. writer.hosts_stamp
// changes with the tables of hosts, and its bits show whether some or all hosts are affected.
//
// The ring shows for which hosts. It is the table wakeups, which has a fixed number of slots.
// Commit number n writes the keys of the hosts that it woke to slot n % ringSize, over an
// older commit's. A commit wakes every host whose queue gets an item, or whose enrolment or
// sender list is replaced. (The ring's column stamp only identifies the writing process.)
//
// A notification usually delivers the same keys at once, but it can be lost. Each replica
// therefore also reads the ring regularly, from the last commit that it has read. It outdates
// what it has cached about those hosts, and then wakes their long polls. If it is more than
// half of the ring behind, it does that for all hosts.
//
// # Lost commits
//
// Every transaction compares the server's system identifier and timeline with the stored
// ones, and the number of commits with the highest that the process has seen. After a
// difference, a replica refuses reads until [store.Member.Rewound] has committed. A part
// of the server's identity that the server withholds is not compared.
//
// The timeline shows a promoted standby or a point-in-time recovery, but Aurora withholds it,
// and on Neon it never changes. The system identifier shows a dump that was restored to another
// server. The number of commits shows any rollback, unless no running replica saw the lost
// commits, or new ones have made up for them before that replica reconnects.
package postgres
