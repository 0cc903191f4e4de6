// Package server serves v1 and v2 of the relay's HTTP protocol, which
// docs/reference/protocol.md describes. Package relay decides every response except the
// health checks.
//
// [Front] accepts connections from the start of the process. Until a [Server] is
// ready behind it, it reports why the relay is not serving.
//
// # Resource limits
//
// The sender of a signed request is looked up before the body is read, and an
// oversized body is refused while it streams. Request bodies, the work on them and
// responses each have a memory budget; see docs/reference/memory.md. [Timeouts] sets deadlines and a
// minimum transfer rate, so a slow client cannot hold a handler indefinitely.
//
// As memory becomes short, pages first have fewer items. A request then waits for its budget, and
// gets BUSY if none is freed. Stalled uploads are interrupted to free theirs. Near the limit of
// connections, responses close their connections, and at the limit a new client may replace a
// stalled one (internal/connlimit). The kernel's queue of new connections, whose length is
// net.core.somaxconn on Linux, is outside all these limits.
package server
