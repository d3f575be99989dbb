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
          description: Prometheus has received no metrics from the node for two minutes.
          runbook: docs/reference/alerts.md#balsanodedown

      # If any node reaches the peer, the network is at fault, not the peer.
      - alert: BalsaNodeLost
        expr: max by (job, peer) (balsa_peer_reachable) == 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: Balsa node {{ $labels.peer }} in job {{ $labels.job }} is unreachable
          description: No other node has heard from the node for two minutes.
          runbook: docs/reference/alerts.md#balsanodelost

      - alert: BalsaNodeNotReady
        expr: balsa_ready == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Balsa node {{ $labels.instance }} in job {{ $labels.job }} is not ready
          description: The node runs, but has not been ready for clients for five minutes.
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
          description: At most a bare majority of the voters is reachable. One more failure stops all commands.
          runbook: docs/reference/alerts.md#balsafewvoters

      - alert: BalsaShrunk
        expr: max by (job) (balsa_cluster_shrunk) == 1
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: Balsa in job {{ $labels.job }} has shrunk, and survives no failure
          description: The cluster had three voters or more, and has one or two now.
          runbook: docs/reference/alerts.md#balsashrunk

      - alert: BalsaFenced
        expr: balsa_fenced == 1
        labels:
          severity: critical
        annotations:
          summary: Balsa node {{ $labels.instance }} in job {{ $labels.job }} has fenced itself
          description: The node's state differs from the majority's, because of its disk, its memory or a bug.
            It serves nothing.
          runbook: docs/reference/alerts.md#balsafenced

      # Beside a working majority, the wait ends within seconds.
      - alert: BalsaRestored
        expr: balsa_restored == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: Balsa node {{ $labels.instance }} in job {{ $labels.job }} waits on a restored volume
          description: The node's data was restored or is outdated, and may lack writes. The node does not vote or serve.
          runbook: docs/reference/alerts.md#balsarestored

      - alert: BalsaRestoreNoticed
        expr: balsa_restore_noticed == 1
        labels:
          severity: warning
        annotations:
          summary: Balsa node {{ $labels.instance }} in job {{ $labels.job }} has started on a copy of its data
          description: The node has started on a restored or copied volume within the last day.
          runbook: docs/reference/alerts.md#balsarestorenoticed

      # Healing often takes less than a scrape interval. For a day after it, more damage stops the node.
      - alert: BalsaStateDamaged
        expr: balsa_state_damaged == 1 or (balsa_state_healed_seconds > 0) > time() - 86400
        labels:
          severity: warning
        annotations:
          summary: The state of Balsa node {{ $labels.instance }} in job {{ $labels.job }} was damaged
          description: The node is repairing corrupt data, or has done so within the last day.
          runbook: docs/reference/alerts.md#balsastatedamaged

      - alert: BalsaScrubStalled
        expr: increase(balsa_scrub_read_bytes_total[1h]) == 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: Balsa node {{ $labels.instance }} in job {{ $labels.job }} does not verify its state
          description: The scrub has verified nothing for an hour, so corruption may go unnoticed.
          runbook: docs/reference/alerts.md#balsascrubstalled

      - alert: BalsaStatesDiffer
        expr: max by (job) (balsa_states_undecided) == 1
        labels:
          severity: critical
        annotations:
          summary: The states of the Balsa nodes in job {{ $labels.job }} differ
          description: The nodes' states differ, and none has a majority. Commands are rejected.
          runbook: docs/reference/alerts.md#balsastatesdiffer

      - alert: BalsaLag
        expr: balsa_raft_lag_seconds > 5
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: Balsa node {{ $labels.instance }} in job {{ $labels.job }} is behind
          description: The node applies entries more than five seconds late, so its queries wait.
            The lag is {{ $value | humanizeDuration }}.
          runbook: docs/reference/alerts.md#balsalag

      # A lag that shrinks is a follower that is catching up.
      - alert: BalsaFollowerBehind
        expr: balsa_peer_lag_entries > 10000 and delta(balsa_peer_lag_entries[10m]) >= 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: Balsa node {{ $labels.peer }} in job {{ $labels.job }} does not catch up with the log
          description: The node lacks many entries of the leader's log, and is not catching up. It lacks {{ $value }}.
          runbook: docs/reference/alerts.md#balsafollowerbehind

      # Each command waits for at least two syncs.
      - alert: BalsaSlowDisk
        expr: histogram_quantile(0.99, sum by (job, instance, le) (rate(balsa_log_fsync_seconds_bucket[5m]))) > 0.1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: The disk of Balsa node {{ $labels.instance }} in job {{ $labels.job }} is slow
          description: One in a hundred syncs of the log takes over 100 ms.
            Those take {{ $value | humanizeDuration }} or more.
          runbook: docs/reference/alerts.md#balsaslowdisk

      - alert: BalsaDiskStalled
        expr: balsa_disk_stall_seconds > 10
        labels:
          severity: critical
        annotations:
          summary: The disk of Balsa node {{ $labels.instance }} in job {{ $labels.job }} does not answer
          description: An operation on the node's disk does not end.
            It has been waiting for {{ $value | humanizeDuration }}.
          runbook: docs/reference/alerts.md#balsadiskstalled

      - alert: BalsaDiskFull
        expr: balsa_ready_check{check="disk_space"} == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: The volume of Balsa node {{ $labels.instance }} in job {{ $labels.job }} is full
          description: Less than storage.reserve_bytes is free, so all nodes reject commands that add data.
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
          description: Less than a tenth of the volume is free, or it will be full within a day.
          runbook: docs/reference/alerts.md#balsadiskfilling

      - alert: BalsaFileProblem
        expr: balsa_files_problems > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: A file of Balsa node {{ $labels.instance }} in job {{ $labels.job }} is wrong
          description: A file of the node is wrong, or a TLS mode is not in force.
            A revocation may have no effect, and the node may not start again.
          runbook: docs/reference/alerts.md#balsafileproblem

      - alert: BalsaFilesDiffer
        expr: balsa_files_differ == 1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: The files of Balsa node {{ $labels.instance }} in job {{ $labels.job }} differ from the majority's
          description: The node's modules, limits or access rules are not those of a majority, so they have no effect.
          runbook: docs/reference/alerts.md#balsafilesdiffer

      - alert: BalsaOpen
        expr: max by (job) (balsa_access_open) == 1
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: Balsa in job {{ $labels.job }} has no access rules
          description: Anyone who can reach the client port may call all modules.
          runbook: docs/reference/alerts.md#balsaopen

      - alert: BalsaPeersOpen
        expr: max by (job) (balsa_peers_open) == 1
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: Balsa in job {{ $labels.job }} does not require TLS between its nodes
          description: Whoever reaches a peer port can read, change and destroy all data.
          runbook: docs/reference/alerts.md#balsapeersopen

      - alert: BalsaIssuerFailing
        expr: balsa_issuer_failing == 1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: Balsa node {{ $labels.instance }} in job {{ $labels.job }} cannot get the keys of {{ $labels.issuer }}
          description: The node cannot get the signing keys of an identity provider, so it rejects tokens with a new key.
          runbook: docs/reference/alerts.md#balsaissuerfailing

      - alert: BalsaModuleRefused
        expr: max by (job, module, by) (balsa_module_refused) == 1
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: Module {{ $labels.module }} of Balsa in job {{ $labels.job }} was refused
          description: A version in the files was rejected, so the previous version stays active.
            It was rejected by {{ $labels.by }}.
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
          description: A node's files have another version than the active one.
            Node {{ $labels.instance }} has {{ $labels.hash }}.
          runbook: docs/reference/alerts.md#balsamodulenotactive

      - alert: BalsaModuleStalled
        expr: max by (job, module, task) (balsa_module_stalled) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Module {{ $labels.module }} of Balsa in job {{ $labels.job }} has stalled
          description: A background task, timer or alarm keeps failing, or is more than a minute late.
            Its kind is {{ $labels.task }}.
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
          description: An effect has had no response for more than five minutes.
          runbook: docs/reference/alerts.md#balsaeffectslate

      - alert: BalsaEffectsHeld
        expr: max by (job, target) (balsa_effects{state="held"}) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: Balsa in job {{ $labels.job }} holds effects of target {{ $labels.target }}
          description: A handler cannot take a target's response, or effects await approval after a restore.
          runbook: docs/reference/alerts.md#balsaeffectsheld

      - alert: BalsaEffectsFailed
        expr: max by (job, target, state) (balsa_effects{state=~"failed|unknown"}) > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: Effects of Balsa in job {{ $labels.job }} for target {{ $labels.target }} have failed
          description: Effects have failed, and stay until an operator retries or drops them.
            See balsa effects list --state {{ $labels.state }}.
          runbook: docs/reference/alerts.md#balsaeffectsfailed

      - alert: BalsaEffectsPaused
        expr: max by (job) (balsa_effects_paused) == 1
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: Balsa in job {{ $labels.job }} sends no effects
          description: An operator, a restore or a recovery has paused all effects.
          runbook: docs/reference/alerts.md#balsaeffectspaused

      - alert: BalsaOutboxFull
        expr: max by (job, target) (balsa_effects_fill_ratio) > 0.8
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: The outbox of Balsa in job {{ $labels.job }} for target {{ $labels.target }} is nearly full
          description: A target's outbox is over 80 % full. At 100 %, commands that send to this target are rejected.
          runbook: docs/reference/alerts.md#balsaoutboxfull

      - alert: BalsaClockOff
        expr: balsa_clock_off == 1 or abs(balsa_clock_offset_seconds) > 2
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The clock of Balsa node {{ $labels.instance }} in job {{ $labels.job }} is wrong
          description: The node's clock differs from the others'. Above five seconds, the node leads only if no other can.
          runbook: docs/reference/alerts.md#balsaclockoff

      - alert: BalsaLogTimeAhead
        expr: max by (job) (balsa_log_time_seconds) - time() > 60
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Log time of Balsa in job {{ $labels.job }} is ahead
          description: Log time is over a minute ahead of Prometheus' clock, so jobs and timers run early.
            It is {{ $value | humanizeDuration }} ahead.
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
          description: A queue of the node is over 80 % full. At its limit, calls wait or are rejected.
            It is at {{ $value | humanizePercentage }}.
          runbook: docs/reference/alerts.md#balsaoverloaded

      - alert: BalsaStreamsRefused
        expr: increase(balsa_streams_refused_total[10m]) > 0
        labels:
          severity: warning
        annotations:
          summary: Balsa node {{ $labels.instance }} in job {{ $labels.job }} refuses new streams
          description: The node has no room for further streams. Open streams go on, and clients try other nodes.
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
          description: Over 5 % of the commands fail with an error of a node or a trap. Rate limits do not count.
          runbook: docs/reference/alerts.md#balsacallsfail

      - alert: BalsaQuotaFilling
        expr: max by (job, module) (balsa_module_state_bytes / balsa_module_quota_bytes) >= 0.8
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Module {{ $labels.module }} of Balsa in job {{ $labels.job }} has nearly reached its quota
          description: The module uses 80 % of its quota or more. At the quota, commands that add data are rejected.
            It uses {{ $value | humanizePercentage }}.
          runbook: docs/reference/alerts.md#balsaquotafilling

      - alert: BalsaModuleWarns
        expr: max by (job, module) (balsa_module_warning) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Module {{ $labels.module }} of Balsa in job {{ $labels.job }} reports a problem
          description: The module's own probe fails.
          runbook: docs/reference/alerts.md#balsamodulewarns

      # A full room is no cause for an alert: old keys stay until their room is needed.
      - alert: BalsaOpaqueKeysFull
        expr: min by (job) (balsa_opaque_keys_full_seconds) < 12 * 3600
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Balsa in job {{ $labels.job }} is running out of room for idempotency keys that are no UUIDv7
          description: Within 12 hours, the busiest callers will get KEYS_FULL for idempotency keys that are no UUIDv7.
            At the recent rate, that begins in {{ $value | humanizeDuration }}.
          runbook: docs/reference/alerts.md#balsaopaquekeysfull

      # The number of sequences is no cause for an alert: idle ones stay until room is needed.
      - alert: BalsaSequencesRefused
        expr: sum by (job, cause) (increase(balsa_sequence_refusals_total[15m])) > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: Clients of Balsa in job {{ $labels.job }} get no sequences
          description: Some clients get no client session.
            Their commands run, but after about a day offline they cannot learn the outcome.
            The cause is {{ $labels.cause }}.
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
          description: A certificate expires soon.
            Then other nodes and clients cannot connect, and a node that requires TLS does not start.
            It expires in {{ $value | humanizeDuration }}.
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
          description: The archive lacks at least the last five minutes, which a restore would lose.
          runbook: docs/reference/alerts.md#balsaarchivestale

      - alert: BalsaArchiveFailing
        expr: max by (job) (max_over_time(balsa_archive_failing[2m])) == 1
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: Archiving of Balsa in job {{ $labels.job }} keeps failing
          description: Files of the archive are not written or not deleted, or the nodes do not share its directory.
          runbook: docs/reference/alerts.md#balsaarchivefailing

      - alert: BalsaArchiveGap
        expr: time() - max by (job) (max_over_time(balsa_archive_gap_timestamp_seconds[1h]) > 0) < 86400
        labels:
          severity: warning
        annotations:
          summary: The archive of Balsa in job {{ $labels.job }} has a gap
          description: Some past times cannot be restored from the archive. The alert ends after a day.
          runbook: docs/reference/alerts.md#balsaarchivegap

      - alert: BalsaPanics
        expr: increase(balsa_panics_total[1h]) > 0
        labels:
          severity: warning
        annotations:
          summary: Balsa node {{ $labels.instance }} in job {{ $labels.job }} has met a bug
          description: A bug in Balsa has ended a call or a connection. The node goes on.
          runbook: docs/reference/alerts.md#balsapanics

      - alert: BalsaRestarts
        expr: changes(process_start_time_seconds{job=~"balsa(-.+)?"}[30m]) > 2
        labels:
          severity: warning
        annotations:
          summary: Balsa node {{ $labels.instance }} in job {{ $labels.job }} restarts repeatedly
          description: The node has restarted more than twice in half an hour.
          runbook: docs/reference/alerts.md#balsarestarts
