// Package admin implements the operations that an operator performs on a relay, and
// the relay's background jobs.
//
// The admin CLI, the TUI and both admin listeners use [API]. [Local] implements
// it in the process that has the store open, and package admin/api serves it to other
// processes. A command calls the running relay, or opens the store under its lock if
// no relay is running. [ReadOnly] wraps an API and refuses every change.
//
// Errors that callers can act on match [ErrBadRequest], [ErrRefused], [ErrNotFound] or
// [ErrUnhealthy], or have the same [Kind].
//
// # Calls
//
// A call is declared in [APIReader] if read-only callers may use it, and otherwise in [APIWriter].
//
// Files are named for their subjects, with the prefixes of package relay: mail, host,
// admission (who may enrol) and access (taking that away). Each holds its subject's types and
// the methods of Local. Files named service hold the interfaces.
//
// # Lists
//
// Lists return a [Page]. Its cursor names a position in an index, not an offset, so
// a page costs the same in any store. Each page is read from one short snapshot, and
// an idle client holds no resources.
//
// # Jobs
//
// [Local.RunJobs] runs the jobs in [JobNames] with package admin/jobs. With a bucket,
// it also checks [relay.PendingAccessChange] every second and uploads a revocation
// record when needed. That loop is not a job, because the scheduler checks too rarely.
//
// # Replicas
//
// On a shared store, each process renews an entry from [Local.Started] until
// [Local.Stopped], and one of those in RunJobs holds the lease. That leader runs the
// scheduled jobs and the off-site loop under its term, so the store rejects their writes
// once another has taken over. A requested job runs in the process that received the
// request, and file paths refer to that process. The leader reports a replica or a run as
// crashed only after its own renewals have succeeded for a whole lease time in one epoch, so
// a database outage or a failover to a lagging standby is not mistaken for a crash.
//
// # Alerts
//
// An alert is a row written in the transaction that caused it. This package writes
// alerts, and package admin/alert routes and sends them. An ongoing problem alerts
// when it starts, then once a day.
package admin
