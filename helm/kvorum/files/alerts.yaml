# Alerts on a kvorum cluster, as a plain Prometheus rule file: load it as it is, or let the chart make a PrometheusRule.
# A cluster is identified by (namespace, job), a node by its pod. Every alert has a test in tests/alerts_test.yaml, a
# section in docs/operations/runbooks.md, and uses only metrics of docs/operations/metrics.md.
# A replaced pod has two series for a while, one for each address, so a rule that joins or counts nodes allows for that.
groups:
  - name: kvorum-cluster
    rules:
      - alert: KvorumNoLeader
        expr: max by (namespace, job) (kvorum_raft_has_leader) == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: kvorum has no leader
          description: No node of {{ $labels.namespace }}/{{ $labels.job }} knows a leader; it takes no write and no linearizable read.
          runbook_url: docs/operations/runbooks.md#kvorumnoleader

      # Fewer nodes than a majority answer, or none answers, or Prometheus has no targets any more.
      - alert: KvorumInsufficientMembers
        expr: >-
          sum by (namespace, job) (max by (namespace, job, pod) (up{pod!=""}) or up{pod=""}) < on (namespace, job)
          (max by (namespace, job) (kvorum_raft_quorum_size and kvorum_raft_has_leader == 1)
          or max by (namespace, job) (kvorum_raft_quorum_size))
          or (sum by (namespace, job) (up) == 0 and on (namespace, job) last_over_time(kvorum_build_info[1h]))
          or (group by (namespace, job) (last_over_time(kvorum_build_info[1h])) unless on (namespace, job) up)
        for: 3m
        labels:
          severity: critical
        annotations:
          summary: fewer kvorum nodes are up than a majority
          description: Fewer nodes of {{ $labels.namespace }}/{{ $labels.job }} than a majority answer, so the cluster cannot serve.
          runbook_url: docs/operations/runbooks.md#kvoruminsufficientmembers

      # Nodes that know a leader count first: a node that is cut off may have an outdated list of members.
      - alert: KvorumMembersDown
        expr: >-
          (max by (namespace, job) (sum without (type) (kvorum_raft_members) and kvorum_raft_has_leader == 1)
          or max by (namespace, job) (sum without (type) (kvorum_raft_members)))
          - on (namespace, job) sum by (namespace, job) (max by (namespace, job, pod) (up{pod!=""}) or up{pod=""}) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: a kvorum member is down
          description: "{{ $value }} of the members of {{ $labels.namespace }}/{{ $labels.job }} do not answer."
          runbook_url: docs/operations/runbooks.md#kvorummembersdown

      # Only the leader's view counts. A cluster of one never tolerates a failure.
      - alert: KvorumNoFaultTolerance
        expr: >-
          max by (namespace, job) (
          kvorum_raft_voters_reachable <= kvorum_raft_quorum_size
          and kvorum_raft_is_leader == 1
          and ignoring (type) kvorum_raft_members{type="voter"} > 1)
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: kvorum does not survive another failure
          description: The leader of {{ $labels.namespace }}/{{ $labels.job }} reaches {{ $value }} voters, itself included, and needs all of them.
          runbook_url: docs/operations/runbooks.md#kvorumnofaulttolerance

      # These two take the minimum, because a node with a broken link misses a voter that is up.
      - alert: KvorumVotersShareMachine
        expr: min by (namespace, job, name) (kvorum_placement_critical{domain="machine"}) == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: kvorum does not survive the failure of one machine
          description: If the machine {{ $labels.name }} fails, {{ $labels.namespace }}/{{ $labels.job }} loses its quorum.
          runbook_url: docs/operations/runbooks.md#kvorumvoterssharemachine

      - alert: KvorumVotersShareZone
        expr: min by (namespace, job, name) (kvorum_placement_critical{domain="zone"}) == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: kvorum does not survive the failure of one zone
          description: If the zone {{ $labels.name }} fails, {{ $labels.namespace }}/{{ $labels.job }} loses its quorum.
          runbook_url: docs/operations/runbooks.md#kvorumvoterssharezone

      - alert: KvorumNodeNotReady
        expr: min by (namespace, job, pod) (kvorum_health_check{type="readyz"}) == 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: a kvorum node runs but is not ready
          description: Node {{ $labels.pod }} of {{ $labels.namespace }}/{{ $labels.job }} answers, but a check of /readyz fails.
          runbook_url: docs/operations/runbooks.md#kvorumnodenotready

      # The larger of two counts. Terms that had a leader outlast replaced pods, but miss changes between two scrapes.
      # Won elections include those changes, but a replaced pod may take its last one with it.
      # The maximum of a minute keeps the term from falling when the pod with the newest sample goes away.
      - alert: KvorumHighLeaderChanges
        expr: >-
          max by (namespace, job) (
          changes(max_over_time(max by (namespace, job) (kvorum_raft_term and kvorum_raft_has_leader == 1)[1m:5s])[15m:5s])
          or sum by (namespace, job, result) (floor(increase(kvorum_raft_elections_total{result="won"}[15m:5s])))
          ) >= 4
        labels:
          severity: warning
        annotations:
          summary: the leader of kvorum changes often
          description: "{{ $labels.namespace }}/{{ $labels.job }} changed its leader {{ $value | humanize }} times in 15 minutes."
          runbook_url: docs/operations/runbooks.md#kvorumhighleaderchanges

      - alert: KvorumVersionSkew
        expr: count by (namespace, job) (group by (namespace, job, version) (kvorum_build_info)) > 1
        for: 4h
        labels:
          severity: warning
        annotations:
          summary: kvorum nodes run different versions
          description: "{{ $value }} versions run in {{ $labels.namespace }}/{{ $labels.job }}: an upgrade stopped half way."
          runbook_url: docs/operations/runbooks.md#kvorumversionskew

      - alert: KvorumFlapping
        expr: >-
          max by (namespace, job, pod) (changes(process_start_time_seconds[10m])
          and on (namespace, job, pod) last_over_time(kvorum_build_info[10m])) > 2
        labels:
          severity: warning
        annotations:
          summary: a kvorum node restarts again and again
          description: Node {{ $labels.pod }} of {{ $labels.namespace }}/{{ $labels.job }} restarted {{ $value }} times in 10 minutes.
          runbook_url: docs/operations/runbooks.md#kvorumflapping

  - name: kvorum-membership
    rules:
      - alert: KvorumMembershipDrift
        expr: >-
          max by (namespace, job) (kvorum_raft_members{type="voter"} and on (namespace, job, pod) kvorum_raft_is_leader == 1)
          != on (namespace, job) max by (namespace, job) (kvorum_k8s_desired_replicas)
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: the number of kvorum voters differs from the replicas of the StatefulSet
          description: "{{ $labels.namespace }}/{{ $labels.job }} has {{ $value }} voters, which is not the number of replicas of the StatefulSet."
          runbook_url: docs/operations/runbooks.md#kvorummembershipdrift

      - alert: KvorumScaleBlocked
        expr: max by (namespace, job, state) (kvorum_scale_state{state=~"blocked|no_quorum|unknown"}) == 1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: kvorum cannot follow the number of replicas
          description: Scaling of {{ $labels.namespace }}/{{ $labels.job }} is blocked; its state is {{ $labels.state }}.
          runbook_url: docs/operations/runbooks.md#kvorumscaleblocked

      - alert: KvorumLearnerStuck
        expr: >-
          max by (namespace, job)
          (kvorum_raft_members{type="learner"} and on (namespace, job, pod) kvorum_raft_is_leader == 1) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: a kvorum learner does not become a voter
          description: "{{ $labels.namespace }}/{{ $labels.job }} has {{ $value }} learners that have not caught up."
          runbook_url: docs/operations/runbooks.md#kvorumlearnerstuck

  - name: kvorum-service
    rules:
      - alert: KvorumFailedProposals
        expr: sum by (namespace, job) (rate(kvorum_raft_proposals_total{result!="committed"}[5m])) > 5
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: writes to kvorum fail
          description: "{{ $labels.namespace }}/{{ $labels.job }} refuses or times out {{ $value | humanize }} writes per second."
          runbook_url: docs/operations/runbooks.md#kvorumfailedproposals

      # The address is no label, or the alert would begin anew whenever another client is the heaviest.
      - alert: KvorumOverloaded
        expr: sum by (namespace, job) (rate(kvorum_admission_shed_total[2m])) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: kvorum gets more writes than it can take
          description: >-
            {{ $labels.namespace }}/{{ $labels.job }} refuses {{ $value | humanize }} writes per second.
            {{- range printf "topk(1, kvorum_admission_client_share{namespace=%q, job=%q, address!='others'} and on (namespace, job, pod) rate(kvorum_admission_shed_total[2m]) > 0)" $labels.namespace $labels.job | query }}
            The heaviest client is {{ .Labels.address }}, with {{ .Value | humanizePercentage }} of the waiting work.{{ end }}
          runbook_url: docs/operations/runbooks.md#kvorumoverloaded

      # Conflicts and mistakes of clients do not count as errors.
      - alert: KvorumRpcErrors
        expr: >-
          sum by (namespace, job) (rate(kvorum_rpc_requests_total{code=~"UNAVAILABLE|OVERLOADED|STALE|TIMEOUT|INTERNAL|CORRUPTION"}[5m]))
          / sum by (namespace, job) (rate(kvorum_rpc_requests_total[5m])) > 0.01
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: kvorum answers calls with errors
          description: "{{ $value | humanizePercentage }} of the calls to {{ $labels.namespace }}/{{ $labels.job }} fail."
          runbook_url: docs/operations/runbooks.md#kvorumrpcerrors

      - alert: KvorumRpcErrors
        expr: >-
          sum by (namespace, job) (rate(kvorum_rpc_requests_total{code=~"UNAVAILABLE|OVERLOADED|STALE|TIMEOUT|INTERNAL|CORRUPTION"}[5m]))
          / sum by (namespace, job) (rate(kvorum_rpc_requests_total[5m])) > 0.05
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: kvorum answers many calls with errors
          description: "{{ $value | humanizePercentage }} of the calls to {{ $labels.namespace }}/{{ $labels.job }} fail."
          runbook_url: docs/operations/runbooks.md#kvorumrpcerrors

      # Ranges are left out, because large ones take longer.
      - alert: KvorumRpcSlow
        expr: >-
          histogram_quantile(0.99, sum by (namespace, job, method, le)
          (rate(kvorum_rpc_duration_seconds_bucket{method!~"getRange|snapshotGetRange"}[5m]))) > 0.15
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: kvorum answers slowly
          description: One in a hundred calls of {{ $labels.method }} to {{ $labels.namespace }}/{{ $labels.job }} takes {{ $value | humanizeDuration }} or more.
          runbook_url: docs/operations/runbooks.md#kvorumrpcslow

      - alert: KvorumConflictRateHigh
        expr: >-
          sum by (namespace, job) (rate(kvorum_txn_total{result="conflict"}[5m]))
          / (sum by (namespace, job) (rate(kvorum_txn_total[5m])) > 1) > 0.5
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: most kvorum transactions conflict
          description: "{{ $value | humanizePercentage }} of the commits to {{ $labels.namespace }}/{{ $labels.job }} end in a conflict."
          runbook_url: docs/operations/runbooks.md#kvorumconflictratehigh

  - name: kvorum-node
    rules:
      # The window joins the episodes of a node that flaps. One episode of less than three minutes raises no alert.
      - alert: KvorumNodeSick
        expr: max by (namespace, job, pod, reason) (max_over_time(kvorum_node_sick[2m])) == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: a kvorum node is sick
          description: Node {{ $labels.pod }} of {{ $labels.namespace }}/{{ $labels.job }} is sick ({{ $labels.reason }}), and cannot keep up with its peers.
          runbook_url: docs/operations/runbooks.md#kvorumnodesick

      - alert: KvorumNodeDamaged
        expr: max by (namespace, job, pod) (kvorum_node_damaged) == 1
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: a kvorum node has damaged data
          description: Node {{ $labels.pod }} of {{ $labels.namespace }}/{{ $labels.job }} has found damage in its files, cannot read one of them, or differs from the majority.
          runbook_url: docs/operations/runbooks.md#kvorumnodedamaged

      # The time outlasts restarts, and the window bridges them. A node rebuilds itself at most once a day.
      - alert: KvorumNodeRebuilt
        expr: time() - max by (namespace, job, pod) (max_over_time(kvorum_node_last_rebuild_timestamp_seconds[10m]) != 0) < 86400
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: a kvorum node has rebuilt its store
          description: Node {{ $labels.pod }} of {{ $labels.namespace }}/{{ $labels.job }} has rebuilt its store within the last day. Its disk may be failing.
          runbook_url: docs/operations/runbooks.md#kvorumnoderebuilt

      - alert: KvorumReplicasDiffer
        expr: max by (namespace, job) (kvorum_scan_replicas_differ) == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: the replicas of a kvorum cluster differ
          description: A scan has found members of {{ $labels.namespace }}/{{ $labels.job }} with different data.
          runbook_url: docs/operations/runbooks.md#kvorumreplicasdiffer

      - alert: KvorumScanIncomplete
        expr: max by (namespace, job) (kvorum_scan_incomplete) > 3
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: a kvorum cluster does not finish its scans
          description: No scan of {{ $labels.namespace }}/{{ $labels.job }} was complete for three intervals, so damage may go unnoticed.
          runbook_url: docs/operations/runbooks.md#kvorumscanincomplete

      - alert: KvorumApplyLag
        expr: max by (namespace, job, pod) (kvorum_raft_apply_lag_entries) > 5000
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: a kvorum node is far behind the leader
          description: Node {{ $labels.pod }} of {{ $labels.namespace }}/{{ $labels.job }} has {{ $value | humanize }} committed entries still to apply.
          runbook_url: docs/operations/runbooks.md#kvorumapplylag

      - alert: KvorumHighFsync
        expr: >-
          histogram_quantile(0.99, sum by (namespace, job, pod, le)
          (rate(kvorum_wal_fsync_duration_seconds_bucket[5m]))) > 0.5
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: the disk of a kvorum node is slow
          description: One in a hundred syncs of the log of {{ $labels.pod }} in {{ $labels.namespace }}/{{ $labels.job }} takes {{ $value | humanizeDuration }} or more.
          runbook_url: docs/operations/runbooks.md#kvorumhighfsync

      - alert: KvorumHighFsync
        expr: >-
          histogram_quantile(0.99, sum by (namespace, job, pod, le)
          (rate(kvorum_wal_fsync_duration_seconds_bucket[5m]))) > 1
        for: 10m
        labels:
          severity: critical
        annotations:
          summary: the disk of a kvorum node is very slow
          description: One in a hundred syncs of the log of {{ $labels.pod }} in {{ $labels.namespace }}/{{ $labels.job }} takes {{ $value | humanizeDuration }} or more.
          runbook_url: docs/operations/runbooks.md#kvorumhighfsync

      - alert: KvorumSlowApply
        expr: >-
          histogram_quantile(0.99, sum by (namespace, job, pod, le)
          (rate(kvorum_raft_apply_duration_seconds_bucket[5m]))) > 0.25
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: a kvorum node applies slowly
          description: One in a hundred groups of entries takes {{ $labels.pod }} in {{ $labels.namespace }}/{{ $labels.job }} {{ $value | humanizeDuration }} or more.
          runbook_url: docs/operations/runbooks.md#kvorumslowapply

      - alert: KvorumPeerSlow
        expr: >-
          histogram_quantile(0.99, sum by (namespace, job, pod, peer, le)
          (rate(kvorum_peer_round_trip_seconds_bucket[5m]))) > 0.15
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: the network between two kvorum nodes is slow
          description: One in a hundred round trips from {{ $labels.pod }} to node {{ $labels.peer }} in {{ $labels.namespace }}/{{ $labels.job }} takes {{ $value | humanizeDuration }} or more.
          runbook_url: docs/operations/runbooks.md#kvorumpeerslow

      - alert: KvorumVolumeLow
        expr: kvorum_volume_free_bytes / kvorum_volume_size_bytes < 0.15
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: the volume of a kvorum node fills up
          description: "{{ $value | humanizePercentage }} of the volume of {{ $labels.pod }} in {{ $labels.namespace }}/{{ $labels.job }} are free."
          runbook_url: docs/operations/runbooks.md#kvorumvolumelow

      - alert: KvorumVolumeLow
        expr: kvorum_volume_free_bytes / kvorum_volume_size_bytes < 0.05
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: the volume of a kvorum node is almost full
          description: "{{ $value | humanizePercentage }} of the volume of {{ $labels.pod }} in {{ $labels.namespace }}/{{ $labels.job }} are free."
          runbook_url: docs/operations/runbooks.md#kvorumvolumelow

      # Caches shrink from 50 % on. The second half is the size at which clients take the volume for full.
      # Held files count as free.
      - alert: KvorumStoreFilling
        expr: |
          kvorum_backend_size_bytes / (kvorum_backend_quota_bytes > 0) > 0.4
          or
          kvorum_backend_size_bytes / (
            kvorum_backend_size_bytes + kvorum_volume_free_bytes + kvorum_backend_held_bytes
            - clamp_max(0.3 * (kvorum_backend_size_bytes + kvorum_volume_free_bytes + kvorum_backend_held_bytes), 2 ^ 30)
          ) > 0.4
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: the store of a kvorum node fills up, and caches will soon give way
          description: "The store of {{ $labels.pod }} in {{ $labels.namespace }}/{{ $labels.job }} is {{ $value | humanizePercentage }} full; from 50% on, caches shrink."
          runbook_url: docs/operations/runbooks.md#kvorumstorefilling

      - alert: KvorumQuotaLow
        expr: kvorum_backend_size_bytes / (kvorum_backend_quota_bytes > 0) > 0.8
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: the store of a kvorum node has nearly reached its quota
          description: "The store of {{ $labels.pod }} in {{ $labels.namespace }}/{{ $labels.job }} uses {{ $value | humanizePercentage }} of its quota; at 100% most writes are refused."
          runbook_url: docs/operations/runbooks.md#kvorumquotalow

      - alert: KvorumReserveLow
        expr: kvorum_backend_reserve_left_bytes / (kvorum_backend_reserve_bytes > 0) < 0.75
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: a full store of kvorum is using up its reserve
          description: "{{ $labels.pod }} in {{ $labels.namespace }}/{{ $labels.job }} has {{ $value | humanizePercentage }} of its reserve left; at 50% workers may wait, and at 0% logins fail."
          runbook_url: docs/operations/runbooks.md#kvorumreservelow

      - alert: KvorumCertificateExpires
        expr: min by (namespace, job, pod, file) (kvorum_tls_certificate_expiry_timestamp_seconds) - time() < 14 * 86400
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: a certificate of kvorum expires soon
          description: "The {{ $labels.file }} of {{ $labels.pod }} in {{ $labels.namespace }}/{{ $labels.job }} expires in {{ $value | humanizeDuration }}; then nobody can connect to it."
          runbook_url: docs/operations/runbooks.md#kvorumcertificateexpires

      - alert: KvorumCertificateUnusable
        expr: max by (namespace, job, pod) (kvorum_tls_certificate_unusable) == 1
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: the certificate files of kvorum are unusable
          description: "{{ $labels.pod }} in {{ $labels.namespace }}/{{ $labels.job }} has unusable certificate files; restart no node until they are replaced."
          runbook_url: docs/operations/runbooks.md#kvorumcertificateunusable

      - alert: KvorumLimitNear
        expr: max by (namespace, job, limit) (kvorum_limit_used_ratio) > 0.8
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: clients of kvorum have nearly used up a limit that they share
          description: "{{ $labels.namespace }}/{{ $labels.job }} uses {{ $value | humanizePercentage }} of its {{ $labels.limit }}; at 100% it refuses more of them from every client."
          runbook_url: docs/operations/runbooks.md#kvorumlimitnear

      - alert: KvorumAlarm
        expr: max by (namespace, job, pod, type) (kvorum_alarm_active) == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: a kvorum node has stopped serving because of its disk
          description: Node {{ $labels.pod }} of {{ $labels.namespace }}/{{ $labels.job }} neither votes nor takes writes ({{ $labels.type }}).
          runbook_url: docs/operations/runbooks.md#kvorumalarm

      - alert: KvorumSnapshotFailing
        expr: sum by (namespace, job, pod) (increase(kvorum_snapshots_total{action="failed"}[30m])) >= 3
        labels:
          severity: warning
        annotations:
          summary: a kvorum node cannot install a snapshot
          description: Node {{ $labels.pod }} of {{ $labels.namespace }}/{{ $labels.job }} failed {{ $value | humanize }} times in 30 minutes to install a snapshot.
          runbook_url: docs/operations/runbooks.md#kvorumsnapshotfailing

      # A node with a slow event loop sends heartbeats late, and may look like a dead leader.
      - alert: KvorumEventLoopStalled
        expr: >-
          histogram_quantile(0.99, sum by (namespace, job, pod, le)
          (rate(kvorum_event_loop_lag_seconds_bucket[5m]))) > 0.1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: the event loop of a kvorum node stalls
          description: One in a hundred timers of {{ $labels.pod }} in {{ $labels.namespace }}/{{ $labels.job }} is {{ $value | humanizeDuration }} late or more.
          runbook_url: docs/operations/runbooks.md#kvorumeventloopstalled

  # Every node reports every queue, so these rules take the maximum; that of a minute, so that a missed scrape ends no alert.
  - name: kvorum-queues
    rules:
      # Jobs of a dead worker count as running until another one finds them.
      - alert: KvorumQueueWithoutWorkers
        expr: >-
          (max by (namespace, job, subspace, kind, queue) (max_over_time(kvorum_queue_oldest_job_age_seconds[1m])) > 0
          or max by (namespace, job, subspace, kind, queue) (max_over_time(kvorum_queue_jobs{state="running"}[1m])) > 0)
          and max by (namespace, job, subspace, kind, queue) (max_over_time(kvorum_queue_workers[1m])) == 0
          unless max by (namespace, job, subspace, kind, queue) (max_over_time(kvorum_queue_paused[1m])) == 1
        for: 3m
        labels:
          severity: warning
        annotations:
          summary: a queue has jobs and no worker
          description: No worker takes the jobs of {{ $labels.queue }} in {{ $labels.namespace }}/{{ $labels.job }}/{{ $labels.subspace }}.
          runbook_url: docs/operations/runbooks.md#kvorumqueuewithoutworkers

      - alert: KvorumQueueJobsOld
        expr: >-
          max by (namespace, job, subspace, kind, queue) (max_over_time(kvorum_queue_oldest_job_age_seconds[1m])) > 900
          and max by (namespace, job, subspace, kind, queue) (max_over_time(kvorum_queue_workers[1m])) > 0
          unless max by (namespace, job, subspace, kind, queue) (max_over_time(kvorum_queue_paused[1m])) == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: jobs wait long although their queue has workers
          description: A job of {{ $labels.queue }} in {{ $labels.namespace }}/{{ $labels.job }}/{{ $labels.subspace }} has waited for {{ $value | humanizeDuration }}.
          runbook_url: docs/operations/runbooks.md#kvorumqueuejobsold

      - alert: KvorumQueueDeadLetters
        expr: >-
          max by (namespace, job, subspace, kind, queue) (max_over_time(kvorum_queue_jobs{state="dead"}[1m])) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: jobs have failed for good
          description: The queue {{ $labels.queue }} in {{ $labels.namespace }}/{{ $labels.job }}/{{ $labels.subspace }} has {{ $value }} dead letters.
          runbook_url: docs/operations/runbooks.md#kvorumqueuedeadletters

      - alert: KvorumScheduleLate
        expr: >-
          time() - max by (namespace, job, subspace, kind, queue, schedule)
          (max_over_time(kvorum_schedule_next_run_timestamp_seconds[1m])) > 180
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: a schedule puts no jobs
          description: The schedule {{ $labels.schedule }} in {{ $labels.namespace }}/{{ $labels.job }}/{{ $labels.subspace }} is {{ $value | humanizeDuration }} late.
          runbook_url: docs/operations/runbooks.md#kvorumschedulelate

      - alert: KvorumQueueMetricsOmitted
        expr: >-
          max by (namespace, job, reason) (max_over_time(kvorum_queue_metrics_omitted[1m])) > 0
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: some queues have no metrics
          description: No alert watches {{ $value }} queues or schedules of {{ $labels.namespace }}/{{ $labels.job }} ({{ $labels.reason }}).
          runbook_url: docs/operations/runbooks.md#kvorumqueuemetricsomitted

  - name: kvorum-protection
    rules:
      # Only for clusters that have a limit; the chart records it from backup.maxAge if backup.schedule is set. Without
      # any backup, the age counts from when the limit was first recorded, so a new cluster has time for its first.
      - alert: KvorumBackupTooOld
        expr: >-
          time() - (
          max by (namespace, job) (kvorum_last_backup_timestamp_seconds > 0)
          or min by (namespace, job) (min_over_time(timestamp(kvorum:backup_max_age:seconds)[35d:1h]))
          ) > max by (namespace, job) (kvorum:backup_max_age:seconds)
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: kvorum has no recent backup
          description: "{{ $labels.namespace }}/{{ $labels.job }} has had no good backup for at least {{ $value | humanizeDuration }}."
          runbook_url: docs/operations/runbooks.md#kvorumbackuptooold

      # Only nodes that know the newest save count: one that is cut off has not heard that the doubt began, or ended.
      - alert: KvorumBackupPrefixDoubtful
        expr: >-
          max by (namespace, job) (kvorum_backup_prefix_doubtful == 1 and
          kvorum_last_backup_timestamp_seconds == on (namespace, job) group_left ()
          max by (namespace, job) (kvorum_last_backup_timestamp_seconds))
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: a restore of kvorum could not choose a backup
          description: Other clusters have saved into the prefix of {{ $labels.namespace }}/{{ $labels.job }}, so a restore from it would fail.
          runbook_url: docs/operations/runbooks.md#kvorumbackupprefixdoubtful

      # Only the leader counts in these two: a node that is cut off has not heard the latest reports.
      - alert: KvorumBackupFailed
        expr: >-
          max by (namespace, job) (kvorum_backup_failure_timestamp_seconds > 0
          and on (namespace, job, pod) kvorum_raft_is_leader == 1)
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: a backup of kvorum has failed
          description: A backup of {{ $labels.namespace }}/{{ $labels.job }} has failed, and no good one has followed.
          runbook_url: docs/operations/runbooks.md#kvorumbackupfailed

      # The archiver of an idle cluster reports every ten minutes.
      - alert: KvorumArchiveBehind
        expr: >-
          group by (namespace, job) ((kvorum_archive_behind_seconds > 60 or kvorum_archive_failing == 1
          or time() - kvorum_archive_report_timestamp_seconds > 1800)
          and on (namespace, job, pod) kvorum_raft_is_leader == 1)
          and on (namespace, job) kvorum:archive_wanted
        for: 3m
        labels:
          severity: warning
        annotations:
          summary: kvorum's log is not being archived
          description: A restore of {{ $labels.namespace }}/{{ $labels.job }} would lose recent writes, or its archiver does not work.
          runbook_url: docs/operations/runbooks.md#kvorumarchivebehind

      - alert: KvorumArchiveGap
        expr: time() - max by (namespace, job) (kvorum_archive_gap_timestamp_seconds > 0) < 3600
        labels:
          severity: warning
        annotations:
          summary: kvorum's archive has a gap
          description: Some recent moments of {{ $labels.namespace }}/{{ $labels.job }} cannot be restored.
          runbook_url: docs/operations/runbooks.md#kvorumarchivegap

      # These two need kube-state-metrics, and a record of the chart that names the CronJob of backup.prove.schedule.
      # The times of the CronJob count, not its Jobs: those are deleted, or stay failed after a later good proof.
      - alert: KvorumProofFailed
        expr: >-
          group by (namespace, job, cronjob) (kvorum:proof_delay_max:seconds)
          and on (namespace, cronjob) (kube_cronjob_status_last_schedule_time
          unless on (namespace, cronjob) kube_cronjob_status_active > 0
          unless on (namespace, cronjob) (max by (namespace, cronjob) (kube_cronjob_status_last_successful_time)
          >= max by (namespace, cronjob) (kube_cronjob_status_last_schedule_time)))
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: a test restore of kvorum has failed
          description: The last run of {{ $labels.namespace }}/{{ $labels.cronjob }} failed, so the backups may not be restorable.
          runbook_url: docs/operations/runbooks.md#kvorumprooffailed

      # A CronJob that is suspended, deleted or not scraped has no next time, and counts as overdue.
      - alert: KvorumProofOverdue
        expr: >-
          group by (namespace, job, cronjob) (kvorum:proof_delay_max:seconds) unless on (namespace, cronjob)
          (time() - max by (namespace, cronjob) (kube_cronjob_next_schedule_time)
          < max by (namespace, cronjob) (kvorum:proof_delay_max:seconds))
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: kvorum's backups are not being proven
          description: The CronJob {{ $labels.namespace }}/{{ $labels.cronjob }} does not run when it is due, or Prometheus cannot see it.
          runbook_url: docs/operations/runbooks.md#kvorumproofoverdue

      # A node that has applied nothing belongs to no cluster yet, and serves nobody.
      - alert: KvorumOpenToEverybody
        expr: >-
          max by (namespace, job) (kvorum_access_closed) == 0
          and max by (namespace, job) (kvorum_access_closed_wanted) == 1
          and max by (namespace, job) (kvorum_raft_applied_index) > 0
        for: 10m
        labels:
          severity: critical
        annotations:
          summary: kvorum should be closed, but is open
          description: Whoever can reach {{ $labels.namespace }}/{{ $labels.job }} may read and change all its data.
          runbook_url: docs/operations/runbooks.md#kvorumopentoeverybody

      - alert: KvorumAccessNotApplied
        expr: max by (namespace, job) (kvorum_access_problems) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: kvorum cannot apply its declared users
          description: The users of {{ $labels.namespace }}/{{ $labels.job }} differ from those that are declared.
          runbook_url: docs/operations/runbooks.md#kvorumaccessnotapplied
