# Alerts for Prometheus. Each cluster is one scrape job, named `balsa` or `balsa-NAME`.
# docs/reference/alerts.md has a scrape configuration, and describes what to do.
#
# k8s/prometheus/generate writes this file from k8s/overlays/monitoring/prometheusrule.yaml.
groups:
  - name: balsa
    rules:
      # A leader that has lost its majority still reports the role, so this uses confirmed
      # leadership.
      - alert: BalsaNoLeader
        expr: max by (job) (balsa_raft_leader_known) == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: Balsa in job {{ $labels.job }} has no leader
          description: No majority has confirmed a leader for a minute. Commands and linearizable queries fail.
          runbook: docs/reference/alerts.md#balsanoleader

      # Without targets there are no series for the other rules. This alert ends after
      # six hours; silence it before you delete a cluster.
      - alert: BalsaGone
        expr: |-
          group by (job) (last_over_time(up{job=~"balsa(-.+)?"}[6h]))
          unless group by (job) (up{job=~"balsa(-.+)?"})
        for: 3m
        labels:
          severity: critical
        annotations:
          summary: All nodes of Balsa in job {{ $labels.job }} are gone
          description: Prometheus finds no target, but did within the last six hours. Nothing is served.
          runbook: docs/reference/alerts.md#balsagone

      - alert: BalsaNodeDown
        expr: up{job=~"balsa(-.+)?"} == 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: Balsa node {{ $labels.instance }} in job {{ $labels.job }} does not answer
          description: Prometheus has received no metrics from it for two minutes. With three nodes, one more failure stops all commands.
          runbook: docs/reference/alerts.md#balsanodedown

      # If any node reaches the peer, the network is at fault, not the peer.
      - alert: BalsaNodeLost
        expr: max by (job, peer) (balsa_peer_reachable) == 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: Balsa node {{ $labels.peer }} in job {{ $labels.job }} is unreachable
          description: No other node has heard from it for two minutes.
          runbook: docs/reference/alerts.md#balsanodelost

      - alert: BalsaNodeNotReady
        expr: balsa_ready == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Balsa node {{ $labels.instance }} in job {{ $labels.job }} is not ready
          description: It runs, but has not been ready for clients for five minutes. balsa_ready_check and /readyz?verbose show why.
          runbook: docs/reference/alerts.md#balsanodenotready

      # Counted by the leader. Clusters of one or two nodes are excluded: they can never lose one.
      - alert: BalsaFewVoters
        expr: |-
          balsa_raft_voters_reachable - floor(balsa_raft_voters / 2) <= 1
          and balsa_raft_voters > 2
          and on (job, instance) balsa_raft_role{role="leader"} == 1
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: Balsa in job {{ $labels.job }} cannot lose another node
          description: Only a bare majority of the voters is reachable, or less. One more failure stops all commands.
          runbook: docs/reference/alerts.md#balsafewvoters

      - alert: BalsaShrunk
        expr: max by (job) (balsa_cluster_shrunk) == 1
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: Balsa in job {{ $labels.job }} has shrunk, and survives no failure
          description: It had three voters or more, and has one or two now. Check cluster.replicas.
          runbook: docs/reference/alerts.md#balsashrunk

      - alert: BalsaFenced
        expr: balsa_fenced == 1
        labels:
          severity: critical
        annotations:
          summary: Balsa node {{ $labels.instance }} in job {{ $labels.job }} has fenced itself
          description: Its state differs from the majority's, because of its disk, its memory or a bug in Balsa. It serves nothing.
          runbook: docs/reference/alerts.md#balsafenced

      # Beside a working majority, the wait ends within seconds.
      - alert: BalsaRestored
        expr: balsa_restored == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: Balsa node {{ $labels.instance }} in job {{ $labels.job }} waits on a restored volume
          description: Its data may lack writes, so it does not vote or serve. If no majority can return, run balsa recover --all.
          runbook: docs/reference/alerts.md#balsarestored

      - alert: BalsaRestoreNoticed
        expr: balsa_restore_noticed == 1
        labels:
          severity: warning
        annotations:
          summary: Balsa node {{ $labels.instance }} in job {{ $labels.job }} has started on a copy of its data
          description: Its volume was restored or copied within the last day. balsa status says what the node has done about it.
          runbook: docs/reference/alerts.md#balsarestorenoticed

      # Healing often takes less than a scrape interval. For a day after it, more damage stops the node.
      - alert: BalsaStateDamaged
        expr: balsa_state_damaged == 1 or (balsa_state_healed_seconds > 0) > time() - 86400
        labels:
          severity: warning
        annotations:
          summary: The state of Balsa node {{ $labels.instance }} in job {{ $labels.job }} was damaged
          description: It is healing, or has healed within the last day. Its disk or its memory may be failing.
          runbook: docs/reference/alerts.md#balsastatedamaged

      - alert: BalsaScrubStalled
        expr: increase(balsa_scrub_read_bytes_total[1h]) == 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: Balsa node {{ $labels.instance }} in job {{ $labels.job }} does not verify its state
          description: Its scrub has read nothing for an hour, so damage may go unnoticed.
          runbook: docs/reference/alerts.md#balsascrubstalled

      - alert: BalsaStatesDiffer
        expr: max by (job) (balsa_states_undecided) == 1
        labels:
          severity: critical
        annotations:
          summary: The states of the Balsa nodes in job {{ $labels.job }} differ
          description: None of the states has a majority, so the right one is unknown. No command is accepted.
          runbook: docs/reference/alerts.md#balsastatesdiffer

      - alert: BalsaLag
        expr: balsa_raft_lag_seconds > 5
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: Balsa node {{ $labels.instance }} in job {{ $labels.job }} is behind
          description: It has not applied entries that were committed {{ $value | humanizeDuration }} ago. Its queries wait.
          runbook: docs/reference/alerts.md#balsalag

      # A lag that shrinks is a follower that is catching up.
      - alert: BalsaFollowerBehind
        expr: balsa_peer_lag_entries > 10000 and delta(balsa_peer_lag_entries[10m]) >= 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: Balsa node {{ $labels.peer }} in job {{ $labels.job }} does not catch up with the log
          description: "{{ $value }} entries of the leader's log are not on its disk, and the number is not falling."
          runbook: docs/reference/alerts.md#balsafollowerbehind

      # Each command waits for at least two syncs.
      - alert: BalsaSlowDisk
        expr: histogram_quantile(0.99, sum by (job, instance, le) (rate(balsa_log_fsync_seconds_bucket[5m]))) > 0.1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: The disk of Balsa node {{ $labels.instance }} in job {{ $labels.job }} is slow
          description: One in a hundred syncs of its log takes {{ $value | humanizeDuration }} or more.
          runbook: docs/reference/alerts.md#balsaslowdisk

      - alert: BalsaDiskStalled
        expr: balsa_disk_stall_seconds > 10
        labels:
          severity: critical
        annotations:
          summary: The disk of Balsa node {{ $labels.instance }} in job {{ $labels.job }} does not answer
          description: An operation on it has been waiting for {{ $value | humanizeDuration }}.
          runbook: docs/reference/alerts.md#balsadiskstalled

      - alert: BalsaDiskFull
        expr: balsa_ready_check{check="disk_space"} == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: The volume of Balsa node {{ $labels.instance }} in job {{ $labels.job }} is full
          description: Less than storage.reserve_bytes is free. Commands that enlarge the state are refused.
          runbook: docs/reference/alerts.md#balsadiskfull

      # The log grows and is trimmed continuously, hence six hours. It needs up to 1.5 GiB, and a
      # snapshot as much as the state.
      - alert: BalsaDiskFilling
        expr: |-
          (
            predict_linear(balsa_filesystem_available_bytes[6h], 24 * 3600) < 0
            and balsa_filesystem_available_bytes / balsa_filesystem_size_bytes < 0.4
          )
          or balsa_filesystem_available_bytes / balsa_filesystem_size_bytes < 0.1
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: The volume of Balsa node {{ $labels.instance }} in job {{ $labels.job }} fills up
          description: Less than a tenth is free, or it will be full within a day at the rate of the last six hours.
          runbook: docs/reference/alerts.md#balsadiskfilling

      - alert: BalsaFileProblem
        expr: balsa_files_problems > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: A file of Balsa node {{ $labels.instance }} in job {{ $labels.job }} is wrong
          description: A revocation may have no effect, and the node may not start again. balsa status shows what is wrong.
          runbook: docs/reference/alerts.md#balsafileproblem

      - alert: BalsaFilesDiffer
        expr: balsa_files_differ == 1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: The files of Balsa node {{ $labels.instance }} in job {{ $labels.job }} differ from the majority's
          description: Its modules, limits or access rules have no effect.
          runbook: docs/reference/alerts.md#balsafilesdiffer

      - alert: BalsaOpen
        expr: max by (job) (balsa_access_open) == 1
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: Balsa in job {{ $labels.job }} has no access rules
          description: Anyone who can reach its client port may call all modules.
          runbook: docs/reference/alerts.md#balsaopen

      - alert: BalsaPeersOpen
        expr: max by (job) (balsa_peers_open) == 1
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: Balsa in job {{ $labels.job }} does not require TLS between its nodes
          description: Whoever reaches a peer port can read, change and destroy all data. Require TLS there.
          runbook: docs/reference/alerts.md#balsapeersopen

      - alert: BalsaIssuerFailing
        expr: balsa_issuer_failing == 1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: Balsa node {{ $labels.instance }} in job {{ $labels.job }} cannot get the keys of {{ $labels.issuer }}
          description: New keys are not known, and the last ones expire. balsa status shows why, and when.
          runbook: docs/reference/alerts.md#balsaissuerfailing

      - alert: BalsaModuleRefused
        expr: max by (job, module, by) (balsa_module_refused) == 1
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: Module {{ $labels.module }} of Balsa in job {{ $labels.job }} was refused
          description: The files name it, but {{ $labels.by }} refused it. The active module stays. balsa status shows why.
          runbook: docs/reference/alerts.md#balsamodulerefused

      # The hash of the built-in module is `embedded`, which never equals that of the active one.
      - alert: BalsaModuleNotActive
        expr: |-
          balsa_module_desired{hash!="embedded"}
          unless on (job, instance, module, hash) balsa_module_active
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: Module {{ $labels.module }} of Balsa in job {{ $labels.job }} is not the desired one
          description: The files of node {{ $labels.instance }} have {{ $labels.hash }}, and may differ from the majority's.
          runbook: docs/reference/alerts.md#balsamodulenotactive

      - alert: BalsaModuleStalled
        expr: max by (job, module, task) (balsa_module_stalled) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Module {{ $labels.module }} of Balsa in job {{ $labels.job }} has stalled
          description: A task of the kind {{ $labels.task }} keeps failing, or is overdue. balsa module list shows why.
          runbook: docs/reference/alerts.md#balsamodulestalled

      - alert: BalsaEffectsLate
        expr: |-
          max by (job, target) (balsa_effects_oldest_seconds) > 300
          unless on (job) balsa_effects_paused == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Effects of Balsa in job {{ $labels.job }} wait for target {{ $labels.target }}
          description: One has had no answer for more than five minutes. balsa effects list shows why.
          runbook: docs/reference/alerts.md#balsaeffectslate

      - alert: BalsaEffectsHeld
        expr: max by (job, target) (balsa_effects{state="held"}) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: Balsa in job {{ $labels.job }} holds effects of target {{ $labels.target }}
          description: Their handlers cannot run, or they may have been sent before a restore. balsa effects list shows why.
          runbook: docs/reference/alerts.md#balsaeffectsheld

      - alert: BalsaEffectsFailed
        expr: max by (job, target, state) (balsa_effects{state=~"failed|unknown"}) > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: Effects of Balsa in job {{ $labels.job }} for target {{ $labels.target }} have failed
          description: They stay until an operator retries or drops them. balsa effects list --state {{ $labels.state }} shows why.
          runbook: docs/reference/alerts.md#balsaeffectsfailed

      - alert: BalsaEffectsPaused
        expr: max by (job) (balsa_effects_paused) == 1
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: Balsa in job {{ $labels.job }} sends no effects
          description: An operator, a restore or a recovery has paused them, until balsa effects resume.
          runbook: docs/reference/alerts.md#balsaeffectspaused

      - alert: BalsaOutboxFull
        expr: max by (job, target) (balsa_effects_fill_ratio) > 0.8
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: The outbox of Balsa in job {{ $labels.job }} for target {{ $labels.target }} is nearly full
          description: When it is full, commands that send to this target are refused.
          runbook: docs/reference/alerts.md#balsaoutboxfull

      - alert: BalsaClockOff
        expr: balsa_clock_off == 1 or abs(balsa_clock_offset_seconds) > 2
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The clock of Balsa node {{ $labels.instance }} in job {{ $labels.job }} is wrong
          description: It differs from the other nodes' clocks. Above five seconds, the node leads only if no other can.
          runbook: docs/reference/alerts.md#balsaclockoff

      - alert: BalsaLogTimeAhead
        expr: max by (job) (balsa_log_time_seconds) - time() > 60
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Log time of Balsa in job {{ $labels.job }} is ahead
          description: It is {{ $value | humanizeDuration }} ahead of real time, so jobs run early.
          runbook: docs/reference/alerts.md#balsalogtimeahead

      # Each election counts twice: the old leader is lost, the new one is known.
      - alert: BalsaElections
        expr: max by (job) (increase(balsa_raft_leader_changes_total[30m])) > 8
        labels:
          severity: warning
        annotations:
          summary: Balsa in job {{ $labels.job }} often changes its leader
          description: There were four or more elections in half an hour. Commands wait during each.
          runbook: docs/reference/alerts.md#balsaelections

      - alert: BalsaOverloaded
        expr: balsa_pending / balsa_pending_limit > 0.8
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: Balsa node {{ $labels.instance }} in job {{ $labels.job }} has too many pending {{ $labels.queue }}
          description: "{{ $value | humanizePercentage }} of the limit is in use. At the limit, calls wait or are refused."
          runbook: docs/reference/alerts.md#balsaoverloaded

      - alert: BalsaStreamsRefused
        expr: increase(balsa_streams_refused_total[10m]) > 0
        labels:
          severity: warning
        annotations:
          summary: Balsa node {{ $labels.instance }} in job {{ $labels.job }} refuses new streams
          description: It has no room for further pages or watchers. Open streams go on.
          runbook: docs/reference/alerts.md#balsastreamsrefused

      # Without the codes that modules return.
      - alert: BalsaCallsFail
        expr: |-
          sum by (job) (
            rate(balsa_commands_total{code=~"UNAVAILABLE|INTERNAL|DATA_LOSS|UNKNOWN|RESOURCE_EXHAUSTED"}[5m])
            or -rate(balsa_rate_refusals_total[5m])
          )
          / sum by (job) (rate(balsa_commands_total[5m])) > 0.05
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value | humanizePercentage }} of the commands of Balsa in job {{ $labels.job }} fail"
          description: These are errors of the nodes and traps of modules. balsa_commands_total shows method and code.
          runbook: docs/reference/alerts.md#balsacallsfail

      - alert: BalsaQuotaFilling
        expr: max by (job, module) (balsa_module_state_bytes / balsa_module_quota_bytes) >= 0.8
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Module {{ $labels.module }} of Balsa in job {{ $labels.job }} has nearly reached its quota
          description: "{{ $value | humanizePercentage }} of max_bytes is in use. At the quota, commands that add data are refused."
          runbook: docs/reference/alerts.md#balsaquotafilling

      - alert: BalsaModuleWarns
        expr: max by (job, module) (balsa_module_warning) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Module {{ $labels.module }} of Balsa in job {{ $labels.job }} reports a problem
          description: The module's own probe fails. balsa status shows why.
          runbook: docs/reference/alerts.md#balsamodulewarns

      - alert: BalsaKeysFull
        expr: max by (job) (balsa_sessions / balsa_sessions_limit) > 0.8
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Balsa in job {{ $labels.job }} has nearly reached its limit of idempotency keys
          description: "{{ $value | humanizePercentage }} of the limit is in use. Commands with keys are slower, or are refused."
          runbook: docs/reference/alerts.md#balsakeysfull

      # A full room is no cause for an alert: old keys stay until their room is needed.
      - alert: BalsaOpaqueKeysFull
        expr: min by (job) (balsa_opaque_keys_full_seconds) < 12 * 3600
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Balsa in job {{ $labels.job }} is running out of room for idempotency keys that are no UUIDv7
          description: At the recent rate, such keys are rejected in {{ $value | humanizeDuration }} for the busiest callers.
          runbook: docs/reference/alerts.md#balsaopaquekeysfull

      # The number of sequences is no cause for an alert: idle ones stay until room is needed.
      - alert: BalsaSequencesRefused
        expr: sum by (job, cause) (increase(balsa_sequence_refusals_total[15m])) > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: Clients of Balsa in job {{ $labels.job }} get no sequences
          description: "Cause: {{ $labels.cause }}. After two minutes offline, such a client cannot learn the outcome of its command."
          runbook: docs/reference/alerts.md#balsasequencesrefused

      # In the last fifth of its validity, from 14 to 90 days. cert-manager renews certificates
      # earlier. For certificates that are valid for less than two months, use a shorter time.
      - alert: BalsaCertificateExpires
        expr: |-
          balsa_certificate_expires_seconds - time() < 14 * 86400
          or (balsa_certificate_expires_seconds - time() and balsa_certificate_renew_seconds < time())
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: Certificate of Balsa node {{ $labels.instance }} in job {{ $labels.job }} expires soon
          description: "Time left: {{ $value | humanizeDuration }}. Then other nodes and clients refuse to connect."
          runbook: docs/reference/alerts.md#balsacertificateexpires

      # All nodes with [archive] report this time, so it also ages if none of them archives. The
      # range covers nodes that are gone, or have lost the setting.
      - alert: BalsaArchiveStale
        expr: time() - max by (job) (max_over_time(balsa_archive_restorable_timestamp_seconds[1h])) > 120
        for: 3m
        labels:
          severity: critical
        annotations:
          summary: The archive of Balsa in job {{ $labels.job }} lacks the last minutes
          description: A restore would lose the recent commands. balsa status shows since when, and why.
          runbook: docs/reference/alerts.md#balsaarchivestale

      - alert: BalsaArchiveFailing
        expr: max by (job) (max_over_time(balsa_archive_failing[2m])) == 1
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: Archiving of Balsa in job {{ $labels.job }} keeps failing
          description: Files are not written or not deleted, or the nodes do not share the directory. balsa status shows the error.
          runbook: docs/reference/alerts.md#balsaarchivefailing

      - alert: BalsaArchiveGap
        expr: time() - max by (job) (max_over_time(balsa_archive_gap_timestamp_seconds[1h]) > 0) < 86400
        labels:
          severity: warning
        annotations:
          summary: The archive of Balsa in job {{ $labels.job }} has a gap
          description: Some past times cannot be restored. balsa status shows the cause.
          runbook: docs/reference/alerts.md#balsaarchivegap

      - alert: BalsaPanics
        expr: increase(balsa_panics_total[1h]) > 0
        labels:
          severity: warning
        annotations:
          summary: Balsa node {{ $labels.instance }} in job {{ $labels.job }} has met a bug
          description: A panic has ended a call or a connection. The node's log has the details.
          runbook: docs/reference/alerts.md#balsapanics

      - alert: BalsaRestarts
        expr: changes(process_start_time_seconds{job=~"balsa(-.+)?"}[30m]) > 2
        labels:
          severity: warning
        annotations:
          summary: Balsa node {{ $labels.instance }} in job {{ $labels.job }} restarts repeatedly
          description: It restarted more than twice in half an hour. The last lines of its log before each start show why.
          runbook: docs/reference/alerts.md#balsarestarts
