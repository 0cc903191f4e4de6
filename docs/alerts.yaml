# Alert rules for a relay, for Prometheus (docs/watching.md says how to use them).
# The scrape's job is called agentmbx. Numbers to change are thresholds, for a
# relay that backs up daily and drills weekly, as it does unless told otherwise.
#
# make alerts checks them with promtool; docs/alerts_test.yaml is their test.

groups:
  - name: agentmbx
    rules:
      - alert: AgentmbxDown
        expr: up{job="agentmbx"} == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: The relay at {{ $labels.instance }} answers no scrape.
          do: See whether its process runs and what /readyz says; a start that waits for its store says why.

      - alert: AgentmbxNotReady
        expr: agentmbx_ready == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: The relay at {{ $labels.instance }} runs and cannot serve hosts.
          do: Its store does not answer, or has taken no heartbeat for a while. See agentmbx relay status, its log and the disk.

      - alert: AgentmbxRestarting
        expr: changes(agentmbx_start_timestamp_seconds[1h]) > 3
        labels: {severity: warning}
        annotations:
          summary: The relay at {{ $labels.instance }} has started {{ $value }} times within an hour.
          do: See how its process ends, in its log and in the platform's.

      - alert: AgentmbxProblems
        expr: agentmbx_problems > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: The relay at {{ $labels.instance }} has told of {{ $value }} problems for half an hour.
          do: agentmbx relay status lists them.

      # Mail

      - alert: AgentmbxStoreFull
        expr: increase(agentmbx_refusals_total{code="STORE_FULL"}[10m]) > 0
        labels: {severity: critical}
        annotations:
          summary: The relay at {{ $labels.instance }} refuses mail, since its disk is full.
          do: Make room, or a larger disk. Nothing is lost; senders try again. No restart is needed.

      - alert: AgentmbxDiskLow
        expr: agentmbx_disk_low == 1
        labels: {severity: critical}
        annotations:
          summary: The disk of the relay at {{ $labels.instance }} is nearly full; new mail is refused.
          do: Make room, or a larger disk. Pulls and acks go on.

      - alert: AgentmbxDiskFilling
        expr: agentmbx_disk_free_bytes / agentmbx_disk_size_bytes < 0.15
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The disk of the relay at {{ $labels.instance }} has {{ $value | humanizePercentage }} of its room left.
          do: See what grows, queues or backups, and make room.

      - alert: AgentmbxMailNearExpiry
        expr: time() - agentmbx_oldest_item_timestamp_seconds > 0.8 * agentmbx_retention_seconds
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: Mail at {{ $labels.instance }} has waited for {{ $value | humanizeDuration }}, and will expire unread.
          do: agentmbx relay admin queues --sort oldest names the host. Mail of a v1 sender never expires, and may wait so long.

      - alert: AgentmbxServerErrors
        expr: >-
          sum by (instance, job) (rate(agentmbx_http_requests_total{code=~"5.."}[5m]))
          / sum by (instance, job) (rate(agentmbx_http_requests_total[5m])) > 0.05
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The relay at {{ $labels.instance }} answers {{ $value | humanizePercentage }} of its requests with an error of its own.
          do: agentmbx_refusals_total tells by code which; INTERNAL has a line in the log.

      # The store

      - alert: AgentmbxCommitsFail
        expr: increase(agentmbx_commit_errors_total[10m]) > 0
        labels: {severity: critical}
        annotations:
          summary: Writes to the store of the relay at {{ $labels.instance }} fail.
          do: See its log, and the disk.

      - alert: AgentmbxCommitSlow
        expr: histogram_quantile(0.99, sum by (instance, job, le) (rate(agentmbx_commit_sync_seconds_bucket[10m]))) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: One commit in a hundred takes {{ $value | humanizeDuration }} or more at {{ $labels.instance }}.
          do: The time is the disk's. See what else writes to it.

      - alert: AgentmbxWALLarge
        expr: agentmbx_store_wal_bytes > 64 * 1024 * 1024
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The write-ahead log at {{ $labels.instance }} stays at {{ $value | humanize1024 }}B.
          do: Something reads the store for long, or the checkpoint job fails. See agentmbx relay admin jobs.

      # Backups

      - alert: AgentmbxBackupOld
        expr: >-
          (time() - (agentmbx_backup_newest_timestamp_seconds or agentmbx_store_created_timestamp_seconds) > 26 * 3600)
          and on (instance, job) agentmbx_job_scheduled{job_name="backup"} == 1
        labels: {severity: critical}
        annotations:
          summary: The newest verified backup at {{ $labels.instance }} is {{ $value | humanizeDuration }} old, or there is none.
          do: See agentmbx relay admin jobs runs backup, then run agentmbx relay backup.

      - alert: AgentmbxBackupFailed
        expr: agentmbx_job_last_failed{job_name=~"backup|drill"} == 1
        labels: {severity: warning}
        annotations:
          summary: The last {{ $labels.job_name }} at {{ $labels.instance }} failed.
          do: agentmbx relay admin jobs runs {{ $labels.job_name }} says why.

      - alert: AgentmbxOffsiteBehind
        expr: agentmbx_offsite_revocation_lag_seconds > 60 or agentmbx_offsite_failing == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: The bucket of {{ $labels.instance }} is not up to date, so revocations could be lost with the volume.
          do: agentmbx relay status says why.

      - alert: AgentmbxDrillOld
        expr: >-
          (time() - (agentmbx_job_last_success_timestamp_seconds{job_name="drill"}
            or on (instance, job) agentmbx_store_created_timestamp_seconds) > 8 * 86400)
          and on (instance, job) agentmbx_job_scheduled{job_name="drill"} == 1
        labels: {severity: warning}
        annotations:
          summary: No backup at {{ $labels.instance }} was restored in a drill for {{ $value | humanizeDuration }}.
          do: Run agentmbx relay drill.

      # Alerts that the relay itself sends

      - alert: AgentmbxAlertsWait
        expr: sum by (instance, job) (agentmbx_deliveries{state=~"needs-review|failed"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Of the alerts that the relay at {{ $labels.instance }} sent itself, {{ $value }} may have arrived or not, or could not be delivered.
          do: agentmbx relay admin deliveries lists them. Somebody has to say of each what is to become of it.

      # The clock

      - alert: AgentmbxClockSuspected
        expr: agentmbx_clock_suspected == 1
        labels: {severity: warning}
        annotations:
          summary: The clock at {{ $labels.instance }} has jumped, or was wrong before.
          do: Check the time of the machine. The next sweep that finds it plausible ends this.

      - alert: AgentmbxSweepHeld
        expr: agentmbx_sweep_held == 1
        labels: {severity: critical}
        annotations:
          summary: The relay at {{ $labels.instance }} holds a sweep that would expire most of its mail.
          do: "Within the hour: check the clock. agentmbx relay status says how much would go, and how to let it."

      # Accounts: on a hosted relay alone

      - alert: AgentmbxKeysUnusable
        expr: agentmbx_jwks_usable == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: The relay at {{ $labels.instance }} lets no new host enrol; it has no keys of its issuer that are new enough.
          do: See that the issuer answers, in agentmbx relay status.

      - alert: AgentmbxKeysStale
        expr: time() - agentmbx_jwks_fetched_timestamp_seconds > 1800
        labels: {severity: warning}
        annotations:
          summary: The keys of the accounts issuer were last fetched {{ $value | humanizeDuration }} ago; after an hour enrolments end.
          do: See that the issuer answers, in agentmbx relay status.

      - alert: AgentmbxDenyListFailing
        expr: agentmbx_job_last_failed{job_name="deny"} == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The relay at {{ $labels.instance }} has not got the deny list for a quarter of an hour.
          do: agentmbx relay admin jobs runs deny says why.

  # An evidence relay (docs/evidence.md), one that is enabled: one that is not ends at
  # once and has no metrics.
  - name: agentmbx-evidence
    rules:
      - alert: AgentmbxEvidencePoison
        expr: increase(ibex_relay_dead_letter_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: The evidence relay at {{ $labels.instance }} has given up on events in the last quarter of an hour.
          do: agentmbx evidence poison list says why. They are kept; requeue or discard them.

      - alert: AgentmbxEvidenceClaimsStale
        expr: time() - ibex_relay_oldest_claim_timestamp_seconds > 3 * ibex_relay_recover_after_seconds
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: An event was claimed {{ $value | humanizeDuration }} ago, and nobody has taken it back, says {{ $labels.instance }}.
          do: See the log of the relays, and whether their clocks agree. Claims are taken back before each batch.

      - alert: AgentmbxEvidenceDatabaseErrors
        expr: increase(ibex_relay_batches_total{result="database_error"}[10m]) > 3
        labels: {severity: critical}
        annotations:
          summary: The outbox has failed the evidence relay at {{ $labels.instance }} again and again.
          do: See its log and the database. Nothing is lost; events wait.

      - alert: AgentmbxEvidenceStalled
        expr: >-
          (sum by (instance, job) (increase(ibex_relay_batches_total{result=~"success|idle"}[15m])) == 0)
          and on (instance, job) ibex_process_up == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: The evidence relay at {{ $labels.instance }} runs, and no batch went well for a quarter of an hour.
          do: /ready says what is missing, the outbox or the sink; its log says more.
