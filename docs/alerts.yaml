# Prometheus alert rules for a relay; see docs/operate/monitor.md. They expect a scrape job
# named agentmbx. The thresholds assume the default schedules: a daily backup and a
# weekly drill.
#
# make alerts checks the rules with promtool and runs docs/alerts_test.yaml.

groups:
  - name: agentmbx
    rules:
      - alert: AgentmbxDown
        expr: up{job="agentmbx"} == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: The relay at {{ $labels.instance }} cannot be scraped, and may not be delivering mail.
          do: Check that the process is running, and check /readyz. A relay that is waiting for its store reports why.

      - alert: AgentmbxNotReady
        expr: agentmbx_ready == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: The relay at {{ $labels.instance }} is running but cannot serve hosts.
          do: Its store is not responding or has no recent heartbeat. Run agentmbx relay status, and check the log and the disk.

      - alert: AgentmbxRestarting
        expr: changes(agentmbx_start_timestamp_seconds[1h]) > 3
        labels: {severity: warning}
        annotations:
          summary: The relay at {{ $labels.instance }} has restarted {{ $value }} times in the last hour.
          do: Check the relay's log and the platform's log for the reason it exits.

      - alert: AgentmbxProblems
        expr: agentmbx_problems > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: The relay at {{ $labels.instance }} has reported problems for 30 minutes (currently {{ $value }}).
          do: Run agentmbx relay status to list them.

      # Mail

      - alert: AgentmbxStoreFull
        expr: increase(agentmbx_refusals_total{code="STORE_FULL"}[10m]) > 0
        labels: {severity: critical}
        annotations:
          summary: The relay at {{ $labels.instance }} is refusing mail because its disk is full.
          do: Free disk space or enlarge the disk; no restart is needed. No mail is lost, because senders retry.

      - alert: AgentmbxDiskLow
        expr: agentmbx_disk_low == 1
        labels: {severity: critical}
        annotations:
          summary: The disk of the relay at {{ $labels.instance }} is nearly full, so new mail is refused.
          do: Free disk space or enlarge the disk. Hosts can still pull and ack queued mail.

      # 15% is ahead of the point where mail is refused.
      - alert: AgentmbxDiskFilling
        expr: agentmbx_disk_free_bytes / agentmbx_disk_size_bytes < 0.15
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The disk of the relay at {{ $labels.instance }} has only {{ $value | humanizePercentage }} free. New mail is refused when it fills up.
          do: Check what is growing with agentmbx relay admin queues and agentmbx relay backups, then free space or enlarge the disk.

      # The relay's notice decides what is near, because a message keeps the retention that it was accepted with.
      - alert: AgentmbxMailNearExpiry
        expr: >-
          agentmbx_next_expiry_timestamp_seconds - time()
          and on (instance, job) agentmbx_condition{id="mail-expiring"} > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: Mail at {{ $labels.instance }} will expire undelivered in {{ $value | humanizeDuration }}.
          do: Bring the hosts that agentmbx relay status names online, or acknowledge mail-expiring. A longer retention does not save queued mail.

      - alert: AgentmbxHostAway
        expr: agentmbx_hosts_away > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: The relay at {{ $labels.instance }} has watched hosts that are offline ({{ $value }}).
          do: Check the machines that agentmbx relay status names, and their daemons.

      - alert: AgentmbxServerErrors
        expr: >-
          sum by (instance, job) (rate(agentmbx_http_requests_total{code=~"5.."}[5m]))
          / sum by (instance, job) (rate(agentmbx_http_requests_total[5m])) > 0.05
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The relay at {{ $labels.instance }} is failing {{ $value | humanizePercentage }} of requests with a 5xx status.
          do: Check agentmbx_refusals_total for the error code. Each INTERNAL error is in the relay's log.

      # The store

      - alert: AgentmbxCommitsFail
        expr: increase(agentmbx_commit_errors_total[10m]) > 0
        labels: {severity: critical}
        annotations:
          summary: The relay at {{ $labels.instance }} cannot write to its store, so requests are failing.
          do: Check the relay's log and its disk.

      # Healthy disks take milliseconds.
      - alert: AgentmbxCommitSlow
        expr: histogram_quantile(0.99, sum by (instance, job, le) (rate(agentmbx_commit_sync_seconds_bucket[10m]))) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Commits at {{ $labels.instance }} are slow (p99 is {{ $value | humanizeDuration }}), which delays mail.
          do: Commit time depends on the disk. Check what else is writing to it.

      # The relay normally truncates the log at 16 MiB.
      - alert: AgentmbxWALLarge
        expr: agentmbx_store_wal_bytes > 64 * 1024 * 1024
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The write-ahead log at {{ $labels.instance }} has grown to {{ $value | humanize1024 }}B and is not shrinking.
          do: A long-running read is blocking checkpoints, or the checkpoint job is failing. Run agentmbx relay admin jobs.

      # Backups

      # 26 hours are a daily schedule plus two hours to run.
      - alert: AgentmbxBackupOld
        expr: >-
          (time() - (agentmbx_backup_newest_timestamp_seconds or agentmbx_store_created_timestamp_seconds) > 26 * 3600)
          and on (instance, job) agentmbx_job_scheduled{job_name="backup"} == 1
        labels: {severity: critical}
        annotations:
          summary: The relay at {{ $labels.instance }} has had no verified backup for {{ $value | humanizeDuration }}, so newer data could be lost.
          do: Find the cause with agentmbx relay admin jobs runs backup, then run agentmbx relay backup.

      - alert: AgentmbxBackupFailed
        expr: agentmbx_job_last_failed{job_name=~"backup|drill"} == 1
        labels: {severity: warning}
        annotations:
          summary: The last {{ $labels.job_name }} at {{ $labels.instance }} failed, so there may be no recent backup that can be restored.
          do: Run agentmbx relay admin jobs runs {{ $labels.job_name }} to see the error.

      - alert: AgentmbxOffsiteBehind
        expr: agentmbx_offsite_revocation_lag_seconds > 60 or agentmbx_offsite_failing == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: The bucket of {{ $labels.instance }} is not up to date, so revocations could be lost with the volume.
          do: Run agentmbx relay status to see the cause.

      # Eight days are a weekly schedule plus a day.
      - alert: AgentmbxDrillOld
        expr: >-
          (time() - (agentmbx_job_last_success_timestamp_seconds{job_name="drill"}
            or on (instance, job) agentmbx_store_created_timestamp_seconds) > 8 * 86400)
          and on (instance, job) agentmbx_job_scheduled{job_name="drill"} == 1
        labels: {severity: warning}
        annotations:
          summary: No restore drill has succeeded at {{ $labels.instance }} for {{ $value | humanizeDuration }}, so its backups may not be restorable.
          do: Run agentmbx relay drill.

      # Alerts that the relay itself sends

      # The delay gives you time to resolve the alert delivery first.
      - alert: AgentmbxAlertsWait
        expr: sum by (instance, job) (agentmbx_deliveries{state=~"needs-review|failed"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The relay at {{ $labels.instance }} has alert deliveries that failed or may not have arrived ({{ $value }}), so you may have missed an alert.
          do: List them with agentmbx relay admin alerts, then run agentmbx relay admin alerts resolve for each.

      # The clock

      - alert: AgentmbxClockSuspected
        expr: agentmbx_clock_suspected == 1
        labels: {severity: warning}
        annotations:
          summary: The clock at {{ $labels.instance }} has jumped or was wrong earlier, so mail could expire at the wrong time.
          do: Check the system time. This alert clears after an hour, or when a held sweep runs.

      - alert: AgentmbxSweepHeld
        expr: agentmbx_sweep_held == 1
        labels: {severity: critical}
        annotations:
          summary: The relay at {{ $labels.instance }} has held a sweep after a clock jump. Mail will expire within an hour.
          do: Check the system time now, and correct it if it is wrong. Run agentmbx relay status to see how much mail would expire and how to confirm the sweep.

      # Accounts (hosted relays only)

      - alert: AgentmbxKeysUnusable
        expr: agentmbx_jwks_usable == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: The relay at {{ $labels.instance }} is refusing new hosts because it has no recent keys from the accounts issuer.
          do: Run agentmbx relay status to see the error, and check that the relay can reach the issuer.

      # Cached issuer keys last twice as long as this.
      - alert: AgentmbxKeysStale
        expr: time() - agentmbx_jwks_fetched_timestamp_seconds > 1800
        labels: {severity: warning}
        annotations:
          summary: The relay at {{ $labels.instance }} last fetched the accounts issuer's keys {{ $value | humanizeDuration }} ago. After an hour, it refuses new hosts.
          do: Run agentmbx relay status to see the error, and check that the relay can reach the issuer.

      # The relay fetches the list once a minute.
      - alert: AgentmbxDenyListFailing
        expr: agentmbx_job_last_failed{job_name="deny"} == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The relay at {{ $labels.instance }} has failed to fetch the deny list for 15 minutes, so newly denied hosts may still have access.
          do: Run agentmbx relay admin jobs runs deny to see the error.

  # The evidence relay (docs/integrations/evidence.md). A disabled one exits immediately and has no
  # metrics.
  - name: agentmbx-evidence
    rules:
      - alert: AgentmbxEvidencePoison
        expr: increase(ibex_relay_dead_letter_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: The evidence relay at {{ $labels.instance }} marked events as poison in the last 15 minutes, and will not retry them.
          do: Run agentmbx evidence poison list to see why. The events are kept until you requeue or discard them.

      - alert: AgentmbxEvidenceClaimsStale
        expr: time() - ibex_relay_oldest_claim_timestamp_seconds > 3 * ibex_relay_recover_after_seconds
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The evidence relay at {{ $labels.instance }} reports an event that was claimed {{ $value | humanizeDuration }} ago and is still not delivered or recovered.
          do: Stale claims are normally recovered before each batch. Check the evidence relays' logs, and that their clocks agree.

      - alert: AgentmbxEvidenceDatabaseErrors
        expr: increase(ibex_relay_batches_total{result="database_error"}[10m]) > 3
        labels: {severity: critical}
        annotations:
          summary: The evidence relay at {{ $labels.instance }} has repeated errors from the outbox database, so events are delayed.
          do: Check its log and the database. No events are lost; they stay in the outbox.

      - alert: AgentmbxEvidenceStalled
        expr: >-
          (sum by (instance, job) (increase(ibex_relay_batches_total{result=~"success|idle"}[15m])) == 0)
          and on (instance, job) ibex_process_up == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: The evidence relay at {{ $labels.instance }} is running, but no batch has succeeded for 15 minutes, so events are delayed.
          do: Check /ready to see whether the outbox or the sink is unavailable, then read its log.
