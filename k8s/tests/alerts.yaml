# Unit tests of the alerts, for `promtool test rules`. test_rules.py adds the rules. A series of `1x5`
# has six values, one per minute; zeros are written 0+0x5, because 0x5 is a hexadecimal number.
rule_files: [rules.yaml]
evaluation_interval: 1m

tests:
  - name: no alert for a healthy cluster
    interval: 1m
    input_series:
      - {series: 'up{namespace="a",pod="balsa-0",job="balsa-headless"}', values: 1x120}
      - {series: 'up{namespace="a",pod="balsa-1",job="balsa-headless"}', values: 1x120}
      - {series: 'up{namespace="a",pod="balsa-2",job="balsa-headless"}', values: 1x120}
      - {series: 'balsa_raft_role{namespace="a",pod="balsa-0",role="leader"}', values: 1x120}
      - {series: 'balsa_raft_leader_known{namespace="a",pod="balsa-0"}', values: 1x120}
      - {series: 'balsa_raft_leader_known{namespace="a",pod="balsa-1"}', values: 1x120}
      - {series: 'balsa_raft_leader_known{namespace="a",pod="balsa-2"}', values: 0+0x120}
      - {series: 'balsa_raft_voters{namespace="a",pod="balsa-0"}', values: 3x120}
      - {series: 'balsa_raft_voters_reachable{namespace="a",pod="balsa-0"}', values: 3x120}
      - {series: 'balsa_peer_reachable{namespace="a",pod="balsa-0",peer="balsa-1"}', values: 1x120}
      - {series: 'balsa_peer_reachable{namespace="a",pod="balsa-1",peer="balsa-0"}', values: 1x120}
      - {series: 'balsa_ready{namespace="a",pod="balsa-0"}', values: 1x120}
      - {series: 'balsa_fenced{namespace="a",pod="balsa-0"}', values: 0+0x120}
      - {series: 'balsa_restored{namespace="a",pod="balsa-0"}', values: 0+0x118 1x1}
      - {series: 'balsa_restore_noticed{namespace="a",pod="balsa-0"}', values: 0+0x120}
      - {series: 'balsa_state_damaged{namespace="a",pod="balsa-0"}', values: 0+0x120}
      - {series: 'balsa_state_healed_seconds{namespace="a",pod="balsa-0"}', values: 0+0x120}
      - {series: 'balsa_scrub_read_bytes_total{namespace="a",pod="balsa-0"}', values: 0+4096x120}
      - {series: 'balsa_states_undecided{namespace="a",pod="balsa-0"}', values: 0+0x120}
      - {series: 'balsa_raft_lag_seconds{namespace="a",pod="balsa-0"}', values: 0+0x120}
      - {series: 'balsa_disk_stall_seconds{namespace="a",pod="balsa-0"}', values: 0.002x120}
      - {series: 'balsa_panics_total{namespace="a",pod="balsa-0"}', values: 0+0x120}
      - {series: 'balsa_streams_refused_total{namespace="a",pod="balsa-0"}', values: 0+0x120}
      - {series: 'balsa_peer_lag_entries{namespace="a",pod="balsa-0",peer="balsa-1"}', values: 20x120}
      - {series: 'balsa_log_fsync_seconds_bucket{namespace="a",pod="balsa-0",le="0.001"}', values: 0+600x120}
      - {series: 'balsa_log_fsync_seconds_bucket{namespace="a",pod="balsa-0",le="0.25"}', values: 0+600x120}
      - {series: 'balsa_log_fsync_seconds_bucket{namespace="a",pod="balsa-0",le="+Inf"}', values: 0+600x120}
      - {series: 'balsa_ready_check{namespace="a",pod="balsa-0",check="disk_space"}', values: 1x120}
      - {series: 'balsa_filesystem_size_bytes{namespace="a",pod="balsa-0"}', values: 1000x120}
      - {series: 'balsa_filesystem_available_bytes{namespace="a",pod="balsa-0"}', values: 900x120}
      - {series: 'balsa_module_desired{namespace="a",pod="balsa-0",module="kv",hash="11"}', values: 1x120}
      - {series: 'balsa_module_active{namespace="a",pod="balsa-0",module="kv",hash="11"}', values: 7x120}
      - {series: 'balsa_module_desired{namespace="a",pod="balsa-0",module="built-in",hash="embedded"}', values: 1x120}
      - {series: 'balsa_module_stalled{namespace="a",pod="balsa-0",module="kv",task="timer"}', values: 0+0x120}
      - {series: 'balsa_clock_off{namespace="a",pod="balsa-0"}', values: 0+0x120}
      - {series: 'balsa_clock_offset_seconds{namespace="a",pod="balsa-0"}', values: -0.03x120}
      - {series: 'balsa_log_time_seconds{namespace="a",pod="balsa-0"}', values: 2+60x120}
      - {series: 'balsa_raft_leader_changes_total{namespace="a",pod="balsa-0"}', values: 1x120}
      - {series: 'balsa_pending{namespace="a",pod="balsa-0",queue="commands"}', values: 400x120}
      - {series: 'balsa_pending_limit{namespace="a",pod="balsa-0",queue="commands"}', values: 16384x120}
      - {series: 'balsa_commands_total{namespace="a",pod="balsa-0",code="OK"}', values: 0+6000x120}
      - {series: 'balsa_commands_total{namespace="a",pod="balsa-0",code="NOT_FOUND"}', values: 0+6000x120}
      - {series: 'balsa_commands_total{namespace="a",pod="balsa-0",code="UNAVAILABLE"}', values: 0+60x120}
      - {series: 'balsa_commands_total{namespace="a",pod="balsa-1",code="RESOURCE_EXHAUSTED"}', values: 0+6000x120}
      - {series: 'balsa_rate_refusals_total{namespace="a",pod="balsa-0",rate="jobs"}', values: 0+6000x120}
      - {series: 'balsa_module_state_bytes{namespace="a",pod="balsa-0",module="kv",hash="11"}', values: 790x120}
      - {series: 'balsa_module_quota_bytes{namespace="a",pod="balsa-0",module="kv",hash="11"}', values: 1000x120}
      - {series: 'balsa_opaque_keys_full_seconds{namespace="a",pod="balsa-0"}', values: 31536000x120}
      - {series: 'balsa_sequence_refusals_total{namespace="a",pod="balsa-0",cause="full"}', values: 7x120}
      - {series: 'process_start_time_seconds{namespace="a",pod="balsa-0",job="balsa-headless"}', values: 1700000000x120}
      - {series: 'balsa_certificate_expires_seconds{namespace="a",pod="balsa-0"}', values: 2000000x120}
      - {series: 'balsa_cluster_shrunk{namespace="a",pod="balsa-0"}', values: 0+0x120}
      - {series: 'balsa_files_problems{namespace="a",pod="balsa-0"}', values: 0+0x120}
      - {series: 'balsa_files_differ{namespace="a",pod="balsa-0"}', values: 0+0x120}
      - {series: 'balsa_access_open{namespace="a",pod="balsa-0"}', values: 0+0x120}
      - {series: 'balsa_peers_open{namespace="a",pod="balsa-0"}', values: 0+0x120}
      - {series: 'balsa_certificate_renew_seconds{namespace="a",pod="balsa-0"}', values: 100000x120}
      - {series: 'balsa_issuer_failing{namespace="a",pod="balsa-0",issuer="https://a"}', values: 0+0x120}
      - {series: 'kube_cronjob_created{namespace="a",cronjob="balsa-backup"}', values: -900000x120}
      - {series: 'kube_cronjob_status_last_successful_time{namespace="a",cronjob="balsa-backup"}', values: -86400x120}
      - {series: 'balsa_effects{namespace="a",pod="balsa-0",target="mail",state="waiting"}', values: 500x120}
      - {series: 'balsa_effects{namespace="a",pod="balsa-0",target="mail",state="held"}', values: 0+0x110 3x9}
      - {series: 'balsa_effects{namespace="a",pod="balsa-0",target="mail",state="failed"}', values: 0+0x120}
      - {series: 'balsa_effects_oldest_seconds{namespace="a",pod="balsa-0",target="mail"}', values: 20x120}
      - {series: 'balsa_effects_fill_ratio{namespace="a",pod="balsa-0",target="mail"}', values: 0.5x120}
      - {series: 'balsa_effects_paused{namespace="a",pod="balsa-0"}', values: 0+0x120}
    alert_rule_test: NONE

  - name: no alert for a healthy cluster of one node
    interval: 1m
    input_series:
      - {series: 'balsa_raft_role{namespace="a",pod="balsa-0",role="leader"}', values: 1x120}
      - {series: 'balsa_raft_leader_known{namespace="a",pod="balsa-0"}', values: 1x120}
      - {series: 'balsa_raft_voters{namespace="a",pod="balsa-0"}', values: 1x120}
      - {series: 'balsa_raft_voters_reachable{namespace="a",pod="balsa-0"}', values: 1x120}
    alert_rule_test: NONE

  - name: no alert for a cluster that was deleted a day ago
    interval: 1m
    input_series:
      - {series: 'up{namespace="a",pod="balsa-0",job="balsa-headless"}', values: 1x10}
    at: 1440m
    alert_rule_test: NONE

  - name: effects in trouble; paused ones are not late
    interval: 1m
    input_series:
      - {series: 'balsa_effects{namespace="a",pod="balsa-0",target="mail",state="held"}', values: 1x120}
      - {series: 'balsa_effects{namespace="a",pod="balsa-0",target="mail",state="failed"}', values: 1x120}
      - {series: 'balsa_effects{namespace="a",pod="balsa-0",target="mail",state="unknown"}', values: 1x120}
      - {series: 'balsa_effects_oldest_seconds{namespace="a",pod="balsa-0",target="mail"}', values: 0+60x120}
      - {series: 'balsa_effects_fill_ratio{namespace="a",pod="balsa-0",target="mail"}', values: 0.9x120}
      - {series: 'balsa_effects_paused{namespace="a",pod="balsa-0"}', values: 0+0x120}
      - {series: 'balsa_effects_oldest_seconds{namespace="b",pod="balsa-0",target="mail"}', values: 0+60x120}
      - {series: 'balsa_effects_paused{namespace="b",pod="balsa-0"}', values: 1x120}
    alert_rule_test:
      BalsaEffectsLate: [{namespace: a, target: mail}]
      BalsaEffectsHeld: [{namespace: a, target: mail}]
      BalsaEffectsFailed: [{namespace: a, target: mail, state: failed}, {namespace: a, target: mail, state: unknown}]
      BalsaEffectsPaused: [{namespace: b}]
      BalsaOutboxFull: [{namespace: a, target: mail}]

  - name: all alerts
    interval: 1m
    input_series:
      - {series: 'up{namespace="a",pod="balsa-1",job="balsa-headless"}', values: 0+0x120}
      - {series: 'up{namespace="a",pod="web",job="a/web"}', values: 0+0x120}
      - {series: 'balsa_raft_leader_known{namespace="b",pod="balsa-0"}', values: 0+0x120}
      - {series: 'balsa_raft_role{namespace="b",pod="balsa-0",role="leader"}', values: 1x120}
      - {series: 'balsa_raft_role{namespace="a",pod="balsa-0",role="leader"}', values: 1x120}
      - {series: 'balsa_raft_leader_known{namespace="a",pod="balsa-0"}', values: 1x120}
      - {series: 'balsa_raft_voters{namespace="a",pod="balsa-0"}', values: 3x120}
      - {series: 'balsa_raft_voters_reachable{namespace="a",pod="balsa-0"}', values: 2x120}
      - {series: 'balsa_peer_reachable{namespace="a",pod="balsa-0",peer="balsa-1"}', values: 0+0x120}
      - {series: 'balsa_peer_reachable{namespace="a",pod="balsa-2",peer="balsa-1"}', values: 0+0x120}
      - {series: 'balsa_peer_reachable{namespace="a",pod="balsa-0",peer="balsa-2"}', values: 0+0x120}
      - {series: 'balsa_peer_reachable{namespace="a",pod="balsa-1",peer="balsa-2"}', values: 1x120}
      - {series: 'balsa_ready{namespace="a",pod="balsa-0"}', values: 0+0x120}
      - {series: 'balsa_fenced{namespace="a",pod="balsa-0"}', values: 1x120}
      - {series: 'balsa_restored{namespace="a",pod="balsa-0"}', values: 1x120}
      - {series: 'balsa_restore_noticed{namespace="a",pod="balsa-2"}', values: 1x120}
      - {series: 'balsa_state_damaged{namespace="a",pod="balsa-0"}', values: 1x120}
      - {series: 'balsa_state_healed_seconds{namespace="a",pod="balsa-2"}', values: 60x120}
      - {series: 'balsa_scrub_read_bytes_total{namespace="a",pod="balsa-0"}', values: 4096x120}
      - {series: 'balsa_states_undecided{namespace="a",pod="balsa-0"}', values: 1x120}
      - {series: 'balsa_raft_lag_seconds{namespace="a",pod="balsa-0"}', values: 8x120}
      - {series: 'balsa_disk_stall_seconds{namespace="a",pod="balsa-0"}', values: 30x120}
      - {series: 'balsa_panics_total{namespace="a",pod="balsa-0"}', values: 0+1x120}
      - {series: 'balsa_streams_refused_total{namespace="a",pod="balsa-0"}', values: 0+1x120}
      - {series: 'balsa_peer_lag_entries{namespace="a",pod="balsa-0",peer="balsa-1"}', values: 20000+100x120}
      - {series: 'balsa_log_fsync_seconds_bucket{namespace="a",pod="balsa-0",le="0.05"}', values: 0+100x120}
      - {series: 'balsa_log_fsync_seconds_bucket{namespace="a",pod="balsa-0",le="0.25"}', values: 0+600x120}
      - {series: 'balsa_log_fsync_seconds_bucket{namespace="a",pod="balsa-0",le="+Inf"}', values: 0+600x120}
      - {series: 'balsa_ready_check{namespace="a",pod="balsa-0",check="disk_space"}', values: 0+0x120}
      - {series: 'balsa_filesystem_size_bytes{namespace="a",pod="balsa-0"}', values: 1000x120}
      - {series: 'balsa_filesystem_available_bytes{namespace="a",pod="balsa-0"}', values: 300-2x120}
      - {series: 'balsa_module_refused{namespace="a",pod="balsa-0",module="kv",by="check"}', values: 1x120}
      - {series: 'balsa_module_desired{namespace="a",pod="balsa-0",module="kv",hash="22"}', values: 1x120}
      - {series: 'balsa_module_stalled{namespace="a",pod="balsa-0",module="kv",task="index"}', values: 1x120}
      - {series: 'balsa_module_active{namespace="a",pod="balsa-0",module="kv",hash="11"}', values: 7x120}
      - {series: 'balsa_clock_off{namespace="a",pod="balsa-0"}', values: 1x120}
      - {series: 'balsa_clock_offset_seconds{namespace="a",pod="balsa-2"}', values: -3x120}
      - {series: 'balsa_log_time_seconds{namespace="a",pod="balsa-0"}', values: 28800+30x120}
      - {series: 'balsa_raft_leader_changes_total{namespace="a",pod="balsa-0"}', values: 0+1x120}
      - {series: 'balsa_pending{namespace="a",pod="balsa-0",queue="commands"}', values: 16000x120}
      - {series: 'balsa_pending_limit{namespace="a",pod="balsa-0",queue="commands"}', values: 16384x120}
      - {series: 'balsa_commands_total{namespace="a",pod="balsa-0",code="OK"}', values: 0+900x120}
      - {series: 'balsa_commands_total{namespace="a",pod="balsa-0",code="UNAVAILABLE"}', values: 0+100x120}
      - {series: 'balsa_module_state_bytes{namespace="a",pod="balsa-0",module="kv",hash="11"}', values: 810x120}
      - {series: 'balsa_module_quota_bytes{namespace="a",pod="balsa-0",module="kv",hash="11"}', values: 1000x120}
      - {series: 'balsa_module_warning{namespace="a",pod="balsa-0",module="kv"}', values: 1x120}
      - {series: 'balsa_opaque_keys_full_seconds{namespace="a",pod="balsa-0"}', values: 40000x120}
      - {series: 'balsa_sequence_refusals_total{namespace="a",pod="balsa-0",cause="full"}', values: 0+1x120}
      - {series: 'process_start_time_seconds{namespace="a",pod="balsa-0",job="balsa-headless"}', values: 1700000000+60x120}
      - {series: 'balsa_certificate_expires_seconds{namespace="a",pod="balsa-0"}', values: 1000000x120}
      - {series: 'balsa_cluster_shrunk{namespace="a",pod="balsa-0"}', values: 1x120}
      - {series: 'balsa_files_problems{namespace="a",pod="balsa-0"}', values: 1x120}
      - {series: 'balsa_files_differ{namespace="a",pod="balsa-0"}', values: 1x120}
      - {series: 'balsa_access_open{namespace="a",pod="balsa-0"}', values: 1x120}
      - {series: 'balsa_peers_open{namespace="a",pod="balsa-0"}', values: 1x120}
      - {series: 'balsa_certificate_expires_seconds{namespace="a",pod="balsa-1"}', values: 7000000x120}
      - {series: 'balsa_certificate_renew_seconds{namespace="a",pod="balsa-1"}', values: 1x120}
      - {series: 'balsa_issuer_failing{namespace="a",pod="balsa-0",issuer="https://a"}', values: 1x120}
      - {series: 'kube_cronjob_created{namespace="a",cronjob="balsa-backup"}', values: -900000x120}
      - {series: 'kube_cronjob_status_last_successful_time{namespace="a",cronjob="balsa-backup"}', values: -180000x120}
      - {series: 'kube_cronjob_created{namespace="b",cronjob="balsa-backup"}', values: -180000x120}
      # Ends ten minutes before the others.
      - {series: 'up{namespace="gone",pod="balsa-0",job="balsa-headless"}', values: 1x110}
    alert_rule_test:
      BalsaGone: [{namespace: gone}]
      BalsaNoLeader: [{namespace: b}]
      BalsaNodeDown: [{namespace: a, pod: balsa-1, job: balsa-headless}]
      BalsaNodeLost: [{namespace: a, peer: balsa-1}]
      BalsaNodeNotReady: [{namespace: a, pod: balsa-0}]
      BalsaFewVoters: [{namespace: a, pod: balsa-0}]
      BalsaShrunk: [{namespace: a}]
      BalsaFileProblem: [{namespace: a, pod: balsa-0}]
      BalsaFilesDiffer: [{namespace: a, pod: balsa-0}]
      BalsaOpen: [{namespace: a}]
      BalsaPeersOpen: [{namespace: a}]
      BalsaIssuerFailing: [{namespace: a, pod: balsa-0, issuer: "https://a"}]
      BalsaFenced: [{namespace: a, pod: balsa-0}]
      BalsaRestored: [{namespace: a, pod: balsa-0}]
      BalsaRestoreNoticed: [{namespace: a, pod: balsa-2}]
      BalsaStateDamaged: [{namespace: a, pod: balsa-0}, {namespace: a, pod: balsa-2}]
      BalsaScrubStalled: [{namespace: a, pod: balsa-0}]
      BalsaStatesDiffer: [{namespace: a}]
      BalsaLag: [{namespace: a, pod: balsa-0}]
      BalsaFollowerBehind: [{namespace: a, pod: balsa-0, peer: balsa-1}]
      BalsaSlowDisk: [{namespace: a, pod: balsa-0}]
      BalsaDiskStalled: [{namespace: a, pod: balsa-0}]
      BalsaDiskFull: [{namespace: a, pod: balsa-0}]
      BalsaDiskFilling: [{namespace: a, pod: balsa-0}]
      BalsaModuleRefused: [{namespace: a, module: kv, by: check}]
      BalsaModuleNotActive: [{namespace: a, pod: balsa-0, module: kv, hash: "22"}]
      BalsaModuleStalled: [{namespace: a, module: kv, task: index}]
      BalsaClockOff: [{namespace: a, pod: balsa-0}, {namespace: a, pod: balsa-2}]
      BalsaLogTimeAhead: [{namespace: a}]
      BalsaElections: [{namespace: a}]
      BalsaOverloaded: [{namespace: a, pod: balsa-0, queue: commands}]
      BalsaStreamsRefused: [{namespace: a, pod: balsa-0}]
      BalsaCallsFail: [{namespace: a}]
      BalsaQuotaFilling: [{namespace: a, module: kv}]
      BalsaModuleWarns: [{namespace: a, module: kv}]
      BalsaOpaqueKeysFull: [{namespace: a}]
      BalsaSequencesRefused: [{namespace: a, cause: full}]
      BalsaCertificateExpires: [{namespace: a, pod: balsa-0}, {namespace: a, pod: balsa-1}]
      BalsaBackupOld: [{namespace: a}, {namespace: b}]
      BalsaPanics: [{namespace: a, pod: balsa-0}]
      BalsaRestarts: [{namespace: a, pod: balsa-0, job: balsa-headless}]

  - name: a version that its trial has rejected, until the files change
    interval: 1m
    input_series:
      - {series: 'balsa_module_refused{namespace="a",pod="balsa-0",module="kv",by="trial"}', values: 1x120}
      - {series: 'balsa_module_refused{namespace="a",pod="balsa-1",module="kv",by="trial"}', values: 1x120}
      - {series: 'balsa_module_refused{namespace="b",pod="balsa-0",module="kv",by="trial"}', values: 1x117 stale}
    alert_rule_test:
      BalsaModuleRefused: [{namespace: a, module: kv, by: trial}]

  - name: the room for opaque keys is full, lasts 13 hours, or has had a short burst
    interval: 1m
    input_series:
      - {series: 'balsa_opaque_keys_full_seconds{namespace="a",pod="balsa-0"}', values: 0+0x120}
      - {series: 'balsa_opaque_keys_full_seconds{namespace="b",pod="balsa-0"}', values: 46800x120}
      - {series: 'balsa_opaque_keys_full_seconds{namespace="c",pod="balsa-0"}', values: 31536000x116 3600x3}
    alert_rule_test:
      BalsaOpaqueKeysFull: [{namespace: a}]

  - name: an archive that is current, stuck, empty, or no longer configured
    interval: 1m
    input_series:
      - {series: 'balsa_archive_restorable_timestamp_seconds{namespace="a",pod="balsa-0"}', values: 0+60x120}
      - {series: 'balsa_archive_restorable_timestamp_seconds{namespace="a",pod="balsa-1"}', values: 0+0x120}
      - {series: 'balsa_archive_gap_timestamp_seconds{namespace="a",pod="balsa-0"}', values: 0+0x120}
      - {series: 'balsa_archive_failing{namespace="a",pod="balsa-0"}', values: 0+0x110 1x10}
      - {series: 'balsa_archive_restorable_timestamp_seconds{namespace="b",pod="balsa-0"}', values: 0+60x80 4800x40}
      # The leader changes.
      - {series: 'balsa_archive_failing{namespace="b",pod="balsa-0"}', values: 1x100 0+0x20}
      - {series: 'balsa_archive_failing{namespace="b",pod="balsa-1"}', values: 0+0x101 1x19}
      - {series: 'balsa_archive_gap_timestamp_seconds{namespace="b",pod="balsa-0"}', values: 5000x100 stale}
      - {series: 'balsa_archive_gap_timestamp_seconds{namespace="b",pod="balsa-1"}', values: 0+0x120}
      - {series: 'balsa_archive_restorable_timestamp_seconds{namespace="c",pod="balsa-0"}', values: 0+0x120}
      - {series: 'balsa_archive_restorable_timestamp_seconds{namespace="d",pod="balsa-0"}', values: 0+60x100 stale}
    alert_rule_test:
      BalsaArchiveStale: [{namespace: b}, {namespace: c}, {namespace: d}]
      BalsaArchiveFailing: [{namespace: b}]
      BalsaArchiveGap: [{namespace: b}]
