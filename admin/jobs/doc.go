// Package jobs runs a relay's background jobs, on a schedule or on request. It
// defines no jobs itself; package admin supplies them.
//
// A run is a row in the store. The row of an unfinished run is the job's lease, so
// two runs of one job never overlap. Only one process writes to a SQLite store, so an
// unfinished run of another process is recorded as crashed, regardless of the clock.
// Frequent and on-demand jobs keep only their last run, and write it when it ends.
//
// The scheduler checks every five seconds. A cron job is due according to its last
// success in the store, so a restart neither skips nor repeats it. A job with a Due
// function costs no row and no commit while it has no work.
//
// Each check compares the wall clock with the monotonic clock and reports a jump to
// Options.Jumped.
//
// # Shared stores
//
// Several processes use a shared store, so there every run has a row from its start,
// and a claim that its process renews. A run is recorded as crashed only after its claim
// has expired. The scheduler starts jobs only during [Runner.Lead], except those marked
// EachReplica. A requested run executes in the process that received the request, and any
// process can read its progress and result.
package jobs
