// Package service implements [admin.API] in the process that has the store open, and runs the
// relay's background jobs.
//
// [Local] validates each request, and hands it to the relay or to one of its components. Files are
// named for their subjects, as in packages admin and relay.
//
// # Jobs
//
// [Local.RunJobs] runs the jobs in [admin.JobNames] with package admin/jobs. With a bucket,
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
package service
