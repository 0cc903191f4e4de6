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
	descUp        = desc("up", "1 if the relay's status could be read; 0 while it is starting or its store is not responding.")
	descReady     = desc("ready", "1 if the relay can serve hosts, as reported by /readyz.")
	descProblems  = desc("problems", "Number of problems listed by agentmbx relay status.")
	descStart     = desc("start_timestamp_seconds", "When this relay started.")
	descCreated   = desc("store_created_timestamp_seconds", "When the store was created.")
	descHeartbeat = desc("heartbeat_timestamp_seconds", "When the last heartbeat was written to the store.")
	descRetention = desc("retention_seconds", "How long mail is kept.")

	descLeader   = desc("leader", "1 while this process runs the scheduled jobs. Always 1 on SQLite.")
	descReplicas = desc("replicas", "Live replicas that serve the store. Always 1 on SQLite.")

	descItems      = desc("items", "Items in the store: queued for their hosts, or held in quarantine.", "status")
	descBytes      = desc("items_bytes", "Bytes of the items in the store, queued and held.")
	descOldest     = desc("oldest_item_timestamp_seconds", "When the oldest queued item was accepted.")
	descEnrolments = desc("enrolments", "Hosts that are enrolled and not revoked.")
	descPolls      = desc("long_polls", "Pulls currently waiting for mail.")
	descDenials    = desc("denials", "Deny list entries, including those that expired in the last day.")

	descData = desc("store_data_bytes", "Size of the database file.")
	descWAL  = desc("store_wal_bytes", "Size of the write-ahead log.")
	descFree = desc("disk_free_bytes", "Free space on the store's disk.")
	descDisk = desc("disk_size_bytes", "Size of the store's disk.")
	descLow  = desc("disk_low", "1 while new mail is refused for lack of disk space.")

	descClock = desc("clock_suspected", "1 while the clock is not trusted because it jumped.")
	descSweep = desc("sweep_held", "1 while the sweep is held because it would expire mail after a clock jump.")

	descAccepted   = desc("items_accepted_total", "Items queued, counting one per target and including the relay's own notices.")
	descDuplicates = desc("items_duplicate_total", "Pushed items that were duplicates of accepted items.")
	descPulled     = desc("items_pulled_total", "Items sent to their hosts, including redeliveries.")
	descAcked      = desc("items_acked_total", "Items removed because their host acknowledged them.")
	descExpired    = desc("items_expired_total", "Items that expired before their host acknowledged them.")
	descDiscarded  = desc("items_discarded_total", "Held items that an operator discarded.")
	descRefused    = desc("items_refused_total", "Pushed items that were refused.", "reason")

	descDeliveries = desc("deliveries", "Alert deliveries by state. Delivered and discarded ones are removed after 30 days.", "state")

	descEvidence       = desc("evidence_events", "Evidence events by state. Delivered events are removed after a week.", "state")
	descEvidenceOldest = desc("evidence_oldest_waiting_timestamp_seconds", "Time of the oldest event that is waiting to be projected.")

	descJobScheduled = desc("job_scheduled", "1 if the job runs on a schedule or at an interval; 0 if it runs only on request.", "job_name")
	descJobRunning   = desc("job_running", "1 while the job runs.", "job_name")
	descJobFailed    = desc("job_last_failed", "1 if the job's last run failed or crashed.", "job_name")
	descJobLast      = desc("job_last_run_timestamp_seconds", "When the job's last finished run started.", "job_name")
	descJobTime      = desc("job_last_duration_seconds", "Duration of the job's last finished run.", "job_name")
	descJobOK        = desc("job_last_success_timestamp_seconds", "When the job's last successful run started.", "job_name")

	descBackup      = desc("backup_newest_timestamp_seconds", "When the newest verified backup in the folder was taken.")
	descBackupBytes = desc("backup_newest_bytes", "Size of the newest verified backup.")

	descOffsiteBackup  = desc("offsite_backup_newest_timestamp_seconds", "When the newest verified backup in the bucket was taken.")
	descOffsiteBackups = desc("offsite_backups", "Verified backups of this store in the bucket.")
	descOffsiteLag     = desc("offsite_revocation_lag_seconds", "Age of the oldest revocation, denial or key rotation that is not in the bucket; 0 if all are.")
	descOffsiteFailing = desc("offsite_failing", "1 while the bucket cannot be updated.")

	descKeys       = desc("jwks_keys", "Cached keys of the accounts issuer. Only hosted relays export the jwks metrics.")
	descKeysAt     = desc("jwks_fetched_timestamp_seconds", "When the keys of the accounts issuer were last fetched successfully.")
	descKeysUsable = desc("jwks_usable", "1 while the issuer's cached keys are recent enough for hosts to enrol.")
	descKeysBad    = desc("jwks_last_fetch_failed", "1 if the last fetch of the accounts issuer's keys failed.")
)
