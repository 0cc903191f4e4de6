package metrics

import "github.com/prometheus/client_golang/prometheus"

// descs lists every metric that collector sends.
var descs []*prometheus.Desc

func newDesc(name, help string, labels ...string) *prometheus.Desc {
	d := prometheus.NewDesc("agentmbx_"+name, help, labels, nil)
	descs = append(descs, d)
	return d
}

// These metrics come from a Status. Times are Unix seconds, and a time that is not set has
// no series.
var (
	descUp         = newDesc("up", "1 if the relay's status could be read; 0 while it is starting or its store is not responding.")
	descReady      = newDesc("ready", "1 if the relay can serve hosts, as reported by /readyz.")
	descProblems   = newDesc("problems", "Number of problems listed by agentmbx relay status.")
	descCondition  = newDesc("condition", "Number of active conditions with this ID. The runbook lists them all.", "id", "severity")
	descLogDropped = newDesc("log_lines_dropped_total", "Log lines dropped because the log could not be written.")
	descStart      = newDesc("start_timestamp_seconds", "When this relay started.")
	descCreated    = newDesc("store_created_timestamp_seconds", "When the store was created.")
	descHeartbeat  = newDesc("heartbeat_timestamp_seconds", "When the last heartbeat was written to the store.")
	descRetention  = newDesc("retention_seconds", "How long new mail is kept.")

	descLeader   = newDesc("leader", "1 while this process runs the scheduled jobs. Always 1 on SQLite.")
	descLock     = newDesc("write_lock_held_ratio", "Share of the last two minutes for which any replica held the database's write lock. Always 0 on SQLite.")
	descReplicas = newDesc("replicas", "Live replicas that serve the store. Always 1 on SQLite.")

	descItems      = newDesc("items", "Items in the store: queued for their hosts, or held in quarantine.", "status")
	descBytes      = newDesc("items_bytes", "Bytes of the items in the store, queued and held.")
	descOldest     = newDesc("oldest_item_timestamp_seconds", "When the oldest queued item was accepted.")
	descNextExpiry = newDesc("next_expiry_timestamp_seconds", "When the first queued message for a host that is not revoked expires.")
	descEnrolments = newDesc("enrolments", "Hosts that are enrolled and not revoked.")
	descOnline     = newDesc("hosts_online", "Hosts that have pulled or polled within five minutes.")
	descWatched    = newDesc("hosts_watched", "Hosts that should always be online.")
	descAway       = newDesc("hosts_away", "Watched hosts that have been offline for longer than they may be.")
	descPolls      = newDesc("long_polls", "Pulls currently waiting for mail.")
	descDenials    = newDesc("denials", "Deny list entries, including those that expired in the last day.")

	descData = newDesc("store_data_bytes", "Size of the database file.")
	descWAL  = newDesc("store_wal_bytes", "Size of the write-ahead log.")
	descFree = newDesc("disk_free_bytes", "Free space on the store's disk.")
	descDisk = newDesc("disk_size_bytes", "Size of the store's disk.")
	descLow  = newDesc("disk_low", "1 while new mail is refused for lack of disk space.")

	descForecast = newDesc("store_forecast_bytes", "Size that the database will settle at with the present traffic.")

	descClock = newDesc("clock_suspected", "1 while the clock is not trusted because it jumped.")
	descSweep = newDesc("sweep_held", "1 while the sweep is held because it would expire mail after a clock jump.")

	descAccepted   = newDesc("items_accepted_total", "Items queued, counting one per target and including the relay's own notices.")
	descDuplicates = newDesc("items_duplicate_total", "Pushed items that were duplicates of accepted items.")
	descPulled     = newDesc("items_pulled_total", "Items sent to their hosts, including redeliveries.")
	descAcked      = newDesc("items_acked_total", "Items removed because their host acknowledged them.")
	descExpired    = newDesc("items_expired_total", "Items that expired before their host acknowledged them.")
	descDiscarded  = newDesc("items_discarded_total", "Held items that an operator discarded.")
	descRefused    = newDesc("items_refused_total", "Pushed items that were refused.", "reason")

	descDeliveries = newDesc("deliveries", "Alert deliveries by state. Delivered and discarded ones are removed after 30 days.", "state")

	descEvidence       = newDesc("evidence_events", "Evidence events by state. Delivered events are removed after a week.", "state")
	descEvidenceOldest = newDesc("evidence_oldest_waiting_timestamp_seconds", "Time of the oldest event that is waiting to be projected.")

	descJobScheduled = newDesc("job_scheduled", "1 if the job runs on a schedule or at an interval; 0 if it runs only on request.", "job_name")
	descJobRunning   = newDesc("job_running", "1 while the job runs.", "job_name")
	descJobFailed    = newDesc("job_last_failed", "1 if the job's last run failed or crashed.", "job_name")
	descJobLast      = newDesc("job_last_run_timestamp_seconds", "When the job's last finished run started.", "job_name")
	descJobTime      = newDesc("job_last_duration_seconds", "Duration of the job's last finished run.", "job_name")
	descJobOK        = newDesc("job_last_success_timestamp_seconds", "When the job's last successful run started.", "job_name")

	descBackup      = newDesc("backup_newest_timestamp_seconds", "When the newest verified backup in the folder was taken.")
	descBackupBytes = newDesc("backup_newest_bytes", "Size of the newest verified backup.")

	descOffsiteBackup  = newDesc("offsite_backup_newest_timestamp_seconds", "When the newest verified backup in the bucket was taken.")
	descOffsiteBackups = newDesc("offsite_backups", "Verified backups of this store in the bucket.")
	descOffsiteLag     = newDesc("offsite_revocation_lag_seconds", "Age of the oldest revocation, denial or key rotation that is not in the bucket; 0 if all are.")
	descOffsiteMailLag = newDesc("offsite_mail_lag_seconds", "How far the bucket's copy of the waiting mail lags; 0 while the regular uploads keep up.")
	descOffsiteFailing = newDesc("offsite_failing", "1 while the bucket cannot be updated.")

	descKeys       = newDesc("jwks_keys", "Cached keys of the accounts issuer. Only hosted relays export the jwks metrics.")
	descKeysAt     = newDesc("jwks_fetched_timestamp_seconds", "When the keys of the accounts issuer were last fetched successfully.")
	descKeysUsable = newDesc("jwks_usable", "1 while the issuer's cached keys are recent enough for hosts to enrol.")
	descKeysBad    = newDesc("jwks_last_fetch_failed", "1 if the last fetch of the accounts issuer's keys failed.")
)
