package metrics

import "github.com/prometheus/client_golang/prometheus"

// descs are what collector sends.
var descs []*prometheus.Desc

func desc(name, help string, labels ...string) *prometheus.Desc {
	d := prometheus.NewDesc("agentmbx_"+name, help, labels, nil)
	descs = append(descs, d)
	return d
}

// The metrics that a Status is read for. Times are Unix times in seconds; one that
// never was has no series.
var (
	descUp        = desc("up", "1 when the relay told how it is, 0 when it serves not yet, or its store does not answer.")
	descReady     = desc("ready", "1 when hosts can be served, as /readyz says.")
	descProblems  = desc("problems", "Problems that agentmbx relay status lists.")
	descStart     = desc("start_timestamp_seconds", "When this relay started.")
	descCreated   = desc("store_created_timestamp_seconds", "When the store was made.")
	descHeartbeat = desc("heartbeat_timestamp_seconds", "The last heartbeat that the store took.")
	descRetention = desc("retention_seconds", "How long mail is kept.")

	descLeader   = desc("leader", "1 while this process runs the scheduled jobs. Always 1 on SQLite.")
	descReplicas = desc("replicas", "Live replicas that serve the store. Always 1 on SQLite.")

	descItems      = desc("items", "Items in the store: queued for their hosts, or held in quarantine.", "status")
	descBytes      = desc("items_bytes", "Bytes of the items in the store, queued and held.")
	descOldest     = desc("oldest_item_timestamp_seconds", "When the queued item was accepted that waits longest.")
	descEnrolments = desc("enrolments", "Hosts that are enrolled and not revoked.")
	descPolls      = desc("long_polls", "Pulls that wait for mail now.")
	descDenials    = desc("denials", "Entries of the deny list, those of the last day that are over, too.")

	descData = desc("store_data_bytes", "Size of the database file.")
	descWAL  = desc("store_wal_bytes", "Size of the write-ahead log.")
	descFree = desc("disk_free_bytes", "Room left on the store's device.")
	descDisk = desc("disk_size_bytes", "Size of the store's device.")
	descLow  = desc("disk_low", "1 while new mail is refused for want of room.")

	descClock = desc("clock_suspected", "1 while the clock is suspected after a jump.")
	descSweep = desc("sweep_held", "1 while a sweep is held, since it would expire most of the mail after a jump of the clock.")

	descAccepted   = desc("items_accepted_total", "Items that were queued: a copy for each target, and the notices of the relay itself.")
	descDuplicates = desc("items_duplicate_total", "Pushed items that had been accepted before.")
	descPulled     = desc("items_pulled_total", "Items that were sent to their hosts, again or for the first time.")
	descAcked      = desc("items_acked_total", "Items that went since their host has acknowledged them.")
	descExpired    = desc("items_expired_total", "Items that went unread, since their time was over.")
	descDiscarded  = desc("items_discarded_total", "Held items that an operator dropped.")
	descRefused    = desc("items_refused_total", "Pushed items that were refused.", "reason")

	descDeliveries = desc("deliveries", "Alerts, by what became of them; delivered and discarded ones are forgotten after a month.", "state")

	descJobScheduled = desc("job_scheduled", "1 when the job runs by a schedule or an interval, 0 when on request only.", "job_name")
	descJobRunning   = desc("job_running", "1 while the job runs.", "job_name")
	descJobFailed    = desc("job_last_failed", "1 when the last run of the job did not go well.", "job_name")
	descJobLast      = desc("job_last_run_timestamp_seconds", "When the last finished run of the job began.", "job_name")
	descJobTime      = desc("job_last_duration_seconds", "How long the last finished run of the job took.", "job_name")
	descJobOK        = desc("job_last_success_timestamp_seconds", "When the last run of the job began that went well.", "job_name")

	descBackup      = desc("backup_newest_timestamp_seconds", "When the newest verified backup in the folder was taken.")
	descBackupBytes = desc("backup_newest_bytes", "Size of the newest verified backup.")

	descOffsiteBackup  = desc("offsite_backup_newest_timestamp_seconds", "When the newest verified backup in the bucket was taken.")
	descOffsiteBackups = desc("offsite_backups", "Verified backups of this store in the bucket.")
	descOffsiteLag     = desc("offsite_revocation_lag_seconds", "Age of the oldest revocation, denial or key rotation that is not in the bucket; 0 if all are.")
	descOffsiteFailing = desc("offsite_failing", "1 while the bucket cannot be updated.")

	descKeys       = desc("jwks_keys", "Keys of the accounts issuer that are known. On a hosted relay alone, as all of jwks.")
	descKeysAt     = desc("jwks_fetched_timestamp_seconds", "When the keys of the accounts issuer were last fetched well.")
	descKeysUsable = desc("jwks_usable", "1 while the keys are new enough to let hosts enrol.")
	descKeysBad    = desc("jwks_last_fetch_failed", "1 when the last answer of the accounts issuer was bad.")
)
