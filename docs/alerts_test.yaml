# Unit tests of alerts.yaml; make alerts runs them with promtool. Each test lists all the
# alerts that fire. Time starts at 0, so a timestamp of 0 is the start of the test.

rule_files: [alerts.yaml]
evaluation_interval: 1m

tests:
  - name: a relay that is well
    interval: 1m
    input_series: &well
      - {series: 'up{job="agentmbx", instance="a"}', values: '1x120'}
      - {series: 'agentmbx_ready{job="agentmbx", instance="a"}', values: '1x120'}
      - {series: 'agentmbx_problems{job="agentmbx", instance="a"}', values: '0x120'}
      - {series: 'agentmbx_start_timestamp_seconds{job="agentmbx", instance="a"}', values: '0x120'}
      - {series: 'agentmbx_store_created_timestamp_seconds{job="agentmbx", instance="a"}', values: '0x120'}
      - {series: 'agentmbx_retention_seconds{job="agentmbx", instance="a"}', values: '1209600x120'}
      - {series: 'agentmbx_disk_low{job="agentmbx", instance="a"}', values: '0x120'}
      - {series: 'agentmbx_disk_free_bytes{job="agentmbx", instance="a"}', values: '500x120'}
      - {series: 'agentmbx_disk_size_bytes{job="agentmbx", instance="a"}', values: '1000x120'}
      - {series: 'agentmbx_store_wal_bytes{job="agentmbx", instance="a"}', values: '9000000x120'}
      - {series: 'agentmbx_refusals_total{job="agentmbx", instance="a", code="STORE_FULL"}', values: '0x120'}
      - {series: 'agentmbx_refusals_total{job="agentmbx", instance="a", code="BUSY"}', values: '0+5x120'}
      - {series: 'agentmbx_http_requests_total{job="agentmbx", instance="a", code="200"}', values: '0+600x120'}
      - {series: 'agentmbx_http_requests_total{job="agentmbx", instance="a", code="503"}', values: '0+5x120'}
      - {series: 'agentmbx_commit_errors_total{job="agentmbx", instance="a"}', values: '0x120'}
      - {series: 'agentmbx_commit_sync_seconds_bucket{job="agentmbx", instance="a", le="0.005"}', values: '0+100x120'}
      - {series: 'agentmbx_commit_sync_seconds_bucket{job="agentmbx", instance="a", le="+Inf"}', values: '0+100x120'}
      - {series: 'agentmbx_job_scheduled{job="agentmbx", instance="a", job_name="backup"}', values: '1x120'}
      - {series: 'agentmbx_job_scheduled{job="agentmbx", instance="a", job_name="drill"}', values: '1x120'}
      - {series: 'agentmbx_job_last_failed{job="agentmbx", instance="a", job_name="backup"}', values: '0x120'}
      - {series: 'agentmbx_job_last_failed{job="agentmbx", instance="a", job_name="drill"}', values: '0x120'}
      - {series: 'agentmbx_job_last_failed{job="agentmbx", instance="a", job_name="deny"}', values: '0x120'}
      - {series: 'agentmbx_clock_suspected{job="agentmbx", instance="a"}', values: '0x120'}
      - {series: 'agentmbx_sweep_held{job="agentmbx", instance="a"}', values: '0x120'}
      - {series: 'agentmbx_deliveries{job="agentmbx", instance="a", state="delivered"}', values: '0+1x120'}
      - {series: 'agentmbx_deliveries{job="agentmbx", instance="a", state="failed"}', values: '0x120'}
      - {series: 'agentmbx_deliveries{job="agentmbx", instance="a", state="needs-review"}', values: '0x120'}
    promql_expr_test:
      - {expr: 'ALERTS', eval_time: 90m}
      - {expr: 'ALERTS', eval_time: 2h}

  # Store a starts 25h30m old with no backup, and reaches 26 hours at 30m. The last backup
  # of b is 25h old, so b reaches it at 60m. c has no schedule, and d has a recent backup.
  - name: backups that do not come
    interval: 1m
    input_series:
      - {series: 'agentmbx_store_created_timestamp_seconds{job="agentmbx", instance="a"}', values: '-91800x120'}
      - {series: 'agentmbx_job_scheduled{job="agentmbx", instance="a", job_name="backup"}', values: '1x120'}
      - {series: 'agentmbx_store_created_timestamp_seconds{job="agentmbx", instance="b"}', values: '-9000000x120'}
      - {series: 'agentmbx_backup_newest_timestamp_seconds{job="agentmbx", instance="b"}', values: '-90000x120'}
      - {series: 'agentmbx_job_scheduled{job="agentmbx", instance="b", job_name="backup"}', values: '1x120'}
      - {series: 'agentmbx_store_created_timestamp_seconds{job="agentmbx", instance="c"}', values: '-9000000x120'}
      - {series: 'agentmbx_job_scheduled{job="agentmbx", instance="c", job_name="backup"}', values: '0x120'}
      - {series: 'agentmbx_job_scheduled{job="agentmbx", instance="c", job_name="drill"}', values: '0x120'}
      - {series: 'agentmbx_backup_newest_timestamp_seconds{job="agentmbx", instance="d"}', values: '0x120'}
      - {series: 'agentmbx_job_scheduled{job="agentmbx", instance="d", job_name="backup"}', values: '1x120'}
    promql_expr_test:
      - {expr: 'ALERTS', eval_time: 30m}
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 31m
        exp_samples:
          - {labels: '{alertname="AgentmbxBackupOld", instance="a"}', value: 1}
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 61m
        exp_samples:
          - {labels: '{alertname="AgentmbxBackupOld", instance="a"}', value: 1}
          - {labels: '{alertname="AgentmbxBackupOld", instance="b"}', value: 1}
    alert_rule_test:
      - alertname: AgentmbxBackupOld
        eval_time: 40m
        exp_alerts:
          - exp_labels: {severity: critical, job: agentmbx, instance: a}
            exp_annotations:
              summary: The relay at a has had no verified backup for 1d 2h 10m 0s, so newer data could be lost.
              do: Find the cause with agentmbx relay admin jobs runs backup, then run agentmbx relay backup.

  # As above, for 8 days: a never had a drill, and b had one. Backups do not count as drills.
  - name: drills that do not come
    interval: 1m
    input_series:
      - {series: 'agentmbx_store_created_timestamp_seconds{job="agentmbx", instance="a"}', values: '-689400x120'}
      - {series: 'agentmbx_job_scheduled{job="agentmbx", instance="a", job_name="drill"}', values: '1x120'}
      - {series: 'agentmbx_job_last_success_timestamp_seconds{job="agentmbx", instance="a", job_name="backup"}', values: '0x120'}
      - {series: 'agentmbx_store_created_timestamp_seconds{job="agentmbx", instance="b"}', values: '-9000000x120'}
      - {series: 'agentmbx_job_last_success_timestamp_seconds{job="agentmbx", instance="b", job_name="drill"}', values: '-687600x120'}
      - {series: 'agentmbx_job_scheduled{job="agentmbx", instance="b", job_name="drill"}', values: '1x120'}
      - {series: 'agentmbx_store_created_timestamp_seconds{job="agentmbx", instance="c"}', values: '-9000000x120'}
      - {series: 'agentmbx_job_scheduled{job="agentmbx", instance="c", job_name="drill"}', values: '0x120'}
    promql_expr_test:
      - {expr: 'ALERTS', eval_time: 30m}
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 31m
        exp_samples:
          - {labels: '{alertname="AgentmbxDrillOld", instance="a"}', value: 1}
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 61m
        exp_samples:
          - {labels: '{alertname="AgentmbxDrillOld", instance="a"}', value: 1}
          - {labels: '{alertname="AgentmbxDrillOld", instance="b"}', value: 1}

  - name: a backup fails
    interval: 1m
    input_series:
      - {series: 'agentmbx_job_last_failed{job="agentmbx", instance="a", job_name="backup"}', values: '0x5 1x10'}
      - {series: 'agentmbx_job_last_failed{job="agentmbx", instance="a", job_name="sweep"}', values: '1x15'}
    promql_expr_test:
      - {expr: 'ALERTS', eval_time: 5m}
      - expr: count by (alertname, job_name) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="AgentmbxBackupFailed", job_name="backup"}', value: 1}

  - name: a bucket fails, and another is slow
    interval: 1m
    input_series:
      - {series: 'agentmbx_offsite_failing{job="agentmbx", instance="a"}', values: '0x5 1x10'}
      - {series: 'agentmbx_offsite_revocation_lag_seconds{job="agentmbx", instance="b"}', values: '2x5 61+60x10'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 7m}
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 8m
        exp_samples:
          - {labels: '{alertname="AgentmbxOffsiteBehind"}', value: 2}

  - name: a relay that is down, and one that starts again and again
    interval: 1m
    input_series:
      - {series: 'up{job="agentmbx", instance="a"}', values: '1x5 0x20'}
      - {series: 'up{job="other", instance="a"}', values: '0x100'}
      - {series: 'agentmbx_start_timestamp_seconds{job="agentmbx", instance="b"}', values: '0x9 600x10 1200x10 1800x10 2400x10'}
      - {series: 'agentmbx_start_timestamp_seconds{job="agentmbx", instance="c"}', values: '0x20 1200x10 1800x50'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 7m}
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 8m
        exp_samples:
          - {labels: '{alertname="AgentmbxDown", job="agentmbx"}', value: 1}
      - expr: count by (alertname, instance) (ALERTS{alertname="AgentmbxRestarting"})
        eval_time: 50m
        exp_samples:
          - {labels: '{alertname="AgentmbxRestarting", instance="b"}', value: 1}

  - name: a store that does not answer
    interval: 1m
    input_series:
      - {series: 'agentmbx_ready{job="agentmbx", instance="a"}', values: '1x5 0x20'}
      - {series: 'agentmbx_problems{job="agentmbx", instance="a"}', values: '_x10 2x40'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 7m}
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 8m
        exp_samples:
          - {labels: '{alertname="AgentmbxNotReady"}', value: 1}
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 45m
        exp_samples:
          - {labels: '{alertname="AgentmbxProblems"}', value: 1}

  - name: a disk fills, is full, and has room again
    interval: 1m
    input_series:
      - {series: 'agentmbx_disk_free_bytes{job="agentmbx", instance="a"}', values: '160x9 140x40 900x60'}
      - {series: 'agentmbx_disk_size_bytes{job="agentmbx", instance="a"}', values: '1000x110'}
      - {series: 'agentmbx_disk_low{job="agentmbx", instance="a"}', values: '0x29 1x20 0x60'}
      - {series: 'agentmbx_refusals_total{job="agentmbx", instance="a", code="STORE_FULL"}', values: '0x30 0+3x19 57x60'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 24m}
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 25m
        exp_samples:
          - {labels: '{alertname="AgentmbxDiskFilling"}', value: 1}
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 35m
        exp_samples:
          - {labels: '{alertname="AgentmbxDiskFilling"}', value: 1}
          - {labels: '{alertname="AgentmbxDiskLow"}', value: 1}
          - {labels: '{alertname="AgentmbxStoreFull"}', value: 1}
      - {expr: 'ALERTS', eval_time: 65m}

  - name: a watched host that is offline
    interval: 1m
    input_series:
      - {series: 'agentmbx_hosts_away{job="agentmbx", instance="a"}', values: '0x9 1x10 0x10'}
      - {series: 'agentmbx_hosts_away{job="agentmbx", instance="b"}', values: '0x30'}
    alert_rule_test:
      - eval_time: 12m
        alertname: AgentmbxHostAway
        exp_alerts:
          - exp_labels: {severity: warning, job: agentmbx, instance: a}
            exp_annotations:
              summary: The relay at a has watched hosts that are offline (1).
              do: Check the machines that agentmbx relay status names, and their daemons.
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 9m}
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 12m
        exp_samples:
          - {labels: '{alertname="AgentmbxHostAway", instance="a"}', value: 1}
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 22m}

  # At a, the notice begins at 10m, and a longer retention at 30m changes nothing. At b, the mail has four days left.
  - name: mail that nobody pulls
    interval: 1m
    input_series:
      - {series: 'agentmbx_retention_seconds{job="agentmbx", instance="a"}', values: '1209600x29 2592000x90'}
      - {series: 'agentmbx_next_expiry_timestamp_seconds{job="agentmbx", instance="a"}', values: '259800x120'}
      - {series: 'agentmbx_condition{job="agentmbx", instance="a", id="mail-expiring", severity="notice"}', values: '0x9 1x110'}
      - {series: 'agentmbx_next_expiry_timestamp_seconds{job="agentmbx", instance="b"}', values: '345600x120'}
      - {series: 'agentmbx_condition{job="agentmbx", instance="b", id="mail-expiring", severity="notice"}', values: '0x120'}
    alert_rule_test:
      - eval_time: 70m
        alertname: AgentmbxMailNearExpiry
        exp_alerts:
          - exp_labels: {severity: warning, job: agentmbx, instance: a}
            exp_annotations:
              summary: Mail at a will expire undelivered in 2d 23h 0m 0s.
              do: Bring the hosts that agentmbx relay status names online, or acknowledge mail-expiring. A longer retention does not save queued mail.
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 69m}
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 71m
        exp_samples:
          - {labels: '{alertname="AgentmbxMailNearExpiry", instance="a"}', value: 1}

  - name: errors of the relay, slow commits, commits that fail, a large log
    interval: 1m
    input_series:
      - {series: 'agentmbx_http_requests_total{job="agentmbx", instance="a", code="200", route="/v2/relay/items"}', values: '0+90x60'}
      - {series: 'agentmbx_http_requests_total{job="agentmbx", instance="a", code="500", route="/v2/relay/ack"}', values: '0+4x20 84+10x40'}
      - {series: 'agentmbx_commit_sync_seconds_bucket{job="agentmbx", instance="a", le="0.5"}', values: '0+98x60'}
      - {series: 'agentmbx_commit_sync_seconds_bucket{job="agentmbx", instance="a", le="1"}', values: '0+100x60'}
      - {series: 'agentmbx_commit_sync_seconds_bucket{job="agentmbx", instance="a", le="+Inf"}', values: '0+100x60'}
      - {series: 'agentmbx_commit_errors_total{job="agentmbx", instance="a"}', values: '0x40 1x20'}
      - {series: 'agentmbx_store_wal_bytes{job="agentmbx", instance="a"}', values: '0x14 68000000x60'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 10m}
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="AgentmbxCommitSlow"}', value: 1}
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 35m
        exp_samples:
          - {labels: '{alertname="AgentmbxCommitSlow"}', value: 1}
          - {labels: '{alertname="AgentmbxServerErrors"}', value: 1}
          - {labels: '{alertname="AgentmbxWALLarge"}', value: 1}
      - expr: count by (alertname) (ALERTS{alertstate="firing", alertname="AgentmbxCommitsFail"})
        eval_time: 42m
        exp_samples:
          - {labels: '{alertname="AgentmbxCommitsFail"}', value: 1}

  - name: alerts that may have arrived, until somebody has looked
    interval: 1m
    input_series:
      - {series: 'agentmbx_deliveries{job="agentmbx", instance="a", state="pending"}', values: '5x60'}
      - {series: 'agentmbx_deliveries{job="agentmbx", instance="a", state="failed"}', values: '0x4 1x55'}
      - {series: 'agentmbx_deliveries{job="agentmbx", instance="a", state="needs-review"}', values: '0x4 2x15 0x40'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 19m}
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="AgentmbxAlertsWait"}', value: 1}

  - name: a clock that jumps
    interval: 1m
    input_series:
      - {series: 'agentmbx_clock_suspected{job="agentmbx", instance="a"}', values: '0x4 1x20'}
      - {series: 'agentmbx_sweep_held{job="agentmbx", instance="a"}', values: '0x9 1x20'}
    promql_expr_test:
      - {expr: 'ALERTS', eval_time: 4m}
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="AgentmbxClockSuspected"}', value: 1}
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="AgentmbxClockSuspected"}', value: 1}
          - {labels: '{alertname="AgentmbxSweepHeld"}', value: 1}

  - name: an issuer that is away
    interval: 1m
    input_series:
      - {series: 'agentmbx_jwks_fetched_timestamp_seconds{job="agentmbx", instance="a"}', values: '0x100'}
      - {series: 'agentmbx_jwks_usable{job="agentmbx", instance="a"}', values: '1x60 0x40'}
      - {series: 'agentmbx_job_last_failed{job="agentmbx", instance="a", job_name="deny"}', values: '0x9 1x90'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 24m}
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="AgentmbxDenyListFailing"}', value: 1}
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 31m
        exp_samples:
          - {labels: '{alertname="AgentmbxDenyListFailing"}', value: 1}
          - {labels: '{alertname="AgentmbxKeysStale"}', value: 1}
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 70m
        exp_samples:
          - {labels: '{alertname="AgentmbxDenyListFailing"}', value: 1}
          - {labels: '{alertname="AgentmbxKeysStale"}', value: 1}
          - {labels: '{alertname="AgentmbxKeysUnusable"}', value: 1}

  # a is busy and makes a new claim each minute; b is idle.
  - name: evidence relays that are well
    interval: 1m
    input_series:
      - {series: 'ibex_process_up{job="evidence", instance="a"}', values: '1x60'}
      - {series: 'ibex_relay_recover_after_seconds{job="evidence", instance="a"}', values: '60x60'}
      - {series: 'ibex_relay_oldest_claim_timestamp_seconds{job="evidence", instance="a"}', values: '0+60x60'}
      - {series: 'ibex_relay_dead_letter_total{job="evidence", instance="a"}', values: '7x60'}
      - {series: 'ibex_relay_batches_total{job="evidence", instance="a", result="success"}', values: '0+30x60'}
      - {series: 'ibex_relay_batches_total{job="evidence", instance="a", result="idle"}', values: '0x60'}
      - {series: 'ibex_relay_batches_total{job="evidence", instance="a", result="database_error"}', values: '0x19 1x40'}
      - {series: 'ibex_process_up{job="evidence", instance="b"}', values: '1x60'}
      - {series: 'ibex_relay_batches_total{job="evidence", instance="b", result="success"}', values: '0x60'}
      - {series: 'ibex_relay_batches_total{job="evidence", instance="b", result="idle"}', values: '0+30x60'}
    promql_expr_test:
      - {expr: 'ALERTS', eval_time: 25m}
      - {expr: 'ALERTS', eval_time: 1h}

  # A claim made at 0m is stale at 4m, and the alert fires ten minutes later.
  - name: evidence that a person has to look at
    interval: 1m
    input_series:
      - {series: 'ibex_relay_recover_after_seconds{job="evidence", instance="a"}', values: '60x60'}
      - {series: 'ibex_relay_oldest_claim_timestamp_seconds{job="evidence", instance="a"}', values: '0x60'}
      - {series: 'ibex_relay_dead_letter_total{job="evidence", instance="a"}', values: '0x29 2x30'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 13m}
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 14m
        exp_samples:
          - {labels: '{alertname="AgentmbxEvidenceClaimsStale"}', value: 1}
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 31m
        exp_samples:
          - {labels: '{alertname="AgentmbxEvidenceClaimsStale"}', value: 1}
          - {labels: '{alertname="AgentmbxEvidencePoison"}', value: 1}
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 50m
        exp_samples:
          - {labels: '{alertname="AgentmbxEvidenceClaimsStale"}', value: 1}

  # The database becomes unavailable after ten minutes.
  - name: an evidence relay whose database is away
    interval: 1m
    input_series:
      - {series: 'ibex_process_up{job="evidence", instance="a"}', values: '1x60'}
      - {series: 'ibex_relay_batches_total{job="evidence", instance="a", result="success"}', values: '0+3x10 30x50'}
      - {series: 'ibex_relay_batches_total{job="evidence", instance="a", result="idle"}', values: '0+20x10 200x50'}
      - {series: 'ibex_relay_batches_total{job="evidence", instance="a", result="database_error"}', values: '0x10 1+1x50'}
    promql_expr_test:
      - {expr: 'ALERTS', eval_time: 12m}
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="AgentmbxEvidenceDatabaseErrors"}', value: 1}
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 35m
        exp_samples:
          - {labels: '{alertname="AgentmbxEvidenceDatabaseErrors"}', value: 1}
          - {labels: '{alertname="AgentmbxEvidenceStalled"}', value: 1}
