# Every alert, firing and not: job "bad" has the trouble, job "good" is just short of it. Run: promtool test rules alerts_test.yaml
rule_files: ["../alerts.yaml"]
evaluation_interval: 1m
tests:

  # KvorumNoLeader: Nobody knows a leader; one node that lost it is not this alert.
  - interval: 1m
    input_series:
      - {series: 'kvorum_raft_has_leader{namespace="db", job="bad", pod="k-0"}', values: 1x4 0x20}
      - {series: 'kvorum_raft_has_leader{namespace="db", job="bad", pod="k-1"}', values: 1x4 0x20}
      - {series: 'kvorum_raft_has_leader{namespace="db", job="bad", pod="k-2"}', values: 1x4 0x20}
      - {series: 'kvorum_raft_has_leader{namespace="db", job="good", pod="k-0"}', values: 1x30}
      - {series: 'kvorum_raft_has_leader{namespace="db", job="good", pod="k-1"}', values: 1x4 0x20}
      - {series: 'kvorum_raft_has_leader{namespace="db", job="good", pod="k-2"}', values: 1x30}
    alert_rule_test:
      - eval_time: 5m
        alertname: KvorumNoLeader
        exp_alerts: []
      - eval_time: 7m
        alertname: KvorumNoLeader
        exp_alerts:
          - exp_labels: {severity: critical, namespace: db, job: bad}
            exp_annotations:
              summary: kvorum has no leader
              description: No node of db/bad knows a leader; it takes no write and no linearizable read.
              runbook_url: docs/operations/runbooks.md#kvorumnoleader

  # KvorumInsufficientMembers: One of three answers; two of three do.
  - interval: 1m
    input_series:
      - {series: 'up{namespace="db", job="bad", pod="k-0"}', values: 1x30}
      - {series: 'up{namespace="db", job="bad", pod="k-1"}', values: 1x4 0x30}
      - {series: 'up{namespace="db", job="bad", pod="k-2"}', values: 1x4 0x30}
      - {series: 'kvorum_raft_quorum_size{namespace="db", job="bad", pod="k-0"}', values: 2x30}
      - {series: 'kvorum_raft_quorum_size{namespace="db", job="bad", pod="k-1"}', values: 2x4 stale}
      - {series: 'kvorum_raft_quorum_size{namespace="db", job="bad", pod="k-2"}', values: 2x4 stale}
      - {series: 'up{namespace="db", job="good", pod="k-0"}', values: 1x30}
      - {series: 'up{namespace="db", job="good", pod="k-1"}', values: 1x30}
      - {series: 'up{namespace="db", job="good", pod="k-2"}', values: 1x4 0x30}
      - {series: 'kvorum_raft_quorum_size{namespace="db", job="good", pod="k-0"}', values: 2x30}
      - {series: 'kvorum_raft_quorum_size{namespace="db", job="good", pod="k-1"}', values: 2x30}
      - {series: 'kvorum_raft_quorum_size{namespace="db", job="good", pod="k-2"}', values: 2x4 stale}
      - {series: 'kvorum_build_info{namespace="db", job="bad", pod="k-0", version="1"}', values: 1x30}
      - {series: 'kvorum_build_info{namespace="db", job="bad", pod="k-1", version="1"}', values: 1x4 stale}
      - {series: 'kvorum_build_info{namespace="db", job="bad", pod="k-2", version="1"}', values: 1x4 stale}
      - {series: 'kvorum_build_info{namespace="db", job="good", pod="k-0", version="1"}', values: 1x30}
      - {series: 'kvorum_build_info{namespace="db", job="good", pod="k-1", version="1"}', values: 1x30}
      - {series: 'kvorum_build_info{namespace="db", job="good", pod="k-2", version="1"}', values: 1x4 stale}
    alert_rule_test:
      - eval_time: 6m
        alertname: KvorumInsufficientMembers
        exp_alerts: []
      - eval_time: 9m
        alertname: KvorumInsufficientMembers
        exp_alerts:
          - exp_labels: {severity: critical, namespace: db, job: bad}
            exp_annotations:
              summary: fewer kvorum nodes are up than a majority
              description: Fewer nodes of db/bad than a majority answer, so the cluster cannot serve.
              runbook_url: docs/operations/runbooks.md#kvoruminsufficientmembers

  # KvorumInsufficientMembers: None answers, or none is looked for any more; a job that is no kvorum may do as it likes.
  - interval: 1m
    input_series:
      - {series: 'up{namespace="db", job="bad", pod="k-0"}', values: 1x4 0x30}
      - {series: 'up{namespace="db", job="bad", pod="k-1"}', values: 1x4 0x30}
      - {series: 'up{namespace="db", job="bad", pod="k-2"}', values: 1x4 0x30}
      - {series: 'kvorum_raft_quorum_size{namespace="db", job="bad", pod="k-0"}', values: 2x4 stale}
      - {series: 'kvorum_raft_quorum_size{namespace="db", job="bad", pod="k-1"}', values: 2x4 stale}
      - {series: 'kvorum_raft_quorum_size{namespace="db", job="bad", pod="k-2"}', values: 2x4 stale}
      - {series: 'kvorum_build_info{namespace="db", job="bad", pod="k-0", version="1"}', values: 1x4 stale}
      - {series: 'kvorum_build_info{namespace="db", job="bad", pod="k-1", version="1"}', values: 1x4 stale}
      - {series: 'kvorum_build_info{namespace="db", job="bad", pod="k-2", version="1"}', values: 1x4 stale}
      - {series: 'up{namespace="db", job="gone", pod="k-0"}', values: 1x4 stale}
      - {series: 'up{namespace="db", job="gone", pod="k-1"}', values: 1x4 stale}
      - {series: 'up{namespace="db", job="gone", pod="k-2"}', values: 1x4 stale}
      - {series: 'kvorum_raft_quorum_size{namespace="db", job="gone", pod="k-0"}', values: 2x4 stale}
      - {series: 'kvorum_raft_quorum_size{namespace="db", job="gone", pod="k-1"}', values: 2x4 stale}
      - {series: 'kvorum_raft_quorum_size{namespace="db", job="gone", pod="k-2"}', values: 2x4 stale}
      - {series: 'kvorum_build_info{namespace="db", job="gone", pod="k-0", version="1"}', values: 1x4 stale}
      - {series: 'kvorum_build_info{namespace="db", job="gone", pod="k-1", version="1"}', values: 1x4 stale}
      - {series: 'kvorum_build_info{namespace="db", job="gone", pod="k-2", version="1"}', values: 1x4 stale}
      - {series: 'up{namespace="db", job="other", pod="k-0"}', values: 0x30}
      - {series: 'up{namespace="db", job="other", pod="k-1"}', values: 0x30}
      - {series: 'up{namespace="db", job="other", pod="k-2"}', values: 0x30}
    alert_rule_test:
      - eval_time: 6m
        alertname: KvorumInsufficientMembers
        exp_alerts: []
      - eval_time: 12m
        alertname: KvorumInsufficientMembers
        exp_alerts:
          - exp_labels: {severity: critical, namespace: db, job: bad}
            exp_annotations:
              summary: fewer kvorum nodes are up than a majority
              description: Fewer nodes of db/bad than a majority answer, so the cluster cannot serve.
              runbook_url: docs/operations/runbooks.md#kvoruminsufficientmembers
          - exp_labels: {severity: critical, namespace: db, job: gone}
            exp_annotations:
              summary: fewer kvorum nodes are up than a majority
              description: Fewer nodes of db/gone than a majority answer, so the cluster cannot serve.
              runbook_url: docs/operations/runbooks.md#kvoruminsufficientmembers

  # KvorumMembersDown: One of three members is down, by its target or without any; all three are up. A learner is a member.
  - interval: 1m
    input_series:
      - {series: 'kvorum_raft_members{namespace="db", job="bad", pod="k-0", type="voter"}', values: 3x60}
      - {series: 'kvorum_raft_members{namespace="db", job="bad", pod="k-1", type="voter"}', values: 3x60}
      - {series: 'kvorum_raft_members{namespace="db", job="bad", pod="k-2", type="voter"}', values: 3x60}
      - {series: 'kvorum_raft_members{namespace="db", job="bad", pod="k-0", type="learner"}', values: 0x60}
      - {series: 'kvorum_raft_members{namespace="db", job="bad", pod="k-1", type="learner"}', values: 0x60}
      - {series: 'kvorum_raft_members{namespace="db", job="bad", pod="k-2", type="learner"}', values: 0x60}
      - {series: 'up{namespace="db", job="bad", pod="k-0"}', values: 1x60}
      - {series: 'up{namespace="db", job="bad", pod="k-1"}', values: 1x60}
      - {series: 'up{namespace="db", job="bad", pod="k-2"}', values: 0x60}
      - {series: 'kvorum_raft_members{namespace="db", job="lost", pod="k-0", type="voter"}', values: 2x60}
      - {series: 'kvorum_raft_members{namespace="db", job="lost", pod="k-1", type="voter"}', values: 2x60}
      - {series: 'kvorum_raft_members{namespace="db", job="lost", pod="k-2", type="voter"}', values: 2x60}
      - {series: 'kvorum_raft_members{namespace="db", job="lost", pod="k-0", type="learner"}', values: 1x60}
      - {series: 'kvorum_raft_members{namespace="db", job="lost", pod="k-1", type="learner"}', values: 1x60}
      - {series: 'kvorum_raft_members{namespace="db", job="lost", pod="k-2", type="learner"}', values: 1x60}
      - {series: 'up{namespace="db", job="lost", pod="k-0"}', values: 1x60}
      - {series: 'up{namespace="db", job="lost", pod="k-1"}', values: 1x60}
      - {series: 'up{namespace="db", job="lost", pod="k-2"}', values: 1x9 stale}
      - {series: 'kvorum_raft_members{namespace="db", job="good", pod="k-0", type="voter"}', values: 3x60}
      - {series: 'kvorum_raft_members{namespace="db", job="good", pod="k-1", type="voter"}', values: 3x60}
      - {series: 'kvorum_raft_members{namespace="db", job="good", pod="k-2", type="voter"}', values: 3x60}
      - {series: 'kvorum_raft_members{namespace="db", job="good", pod="k-0", type="learner"}', values: 0x60}
      - {series: 'kvorum_raft_members{namespace="db", job="good", pod="k-1", type="learner"}', values: 0x60}
      - {series: 'kvorum_raft_members{namespace="db", job="good", pod="k-2", type="learner"}', values: 0x60}
      - {series: 'up{namespace="db", job="good", pod="k-0"}', values: 1x60}
      - {series: 'up{namespace="db", job="good", pod="k-1"}', values: 1x60}
      - {series: 'up{namespace="db", job="good", pod="k-2"}', values: 1x60}
    alert_rule_test:
      - eval_time: 4m
        alertname: KvorumMembersDown
        exp_alerts: []
      - eval_time: 6m
        alertname: KvorumMembersDown
        exp_alerts:
          - exp_labels: {severity: warning, namespace: db, job: bad}
            exp_annotations:
              summary: a kvorum member is down
              description: "1 of the members of db/bad do not answer."
              runbook_url: docs/operations/runbooks.md#kvorummembersdown
      - eval_time: 20m
        alertname: KvorumMembersDown
        exp_alerts:
          - exp_labels: {severity: warning, namespace: db, job: bad}
            exp_annotations:
              summary: a kvorum member is down
              description: "1 of the members of db/bad do not answer."
              runbook_url: docs/operations/runbooks.md#kvorummembersdown
          - exp_labels: {severity: warning, namespace: db, job: lost}
            exp_annotations:
              summary: a kvorum member is down
              description: "1 of the members of db/lost do not answer."
              runbook_url: docs/operations/runbooks.md#kvorummembersdown

  # KvorumNoFaultTolerance: The leader reaches two of three; a follower that reaches fewer and a cluster of one are not this alert.
  - interval: 1m
    input_series:
      - {series: 'kvorum_raft_voters_reachable{namespace="db", job="bad", pod="k-0"}', values: 3x4 2x60}
      - {series: 'kvorum_raft_voters_reachable{namespace="db", job="bad", pod="k-1"}', values: 3x60}
      - {series: 'kvorum_raft_voters_reachable{namespace="db", job="bad", pod="k-2"}', values: 1x60}
      - {series: 'kvorum_raft_quorum_size{namespace="db", job="bad", pod="k-0"}', values: 2x60}
      - {series: 'kvorum_raft_quorum_size{namespace="db", job="bad", pod="k-1"}', values: 2x60}
      - {series: 'kvorum_raft_quorum_size{namespace="db", job="bad", pod="k-2"}', values: 2x60}
      - {series: 'kvorum_raft_members{namespace="db", job="bad", pod="k-0", type="voter"}', values: 3x60}
      - {series: 'kvorum_raft_members{namespace="db", job="bad", pod="k-1", type="voter"}', values: 3x60}
      - {series: 'kvorum_raft_members{namespace="db", job="bad", pod="k-2", type="voter"}', values: 3x60}
      - {series: 'kvorum_raft_is_leader{namespace="db", job="bad", pod="k-0"}', values: 1x120}
      - {series: 'kvorum_raft_is_leader{namespace="db", job="bad", pod="k-1"}', values: 0x120}
      - {series: 'kvorum_raft_is_leader{namespace="db", job="bad", pod="k-2"}', values: 0x120}
      - {series: 'kvorum_raft_voters_reachable{namespace="db", job="good", pod="k-0"}', values: 3x60}
      - {series: 'kvorum_raft_voters_reachable{namespace="db", job="good", pod="k-1"}', values: 2x60}
      - {series: 'kvorum_raft_voters_reachable{namespace="db", job="good", pod="k-2"}', values: 2x60}
      - {series: 'kvorum_raft_quorum_size{namespace="db", job="good", pod="k-0"}', values: 2x60}
      - {series: 'kvorum_raft_quorum_size{namespace="db", job="good", pod="k-1"}', values: 2x60}
      - {series: 'kvorum_raft_quorum_size{namespace="db", job="good", pod="k-2"}', values: 2x60}
      - {series: 'kvorum_raft_members{namespace="db", job="good", pod="k-0", type="voter"}', values: 3x60}
      - {series: 'kvorum_raft_members{namespace="db", job="good", pod="k-1", type="voter"}', values: 3x60}
      - {series: 'kvorum_raft_members{namespace="db", job="good", pod="k-2", type="voter"}', values: 3x60}
      - {series: 'kvorum_raft_is_leader{namespace="db", job="good", pod="k-0"}', values: 1x120}
      - {series: 'kvorum_raft_is_leader{namespace="db", job="good", pod="k-1"}', values: 0x120}
      - {series: 'kvorum_raft_is_leader{namespace="db", job="good", pod="k-2"}', values: 0x120}
      - {series: 'kvorum_raft_voters_reachable{namespace="db", job="alone", pod="k-0"}', values: 1x60}
      - {series: 'kvorum_raft_voters_reachable{namespace="db", job="alone", pod="k-1"}', values: 1x60}
      - {series: 'kvorum_raft_voters_reachable{namespace="db", job="alone", pod="k-2"}', values: 1x60}
      - {series: 'kvorum_raft_quorum_size{namespace="db", job="alone", pod="k-0"}', values: 1x60}
      - {series: 'kvorum_raft_quorum_size{namespace="db", job="alone", pod="k-1"}', values: 1x60}
      - {series: 'kvorum_raft_quorum_size{namespace="db", job="alone", pod="k-2"}', values: 1x60}
      - {series: 'kvorum_raft_members{namespace="db", job="alone", pod="k-0", type="voter"}', values: 1x60}
      - {series: 'kvorum_raft_members{namespace="db", job="alone", pod="k-1", type="voter"}', values: 1x60}
      - {series: 'kvorum_raft_members{namespace="db", job="alone", pod="k-2", type="voter"}', values: 1x60}
      - {series: 'kvorum_raft_is_leader{namespace="db", job="alone", pod="k-0"}', values: 1x120}
      - {series: 'kvorum_raft_is_leader{namespace="db", job="alone", pod="k-1"}', values: 0x120}
      - {series: 'kvorum_raft_is_leader{namespace="db", job="alone", pod="k-2"}', values: 0x120}
    alert_rule_test:
      - eval_time: 14m
        alertname: KvorumNoFaultTolerance
        exp_alerts: []
      - eval_time: 16m
        alertname: KvorumNoFaultTolerance
        exp_alerts:
          - exp_labels: {severity: warning, namespace: db, job: bad}
            exp_annotations:
              summary: kvorum does not survive another failure
              description: The leader of db/bad reaches 2 voters, itself included, and needs all of them.
              runbook_url: docs/operations/runbooks.md#kvorumnofaulttolerance

  # KvorumNodeNotReady: One check of one node fails for long; another's for a moment.
  - interval: 1m
    input_series:
      - {series: 'kvorum_health_check{namespace="db", job="bad", pod="k-0", type="readyz", name="leader"}', values: 1x60}
      - {series: 'kvorum_health_check{namespace="db", job="bad", pod="k-1", type="readyz", name="leader"}', values: 1x4 0x60}
      - {series: 'kvorum_health_check{namespace="db", job="bad", pod="k-2", type="readyz", name="leader"}', values: 1x60}
      - {series: 'kvorum_health_check{namespace="db", job="bad", pod="k-0", type="readyz", name="member"}', values: 1x60}
      - {series: 'kvorum_health_check{namespace="db", job="bad", pod="k-1", type="readyz", name="member"}', values: 1x60}
      - {series: 'kvorum_health_check{namespace="db", job="bad", pod="k-2", type="readyz", name="member"}', values: 1x60}
      - {series: 'kvorum_health_check{namespace="db", job="good", pod="k-0", type="readyz", name="leader"}', values: 1x60}
      - {series: 'kvorum_health_check{namespace="db", job="good", pod="k-1", type="readyz", name="leader"}', values: 1x4 0x5 1x60}
      - {series: 'kvorum_health_check{namespace="db", job="good", pod="k-2", type="readyz", name="leader"}', values: 1x60}
      - {series: 'kvorum_health_check{namespace="db", job="good", pod="k-0", type="readyz", name="member"}', values: 1x60}
      - {series: 'kvorum_health_check{namespace="db", job="good", pod="k-1", type="readyz", name="member"}', values: 1x60}
      - {series: 'kvorum_health_check{namespace="db", job="good", pod="k-2", type="readyz", name="member"}', values: 1x60}
    alert_rule_test:
      - eval_time: 14m
        alertname: KvorumNodeNotReady
        exp_alerts: []
      - eval_time: 16m
        alertname: KvorumNodeNotReady
        exp_alerts:
          - exp_labels: {severity: warning, namespace: db, job: bad, pod: k-1}
            exp_annotations:
              summary: a kvorum node runs but is not ready
              description: Node k-1 of db/bad answers, but a check of /readyz fails.
              runbook_url: docs/operations/runbooks.md#kvorumnodenotready

  # KvorumHighLeaderChanges: Four changes, of which no pod sees all. Three with the ballots of Paxos, a failed election, a pod that returns and a new pod.
  - interval: 1m
    input_series:
      - {series: 'kvorum_raft_term{namespace="db", job="bad", pod="k-0"}', values: 1x10 2 3 stale}
      - {series: 'kvorum_raft_has_leader{namespace="db", job="bad", pod="k-0"}', values: 1x12 stale}
      - {series: 'kvorum_raft_term{namespace="db", job="bad", pod="k-1"}', values: _x13 4 5x60}
      - {series: 'kvorum_raft_has_leader{namespace="db", job="bad", pod="k-1"}', values: _x13 1x60}
      - {series: 'kvorum_raft_term{namespace="db", job="good", pod="k-0"}', values: 1000x10 2001 3002 4000 5001x60}
      - {series: 'kvorum_raft_has_leader{namespace="db", job="good", pod="k-0"}', values: 1x11 0 1x60}
      - {series: 'kvorum_raft_term{namespace="db", job="good", pod="k-1"}', values: 1000x14 5001x60}
      - {series: 'kvorum_raft_has_leader{namespace="db", job="good", pod="k-1"}', values: 1x5 0x8 1x60}
      - {series: 'kvorum_raft_term{namespace="db", job="good", pod="k-3"}', values: _x14 0 5001x60}
      - {series: 'kvorum_raft_has_leader{namespace="db", job="good", pod="k-3"}', values: _x14 0 1x60}
    alert_rule_test:
      - eval_time: 13m
        alertname: KvorumHighLeaderChanges
        exp_alerts: []
      - eval_time: 16m
        alertname: KvorumHighLeaderChanges
        exp_alerts:
          - exp_labels: {severity: warning, namespace: db, job: bad}
            exp_annotations:
              summary: the leader of kvorum changes often
              description: db/bad changed its leader 4 times in 15 minutes.
              runbook_url: docs/operations/runbooks.md#kvorumhighleaderchanges
      - eval_time: 28m
        alertname: KvorumHighLeaderChanges
        exp_alerts: []

  # KvorumHighLeaderChanges: Four changes between two scrapes; three.
  - interval: 1m
    input_series:
      - {series: 'kvorum_raft_term{namespace="db", job="bad", pod="k-0"}', values: 1x10 5x30}
      - {series: 'kvorum_raft_has_leader{namespace="db", job="bad", pod="k-0"}', values: 1x40}
      - {series: 'kvorum_raft_elections_total{namespace="db", job="bad", pod="k-0", result="won"}', values: 1x10 3x30}
      - {series: 'kvorum_raft_elections_total{namespace="db", job="bad", pod="k-1", result="won"}', values: 0x10 2x30}
      - {series: 'kvorum_raft_elections_total{namespace="db", job="good", pod="k-0", result="won"}', values: 1x10 3x30}
      - {series: 'kvorum_raft_elections_total{namespace="db", job="good", pod="k-1", result="won"}', values: 0x10 1x30}
    alert_rule_test:
      - eval_time: 12m
        alertname: KvorumHighLeaderChanges
        exp_alerts:
          - exp_labels: {severity: warning, namespace: db, job: bad}
            exp_annotations:
              summary: the leader of kvorum changes often
              description: db/bad changed its leader 4 times in 15 minutes.
              runbook_url: docs/operations/runbooks.md#kvorumhighleaderchanges
      - eval_time: 27m
        alertname: KvorumHighLeaderChanges
        exp_alerts: []

  # KvorumVotersShareMachine: All nodes say so until the repair; only one node says so.
  - interval: 1m
    input_series:
      - {series: 'kvorum_placement_critical{namespace="db", job="bad", pod="k-0", domain="machine", name="a"}', values: 1x9 0x9}
      - {series: 'kvorum_placement_critical{namespace="db", job="bad", pod="k-1", domain="machine", name="a"}', values: 1x9 0x9}
      - {series: 'kvorum_placement_critical{namespace="db", job="good", pod="k-0", domain="machine", name="a"}', values: 1x20}
      - {series: 'kvorum_placement_critical{namespace="db", job="good", pod="k-1", domain="machine", name="a"}', values: 0x20}
    alert_rule_test:
      - eval_time: 4m
        alertname: KvorumVotersShareMachine
        exp_alerts: []
      - eval_time: 6m
        alertname: KvorumVotersShareMachine
        exp_alerts:
          - exp_labels: {severity: warning, namespace: db, job: bad, name: a}
            exp_annotations:
              summary: kvorum does not survive the failure of one machine
              description: If the machine a fails, db/bad loses its quorum.
              runbook_url: docs/operations/runbooks.md#kvorumvoterssharemachine
      - eval_time: 11m
        alertname: KvorumVotersShareMachine
        exp_alerts: []

  # KvorumVotersShareZone: All nodes say so until the repair; only one node says so.
  - interval: 1m
    input_series:
      - {series: 'kvorum_placement_critical{namespace="db", job="bad", pod="k-0", domain="zone", name="a"}', values: 1x9 0x9}
      - {series: 'kvorum_placement_critical{namespace="db", job="bad", pod="k-1", domain="zone", name="a"}', values: 1x9 0x9}
      - {series: 'kvorum_placement_critical{namespace="db", job="good", pod="k-0", domain="zone", name="a"}', values: 1x20}
      - {series: 'kvorum_placement_critical{namespace="db", job="good", pod="k-1", domain="zone", name="a"}', values: 0x20}
    alert_rule_test:
      - eval_time: 4m
        alertname: KvorumVotersShareZone
        exp_alerts: []
      - eval_time: 6m
        alertname: KvorumVotersShareZone
        exp_alerts:
          - exp_labels: {severity: warning, namespace: db, job: bad, name: a}
            exp_annotations:
              summary: kvorum does not survive the failure of one zone
              description: If the zone a fails, db/bad loses its quorum.
              runbook_url: docs/operations/runbooks.md#kvorumvoterssharezone
      - eval_time: 11m
        alertname: KvorumVotersShareZone
        exp_alerts: []

  # A node that was cut off during a scale-down still lists five members.
  - interval: 1m
    input_series:
      - {series: 'up{namespace="db", job="good", pod="k-0"}', values: 1x9}
      - {series: 'kvorum_raft_has_leader{namespace="db", job="good", pod="k-0"}', values: 1x9}
      - {series: 'kvorum_raft_members{namespace="db", job="good", pod="k-0", type="voter"}', values: 1x9}
      - {series: 'kvorum_raft_quorum_size{namespace="db", job="good", pod="k-0"}', values: 1x9}
      - {series: 'up{namespace="db", job="good", pod="k-4"}', values: 1x9}
      - {series: 'kvorum_raft_has_leader{namespace="db", job="good", pod="k-4"}', values: 0x9}
      - {series: 'kvorum_raft_members{namespace="db", job="good", pod="k-4", type="voter"}', values: 5x9}
      - {series: 'kvorum_raft_quorum_size{namespace="db", job="good", pod="k-4"}', values: 3x9}
    alert_rule_test:
      - eval_time: 8m
        alertname: KvorumMembersDown
        exp_alerts: []
      - eval_time: 8m
        alertname: KvorumInsufficientMembers
        exp_alerts: []

  # KvorumVersionSkew: Two versions for hours; one.
  - interval: 1m
    input_series:
      - {series: 'kvorum_build_info{namespace="db", job="bad", pod="k-0", version="1"}', values: 1x400}
      - {series: 'kvorum_build_info{namespace="db", job="bad", pod="k-1", version="2"}', values: 1x400}
      - {series: 'kvorum_build_info{namespace="db", job="good", pod="k-0", version="1"}', values: 1x400}
      - {series: 'kvorum_build_info{namespace="db", job="good", pod="k-1", version="1"}', values: 1x400}
      - {series: 'kvorum_build_info{namespace="db", job="good", pod="k-2", version="1"}', values: 1x400}
    alert_rule_test:
      - eval_time: 3h
        alertname: KvorumVersionSkew
        exp_alerts: []
      - eval_time: 5h
        alertname: KvorumVersionSkew
        exp_alerts:
          - exp_labels: {severity: warning, namespace: db, job: bad}
            exp_annotations:
              summary: kvorum nodes run different versions
              description: "2 versions run in db/bad: an upgrade stopped half way."
              runbook_url: docs/operations/runbooks.md#kvorumversionskew

  # KvorumFlapping: Three restarts in ten minutes; two; and a job that is no kvorum.
  - interval: 1m
    input_series:
      - {series: 'process_start_time_seconds{namespace="db", job="bad", pod="k-0"}', values: 100x5 200x2 300x2 400x60}
      - {series: 'process_start_time_seconds{namespace="db", job="bad", pod="k-1"}', values: 100x60}
      - {series: 'process_start_time_seconds{namespace="db", job="bad", pod="k-2"}', values: 100x60}
      - {series: 'kvorum_build_info{namespace="db", job="bad", pod="k-0", version="1"}', values: 1x60}
      - {series: 'kvorum_build_info{namespace="db", job="bad", pod="k-1", version="1"}', values: 1x60}
      - {series: 'kvorum_build_info{namespace="db", job="bad", pod="k-2", version="1"}', values: 1x60}
      - {series: 'process_start_time_seconds{namespace="db", job="good", pod="k-0"}', values: 100x5 200x2 300x60}
      - {series: 'process_start_time_seconds{namespace="db", job="good", pod="k-1"}', values: 100x60}
      - {series: 'process_start_time_seconds{namespace="db", job="good", pod="k-2"}', values: 100x60}
      - {series: 'kvorum_build_info{namespace="db", job="good", pod="k-0", version="1"}', values: 1x60}
      - {series: 'kvorum_build_info{namespace="db", job="good", pod="k-1", version="1"}', values: 1x60}
      - {series: 'kvorum_build_info{namespace="db", job="good", pod="k-2", version="1"}', values: 1x60}
      - {series: 'process_start_time_seconds{namespace="db", job="other", pod="k-0"}', values: 100x5 200x2 300x2 400x60}
      - {series: 'process_start_time_seconds{namespace="db", job="other", pod="k-1"}', values: 100x60}
      - {series: 'process_start_time_seconds{namespace="db", job="other", pod="k-2"}', values: 100x60}
    alert_rule_test:
      - eval_time: 7m
        alertname: KvorumFlapping
        exp_alerts: []
      - eval_time: 12m
        alertname: KvorumFlapping
        exp_alerts:
          - exp_labels: {severity: warning, namespace: db, job: bad, pod: k-0}
            exp_annotations:
              summary: a kvorum node restarts again and again
              description: Node k-0 of db/bad restarted 3 times in 10 minutes.
              runbook_url: docs/operations/runbooks.md#kvorumflapping
      - eval_time: 40m
        alertname: KvorumFlapping
        exp_alerts: []

  # KvorumMembershipDrift: Five are asked for and there are three voters; there are five after a while; nobody asks.
  - interval: 1m
    input_series:
      - {series: 'kvorum_raft_members{namespace="db", job="bad", pod="k-0", type="voter"}', values: 3x60}
      - {series: 'kvorum_raft_members{namespace="db", job="bad", pod="k-1", type="voter"}', values: 3x60}
      - {series: 'kvorum_raft_members{namespace="db", job="bad", pod="k-2", type="voter"}', values: 3x60}
      - {series: 'kvorum_raft_is_leader{namespace="db", job="bad", pod="k-0"}', values: 1x120}
      - {series: 'kvorum_raft_is_leader{namespace="db", job="bad", pod="k-1"}', values: 0x120}
      - {series: 'kvorum_raft_is_leader{namespace="db", job="bad", pod="k-2"}', values: 0x120}
      - {series: 'kvorum_k8s_desired_replicas{namespace="db", job="bad", pod="k-0"}', values: 3x4 5x60}
      - {series: 'kvorum_k8s_desired_replicas{namespace="db", job="bad", pod="k-1"}', values: 3x4 5x60}
      - {series: 'kvorum_k8s_desired_replicas{namespace="db", job="bad", pod="k-2"}', values: 3x4 5x60}
      - {series: 'kvorum_raft_members{namespace="db", job="good", pod="k-0", type="voter"}', values: 3x9 5x60}
      - {series: 'kvorum_raft_members{namespace="db", job="good", pod="k-1", type="voter"}', values: 3x60}
      - {series: 'kvorum_raft_members{namespace="db", job="good", pod="k-2", type="voter"}', values: 3x60}
      - {series: 'kvorum_raft_is_leader{namespace="db", job="good", pod="k-0"}', values: 1x120}
      - {series: 'kvorum_raft_is_leader{namespace="db", job="good", pod="k-1"}', values: 0x120}
      - {series: 'kvorum_raft_is_leader{namespace="db", job="good", pod="k-2"}', values: 0x120}
      - {series: 'kvorum_k8s_desired_replicas{namespace="db", job="good", pod="k-0"}', values: 3x4 5x60}
      - {series: 'kvorum_k8s_desired_replicas{namespace="db", job="good", pod="k-1"}', values: 3x4 5x60}
      - {series: 'kvorum_k8s_desired_replicas{namespace="db", job="good", pod="k-2"}', values: 3x4 5x60}
      - {series: 'kvorum_raft_members{namespace="db", job="static", pod="k-0", type="voter"}', values: 3x60}
      - {series: 'kvorum_raft_members{namespace="db", job="static", pod="k-1", type="voter"}', values: 3x60}
      - {series: 'kvorum_raft_members{namespace="db", job="static", pod="k-2", type="voter"}', values: 3x60}
      - {series: 'kvorum_raft_is_leader{namespace="db", job="static", pod="k-0"}', values: 1x120}
      - {series: 'kvorum_raft_is_leader{namespace="db", job="static", pod="k-1"}', values: 0x120}
      - {series: 'kvorum_raft_is_leader{namespace="db", job="static", pod="k-2"}', values: 0x120}
    alert_rule_test:
      - eval_time: 14m
        alertname: KvorumMembershipDrift
        exp_alerts: []
      - eval_time: 16m
        alertname: KvorumMembershipDrift
        exp_alerts:
          - exp_labels: {severity: warning, namespace: db, job: bad}
            exp_annotations:
              summary: the number of kvorum voters differs from the replicas of the StatefulSet
              description: db/bad has 3 voters, which is not the number of replicas of the StatefulSet.
              runbook_url: docs/operations/runbooks.md#kvorummembershipdrift

  # KvorumScaleBlocked: Blocked for long, or the size cannot be read; blocked for a moment, and growing for as long as it takes.
  - interval: 1m
    input_series:
      - {series: 'kvorum_scale_state{namespace="db", job="bad", pod="k-0", state="blocked"}', values: 0x4 1x60}
      - {series: 'kvorum_scale_state{namespace="db", job="bad", pod="k-1", state="blocked"}', values: 0x60}
      - {series: 'kvorum_scale_state{namespace="db", job="bad", pod="k-2", state="blocked"}', values: 0x60}
      - {series: 'kvorum_scale_state{namespace="db", job="blind", pod="k-0", state="unknown"}', values: 0x9 1x60}
      - {series: 'kvorum_scale_state{namespace="db", job="blind", pod="k-1", state="unknown"}', values: 0x60}
      - {series: 'kvorum_scale_state{namespace="db", job="blind", pod="k-2", state="unknown"}', values: 0x60}
      - {series: 'kvorum_scale_state{namespace="db", job="good", pod="k-0", state="blocked"}', values: 0x4 1x6 0x60}
      - {series: 'kvorum_scale_state{namespace="db", job="good", pod="k-1", state="blocked"}', values: 0x60}
      - {series: 'kvorum_scale_state{namespace="db", job="good", pod="k-2", state="blocked"}', values: 0x60}
      - {series: 'kvorum_scale_state{namespace="db", job="good", pod="k-0", state="growing"}', values: 1x60}
      - {series: 'kvorum_scale_state{namespace="db", job="good", pod="k-1", state="growing"}', values: 0x60}
      - {series: 'kvorum_scale_state{namespace="db", job="good", pod="k-2", state="growing"}', values: 0x60}
    alert_rule_test:
      - eval_time: 14m
        alertname: KvorumScaleBlocked
        exp_alerts: []
      - eval_time: 16m
        alertname: KvorumScaleBlocked
        exp_alerts:
          - exp_labels: {severity: warning, namespace: db, job: bad, state: blocked}
            exp_annotations:
              summary: kvorum cannot follow the number of replicas
              description: Scaling of db/bad is blocked; its state is blocked.
              runbook_url: docs/operations/runbooks.md#kvorumscaleblocked
      - eval_time: 21m
        alertname: KvorumScaleBlocked
        exp_alerts:
          - exp_labels: {severity: warning, namespace: db, job: bad, state: blocked}
            exp_annotations:
              summary: kvorum cannot follow the number of replicas
              description: Scaling of db/bad is blocked; its state is blocked.
              runbook_url: docs/operations/runbooks.md#kvorumscaleblocked
          - exp_labels: {severity: warning, namespace: db, job: blind, state: unknown}
            exp_annotations:
              summary: kvorum cannot follow the number of replicas
              description: Scaling of db/blind is blocked; its state is unknown.
              runbook_url: docs/operations/runbooks.md#kvorumscaleblocked

  # KvorumLearnerStuck: A learner for long; for a moment, or only in the eyes of a follower that is behind.
  - interval: 1m
    input_series:
      - {series: 'kvorum_raft_members{namespace="db", job="bad", pod="k-0", type="learner"}', values: 0x4 1x60}
      - {series: 'kvorum_raft_members{namespace="db", job="bad", pod="k-1", type="learner"}', values: 0x4 1x60}
      - {series: 'kvorum_raft_members{namespace="db", job="bad", pod="k-2", type="learner"}', values: 0x4 1x60}
      - {series: 'kvorum_raft_is_leader{namespace="db", job="bad", pod="k-0"}', values: 1x120}
      - {series: 'kvorum_raft_is_leader{namespace="db", job="bad", pod="k-1"}', values: 0x120}
      - {series: 'kvorum_raft_is_leader{namespace="db", job="bad", pod="k-2"}', values: 0x120}
      - {series: 'kvorum_raft_members{namespace="db", job="good", pod="k-0", type="learner"}', values: 0x4 1x9 0x60}
      - {series: 'kvorum_raft_members{namespace="db", job="good", pod="k-1", type="learner"}', values: 0x4 1x60}
      - {series: 'kvorum_raft_members{namespace="db", job="good", pod="k-2", type="learner"}', values: 0x60}
      - {series: 'kvorum_raft_is_leader{namespace="db", job="good", pod="k-0"}', values: 1x120}
      - {series: 'kvorum_raft_is_leader{namespace="db", job="good", pod="k-1"}', values: 0x120}
      - {series: 'kvorum_raft_is_leader{namespace="db", job="good", pod="k-2"}', values: 0x120}
    alert_rule_test:
      - eval_time: 19m
        alertname: KvorumLearnerStuck
        exp_alerts: []
      - eval_time: 21m
        alertname: KvorumLearnerStuck
        exp_alerts:
          - exp_labels: {severity: warning, namespace: db, job: bad}
            exp_annotations:
              summary: a kvorum learner does not become a voter
              description: db/bad has 1 learners that have not caught up.
              runbook_url: docs/operations/runbooks.md#kvorumlearnerstuck

  # KvorumFailedProposals: Six a second fail, together; four do. Committed ones do not count.
  - interval: 1m
    input_series:
      - {series: 'kvorum_raft_proposals_total{namespace="db", job="bad", pod="k-0", result="refused"}', values: 0+60x60}
      - {series: 'kvorum_raft_proposals_total{namespace="db", job="bad", pod="k-1", result="refused"}', values: 0+60x60}
      - {series: 'kvorum_raft_proposals_total{namespace="db", job="bad", pod="k-2", result="refused"}', values: 0+60x60}
      - {series: 'kvorum_raft_proposals_total{namespace="db", job="bad", pod="k-0", result="timeout"}', values: 0+60x60}
      - {series: 'kvorum_raft_proposals_total{namespace="db", job="bad", pod="k-1", result="timeout"}', values: 0+60x60}
      - {series: 'kvorum_raft_proposals_total{namespace="db", job="bad", pod="k-2", result="timeout"}', values: 0+60x60}
      - {series: 'kvorum_raft_proposals_total{namespace="db", job="bad", pod="k-0", result="committed"}', values: 0+9000x60}
      - {series: 'kvorum_raft_proposals_total{namespace="db", job="bad", pod="k-1", result="committed"}', values: 0+9000x60}
      - {series: 'kvorum_raft_proposals_total{namespace="db", job="bad", pod="k-2", result="committed"}', values: 0+9000x60}
      - {series: 'kvorum_raft_proposals_total{namespace="db", job="good", pod="k-0", result="refused"}', values: 0+60x60}
      - {series: 'kvorum_raft_proposals_total{namespace="db", job="good", pod="k-1", result="refused"}', values: 0+60x60}
      - {series: 'kvorum_raft_proposals_total{namespace="db", job="good", pod="k-2", result="refused"}', values: 0+60x60}
      - {series: 'kvorum_raft_proposals_total{namespace="db", job="good", pod="k-0", result="timeout"}', values: 0+20x60}
      - {series: 'kvorum_raft_proposals_total{namespace="db", job="good", pod="k-1", result="timeout"}', values: 0+20x60}
      - {series: 'kvorum_raft_proposals_total{namespace="db", job="good", pod="k-2", result="timeout"}', values: 0+20x60}
      - {series: 'kvorum_raft_proposals_total{namespace="db", job="good", pod="k-0", result="committed"}', values: 0+9000x60}
      - {series: 'kvorum_raft_proposals_total{namespace="db", job="good", pod="k-1", result="committed"}', values: 0+9000x60}
      - {series: 'kvorum_raft_proposals_total{namespace="db", job="good", pod="k-2", result="committed"}', values: 0+9000x60}
    alert_rule_test:
      - eval_time: 14m
        alertname: KvorumFailedProposals
        exp_alerts: []
      - eval_time: 20m
        alertname: KvorumFailedProposals
        exp_alerts:
          - exp_labels: {severity: warning, namespace: db, job: bad}
            exp_annotations:
              summary: writes to kvorum fail
              description: db/bad refuses or times out 6 writes per second.
              runbook_url: docs/operations/runbooks.md#kvorumfailedproposals

  # KvorumRpcErrors: Two in a hundred fail: a warning; one in two hundred; many conflicts; nobody calls.
  - interval: 1m
    input_series:
      - {series: 'kvorum_rpc_requests_total{namespace="db", job="bad", pod="k-0", method="get", code="UNAVAILABLE"}', values: 0+20x60}
      - {series: 'kvorum_rpc_requests_total{namespace="db", job="bad", pod="k-0", method="get", code="OK"}', values: 0+980x60}
      - {series: 'kvorum_rpc_requests_total{namespace="db", job="good", pod="k-0", method="get", code="UNAVAILABLE"}', values: 0+5x60}
      - {series: 'kvorum_rpc_requests_total{namespace="db", job="good", pod="k-0", method="get", code="OK"}', values: 0+995x60}
      - {series: 'kvorum_rpc_requests_total{namespace="db", job="conflicts", pod="k-0", method="get", code="CONFLICT"}', values: 0+500x60}
      - {series: 'kvorum_rpc_requests_total{namespace="db", job="conflicts", pod="k-0", method="get", code="OK"}', values: 0+500x60}
      - {series: 'kvorum_rpc_requests_total{namespace="db", job="idle", pod="k-0", method="get", code="UNAVAILABLE"}', values: 0+0x60}
      - {series: 'kvorum_rpc_requests_total{namespace="db", job="idle", pod="k-0", method="get", code="OK"}', values: 0+0x60}
    alert_rule_test:
      - eval_time: 9m
        alertname: KvorumRpcErrors
        exp_alerts: []
      - eval_time: 15m
        alertname: KvorumRpcErrors
        exp_alerts:
          - exp_labels: {severity: warning, namespace: db, job: bad}
            exp_annotations:
              summary: kvorum answers calls with errors
              description: "2% of the calls to db/bad fail."
              runbook_url: docs/operations/runbooks.md#kvorumrpcerrors

  # KvorumRpcErrors: One in ten fails: critical, and sooner.
  - interval: 1m
    input_series:
      - {series: 'kvorum_rpc_requests_total{namespace="db", job="bad", pod="k-0", method="get", code="TIMEOUT"}', values: 0+100x60}
      - {series: 'kvorum_rpc_requests_total{namespace="db", job="bad", pod="k-0", method="get", code="OK"}', values: 0+900x60}
      - {series: 'kvorum_rpc_requests_total{namespace="db", job="good", pod="k-0", method="get", code="INTERNAL"}', values: 0+8x60}
      - {series: 'kvorum_rpc_requests_total{namespace="db", job="good", pod="k-0", method="get", code="OK"}', values: 0+992x60}
    alert_rule_test:
      - eval_time: 5m
        alertname: KvorumRpcErrors
        exp_alerts: []
      - eval_time: 8m
        alertname: KvorumRpcErrors
        exp_alerts:
          - exp_labels: {severity: critical, namespace: db, job: bad}
            exp_annotations:
              summary: kvorum answers many calls with errors
              description: "10% of the calls to db/bad fail."
              runbook_url: docs/operations/runbooks.md#kvorumrpcerrors
      - eval_time: 16m
        alertname: KvorumRpcErrors
        exp_alerts:
          - exp_labels: {severity: critical, namespace: db, job: bad}
            exp_annotations:
              summary: kvorum answers many calls with errors
              description: "10% of the calls to db/bad fail."
              runbook_url: docs/operations/runbooks.md#kvorumrpcerrors
          - exp_labels: {severity: warning, namespace: db, job: bad}
            exp_annotations:
              summary: kvorum answers calls with errors
              description: "10% of the calls to db/bad fail."
              runbook_url: docs/operations/runbooks.md#kvorumrpcerrors

  # KvorumRpcSlow: Two in a hundred calls take up to 0.4 s; one in a thousand does; ranges may.
  - interval: 1m
    input_series:
      - {series: 'kvorum_rpc_duration_seconds_bucket{namespace="db", job="bad", pod="k-0", le="0.1", method="get"}', values: 0+980x60}
      - {series: 'kvorum_rpc_duration_seconds_bucket{namespace="db", job="bad", pod="k-0", le="0.4", method="get"}', values: 0+1000x60}
      - {series: 'kvorum_rpc_duration_seconds_bucket{namespace="db", job="bad", pod="k-0", le="+Inf", method="get"}', values: 0+1000x60}
      - {series: 'kvorum_rpc_duration_seconds_bucket{namespace="db", job="good", pod="k-0", le="0.1", method="get"}', values: 0+999x60}
      - {series: 'kvorum_rpc_duration_seconds_bucket{namespace="db", job="good", pod="k-0", le="0.4", method="get"}', values: 0+1000x60}
      - {series: 'kvorum_rpc_duration_seconds_bucket{namespace="db", job="good", pod="k-0", le="+Inf", method="get"}', values: 0+1000x60}
      - {series: 'kvorum_rpc_duration_seconds_bucket{namespace="db", job="good", pod="k-0", le="0.1", method="getRange"}', values: 0+0x60}
      - {series: 'kvorum_rpc_duration_seconds_bucket{namespace="db", job="good", pod="k-0", le="0.4", method="getRange"}', values: 0+100x60}
      - {series: 'kvorum_rpc_duration_seconds_bucket{namespace="db", job="good", pod="k-0", le="+Inf", method="getRange"}', values: 0+100x60}
    alert_rule_test:
      - eval_time: 9m
        alertname: KvorumRpcSlow
        exp_alerts: []
      - eval_time: 13m
        alertname: KvorumRpcSlow
        exp_alerts:
          - exp_labels: {severity: warning, namespace: db, job: bad, method: get}
            exp_annotations:
              summary: kvorum answers slowly
              description: One in a hundred calls of get to db/bad takes 250ms or more.
              runbook_url: docs/operations/runbooks.md#kvorumrpcslow

  # KvorumConflictRateHigh: Two of three commits conflict; two of five; all of very few.
  - interval: 1m
    input_series:
      - {series: 'kvorum_txn_total{namespace="db", job="bad", pod="k-0", result="conflict"}', values: 0+200x60}
      - {series: 'kvorum_txn_total{namespace="db", job="bad", pod="k-0", result="committed"}', values: 0+100x60}
      - {series: 'kvorum_txn_total{namespace="db", job="good", pod="k-0", result="conflict"}', values: 0+200x60}
      - {series: 'kvorum_txn_total{namespace="db", job="good", pod="k-0", result="committed"}', values: 0+300x60}
      - {series: 'kvorum_txn_total{namespace="db", job="quiet", pod="k-0", result="conflict"}', values: 0+6x60}
      - {series: 'kvorum_txn_total{namespace="db", job="quiet", pod="k-0", result="committed"}', values: 0+0x60}
    alert_rule_test:
      - eval_time: 14m
        alertname: KvorumConflictRateHigh
        exp_alerts: []
      - eval_time: 18m
        alertname: KvorumConflictRateHigh
        exp_alerts:
          - exp_labels: {severity: warning, namespace: db, job: bad}
            exp_annotations:
              summary: most kvorum transactions conflict
              description: "66.67% of the commits to db/bad end in a conflict."
              runbook_url: docs/operations/runbooks.md#kvorumconflictratehigh

  # KvorumApplyLag: A node is 6,000 entries behind; 5,000.
  - interval: 1m
    input_series:
      - {series: 'kvorum_raft_apply_lag_entries{namespace="db", job="bad", pod="k-0"}', values: 0x60}
      - {series: 'kvorum_raft_apply_lag_entries{namespace="db", job="bad", pod="k-1"}', values: 6000x60}
      - {series: 'kvorum_raft_apply_lag_entries{namespace="db", job="bad", pod="k-2"}', values: 0x60}
      - {series: 'kvorum_raft_apply_lag_entries{namespace="db", job="good", pod="k-0"}', values: 0x60}
      - {series: 'kvorum_raft_apply_lag_entries{namespace="db", job="good", pod="k-1"}', values: 5000x60}
      - {series: 'kvorum_raft_apply_lag_entries{namespace="db", job="good", pod="k-2"}', values: 0x60}
    alert_rule_test:
      - eval_time: 4m
        alertname: KvorumApplyLag
        exp_alerts: []
      - eval_time: 6m
        alertname: KvorumApplyLag
        exp_alerts:
          - exp_labels: {severity: warning, namespace: db, job: bad, pod: k-1}
            exp_annotations:
              summary: a kvorum node is far behind the leader
              description: Node k-1 of db/bad has 6k committed entries still to apply.
              runbook_url: docs/operations/runbooks.md#kvorumapplylag

  # KvorumHighFsync: Up to 0.8 s: a warning; up to 3 s: both; one in a thousand.
  - interval: 1m
    input_series:
      - {series: 'kvorum_wal_fsync_duration_seconds_bucket{namespace="db", job="bad", pod="k-0", le="0.4"}', values: 0+900x60}
      - {series: 'kvorum_wal_fsync_duration_seconds_bucket{namespace="db", job="bad", pod="k-0", le="0.8"}', values: 0+1000x60}
      - {series: 'kvorum_wal_fsync_duration_seconds_bucket{namespace="db", job="bad", pod="k-0", le="+Inf"}', values: 0+1000x60}
      - {series: 'kvorum_wal_fsync_duration_seconds_bucket{namespace="db", job="worse", pod="k-0", le="0.4"}', values: 0+900x60}
      - {series: 'kvorum_wal_fsync_duration_seconds_bucket{namespace="db", job="worse", pod="k-0", le="3.2"}', values: 0+1000x60}
      - {series: 'kvorum_wal_fsync_duration_seconds_bucket{namespace="db", job="worse", pod="k-0", le="+Inf"}', values: 0+1000x60}
      - {series: 'kvorum_wal_fsync_duration_seconds_bucket{namespace="db", job="good", pod="k-0", le="0.4"}', values: 0+999x60}
      - {series: 'kvorum_wal_fsync_duration_seconds_bucket{namespace="db", job="good", pod="k-0", le="3.2"}', values: 0+1000x60}
      - {series: 'kvorum_wal_fsync_duration_seconds_bucket{namespace="db", job="good", pod="k-0", le="+Inf"}', values: 0+1000x60}
    alert_rule_test:
      - eval_time: 9m
        alertname: KvorumHighFsync
        exp_alerts: []
      - eval_time: 13m
        alertname: KvorumHighFsync
        exp_alerts:
          - exp_labels: {severity: warning, namespace: db, job: bad, pod: k-0}
            exp_annotations:
              summary: the disk of a kvorum node is slow
              description: One in a hundred syncs of the log of k-0 in db/bad takes 760ms or more.
              runbook_url: docs/operations/runbooks.md#kvorumhighfsync
          - exp_labels: {severity: warning, namespace: db, job: worse, pod: k-0}
            exp_annotations:
              summary: the disk of a kvorum node is slow
              description: One in a hundred syncs of the log of k-0 in db/worse takes 2.92s or more.
              runbook_url: docs/operations/runbooks.md#kvorumhighfsync
          - exp_labels: {severity: critical, namespace: db, job: worse, pod: k-0}
            exp_annotations:
              summary: the disk of a kvorum node is very slow
              description: One in a hundred syncs of the log of k-0 in db/worse takes 2.92s or more.
              runbook_url: docs/operations/runbooks.md#kvorumhighfsync

  # KvorumSlowApply: One in ten groups takes up to 0.8 s; one in a thousand.
  - interval: 1m
    input_series:
      - {series: 'kvorum_raft_apply_duration_seconds_bucket{namespace="db", job="bad", pod="k-0", le="0.2"}', values: 0+900x60}
      - {series: 'kvorum_raft_apply_duration_seconds_bucket{namespace="db", job="bad", pod="k-0", le="0.8"}', values: 0+1000x60}
      - {series: 'kvorum_raft_apply_duration_seconds_bucket{namespace="db", job="bad", pod="k-0", le="+Inf"}', values: 0+1000x60}
      - {series: 'kvorum_raft_apply_duration_seconds_bucket{namespace="db", job="good", pod="k-0", le="0.2"}', values: 0+999x60}
      - {series: 'kvorum_raft_apply_duration_seconds_bucket{namespace="db", job="good", pod="k-0", le="0.8"}', values: 0+1000x60}
      - {series: 'kvorum_raft_apply_duration_seconds_bucket{namespace="db", job="good", pod="k-0", le="+Inf"}', values: 0+1000x60}
    alert_rule_test:
      - eval_time: 9m
        alertname: KvorumSlowApply
        exp_alerts: []
      - eval_time: 13m
        alertname: KvorumSlowApply
        exp_alerts:
          - exp_labels: {severity: warning, namespace: db, job: bad, pod: k-0}
            exp_annotations:
              summary: a kvorum node applies slowly
              description: One in a hundred groups of entries takes k-0 in db/bad 740ms or more.
              runbook_url: docs/operations/runbooks.md#kvorumslowapply

  # KvorumPeerSlow: One way of two is slow; one ping in a thousand.
  - interval: 1m
    input_series:
      - {series: 'kvorum_peer_round_trip_seconds_bucket{namespace="db", job="bad", pod="k-0", le="0.1", peer="1"}', values: 0+90x60}
      - {series: 'kvorum_peer_round_trip_seconds_bucket{namespace="db", job="bad", pod="k-0", le="0.4", peer="1"}', values: 0+100x60}
      - {series: 'kvorum_peer_round_trip_seconds_bucket{namespace="db", job="bad", pod="k-0", le="+Inf", peer="1"}', values: 0+100x60}
      - {series: 'kvorum_peer_round_trip_seconds_bucket{namespace="db", job="bad", pod="k-0", le="0.1", peer="2"}', values: 0+100x60}
      - {series: 'kvorum_peer_round_trip_seconds_bucket{namespace="db", job="bad", pod="k-0", le="0.4", peer="2"}', values: 0+100x60}
      - {series: 'kvorum_peer_round_trip_seconds_bucket{namespace="db", job="bad", pod="k-0", le="+Inf", peer="2"}', values: 0+100x60}
      - {series: 'kvorum_peer_round_trip_seconds_bucket{namespace="db", job="good", pod="k-0", le="0.1", peer="1"}', values: 0+999x60}
      - {series: 'kvorum_peer_round_trip_seconds_bucket{namespace="db", job="good", pod="k-0", le="0.4", peer="1"}', values: 0+1000x60}
      - {series: 'kvorum_peer_round_trip_seconds_bucket{namespace="db", job="good", pod="k-0", le="+Inf", peer="1"}', values: 0+1000x60}
    alert_rule_test:
      - eval_time: 9m
        alertname: KvorumPeerSlow
        exp_alerts: []
      - eval_time: 13m
        alertname: KvorumPeerSlow
        exp_alerts:
          - exp_labels: {severity: warning, namespace: db, job: bad, pod: k-0, peer: "1"}
            exp_annotations:
              summary: the network between two kvorum nodes is slow
              description: One in a hundred round trips from k-0 to node 1 in db/bad takes 370ms or more.
              runbook_url: docs/operations/runbooks.md#kvorumpeerslow

  # KvorumVolumeLow: A tenth is free: a warning; 3 in 100: critical, sooner; a fifth.
  - interval: 1m
    input_series:
      - {series: 'kvorum_volume_free_bytes{namespace="db", job="bad", pod="k-0"}', values: 10x60}
      - {series: 'kvorum_volume_size_bytes{namespace="db", job="bad", pod="k-0"}', values: 100x60}
      - {series: 'kvorum_volume_free_bytes{namespace="db", job="worse", pod="k-0"}', values: 50x4 3x60}
      - {series: 'kvorum_volume_size_bytes{namespace="db", job="worse", pod="k-0"}', values: 100x60}
      - {series: 'kvorum_volume_free_bytes{namespace="db", job="good", pod="k-0"}', values: 20x60}
      - {series: 'kvorum_volume_size_bytes{namespace="db", job="good", pod="k-0"}', values: 100x60}
    alert_rule_test:
      - eval_time: 4m
        alertname: KvorumVolumeLow
        exp_alerts: []
      - eval_time: 5m
        alertname: KvorumVolumeLow
        exp_alerts:
          - exp_labels: {severity: warning, namespace: db, job: bad, pod: k-0}
            exp_annotations:
              summary: the volume of a kvorum node fills up
              description: "10% of the volume of k-0 in db/bad are free."
              runbook_url: docs/operations/runbooks.md#kvorumvolumelow
      - eval_time: 7m
        alertname: KvorumVolumeLow
        exp_alerts:
          - exp_labels: {severity: warning, namespace: db, job: bad, pod: k-0}
            exp_annotations:
              summary: the volume of a kvorum node fills up
              description: "10% of the volume of k-0 in db/bad are free."
              runbook_url: docs/operations/runbooks.md#kvorumvolumelow
          - exp_labels: {severity: critical, namespace: db, job: worse, pod: k-0}
            exp_annotations:
              summary: the volume of a kvorum node is almost full
              description: "3% of the volume of k-0 in db/worse are free."
              runbook_url: docs/operations/runbooks.md#kvorumvolumelow
      - eval_time: 12m
        alertname: KvorumVolumeLow
        exp_alerts:
          - exp_labels: {severity: warning, namespace: db, job: bad, pod: k-0}
            exp_annotations:
              summary: the volume of a kvorum node fills up
              description: "10% of the volume of k-0 in db/bad are free."
              runbook_url: docs/operations/runbooks.md#kvorumvolumelow
          - exp_labels: {severity: critical, namespace: db, job: worse, pod: k-0}
            exp_annotations:
              summary: the volume of a kvorum node is almost full
              description: "3% of the volume of k-0 in db/worse are free."
              runbook_url: docs/operations/runbooks.md#kvorumvolumelow
          - exp_labels: {severity: warning, namespace: db, job: worse, pod: k-0}
            exp_annotations:
              summary: the volume of a kvorum node fills up
              description: "3% of the volume of k-0 in db/worse are free."
              runbook_url: docs/operations/runbooks.md#kvorumvolumelow

  # KvorumStoreFilling: 41 % of the quota; 45 % of what a volume can take; exactly 40 %; a large volume; held files.
  - interval: 1m
    input_series:
      - {series: 'kvorum_backend_size_bytes{namespace="db", job="bad", pod="k-0"}', values: 41x60}
      - {series: 'kvorum_backend_quota_bytes{namespace="db", job="bad", pod="k-0"}', values: 100x60}
      - {series: 'kvorum_volume_free_bytes{namespace="db", job="bad", pod="k-0"}', values: 900x60}
      - {series: 'kvorum_backend_size_bytes{namespace="db", job="small", pod="k-0"}', values: 315x60}
      - {series: 'kvorum_backend_quota_bytes{namespace="db", job="small", pod="k-0"}', values: 0x60}
      - {series: 'kvorum_volume_free_bytes{namespace="db", job="small", pod="k-0"}', values: 685x60}
      - {series: 'kvorum_backend_held_bytes{namespace="db", job="small", pod="k-0"}', values: 0x60}
      - {series: 'kvorum_backend_size_bytes{namespace="db", job="good", pod="k-0"}', values: 40x60}
      - {series: 'kvorum_backend_quota_bytes{namespace="db", job="good", pod="k-0"}', values: 100x60}
      - {series: 'kvorum_volume_free_bytes{namespace="db", job="good", pod="k-0"}', values: 900x60}
      - {series: 'kvorum_backend_held_bytes{namespace="db", job="good", pod="k-0"}', values: 0x60}
      - {series: 'kvorum_backend_size_bytes{namespace="db", job="large", pod="k-0"}', values: 31500000000x60}
      - {series: 'kvorum_backend_quota_bytes{namespace="db", job="large", pod="k-0"}', values: 0x60}
      - {series: 'kvorum_volume_free_bytes{namespace="db", job="large", pod="k-0"}', values: 68500000000x60}
      - {series: 'kvorum_backend_held_bytes{namespace="db", job="large", pod="k-0"}', values: 0x60}
      - {series: 'kvorum_backend_size_bytes{namespace="db", job="held", pod="k-0"}', values: 250x60}
      - {series: 'kvorum_backend_held_bytes{namespace="db", job="held", pod="k-0"}', values: 250x60}
      - {series: 'kvorum_volume_free_bytes{namespace="db", job="held", pod="k-0"}', values: 500x60}
    alert_rule_test:
      - eval_time: 30s
        alertname: KvorumStoreFilling
        exp_alerts: []
      - eval_time: 2m
        alertname: KvorumStoreFilling
        exp_alerts:
          - exp_labels: {severity: warning, namespace: db, job: bad, pod: k-0}
            exp_annotations:
              summary: the store of a kvorum node fills up, and caches will soon give way
              description: "The store of k-0 in db/bad is 41% full; from 50% on, caches shrink."
              runbook_url: docs/operations/runbooks.md#kvorumstorefilling
          - exp_labels: {severity: warning, namespace: db, job: small, pod: k-0}
            exp_annotations:
              summary: the store of a kvorum node fills up, and caches will soon give way
              description: "The store of k-0 in db/small is 45% full; from 50% on, caches shrink."
              runbook_url: docs/operations/runbooks.md#kvorumstorefilling

  # KvorumReserveLow: More than a quarter is used; exactly a quarter.
  - interval: 1m
    input_series:
      - {series: 'kvorum_backend_reserve_bytes{namespace="db", job="bad", pod="k-0"}', values: 100x60}
      - {series: 'kvorum_backend_reserve_left_bytes{namespace="db", job="bad", pod="k-0"}', values: 74x60}
      - {series: 'kvorum_backend_reserve_bytes{namespace="db", job="good", pod="k-0"}', values: 100x60}
      - {series: 'kvorum_backend_reserve_left_bytes{namespace="db", job="good", pod="k-0"}', values: 75x60}
    alert_rule_test:
      - eval_time: 30s
        alertname: KvorumReserveLow
        exp_alerts: []
      - eval_time: 2m
        alertname: KvorumReserveLow
        exp_alerts:
          - exp_labels: {severity: critical, namespace: db, job: bad, pod: k-0}
            exp_annotations:
              summary: a full store of kvorum is using up its reserve
              description: "k-0 in db/bad has 74% of its reserve left; at 50% workers may wait, and at 0% logins fail."
              runbook_url: docs/operations/runbooks.md#kvorumreservelow

  # KvorumQuotaLow: More than 80 % of the quota; exactly 80 %; a large store without a quota.
  - interval: 1m
    input_series:
      - {series: 'kvorum_backend_size_bytes{namespace="db", job="bad", pod="k-0"}', values: 81x60}
      - {series: 'kvorum_backend_quota_bytes{namespace="db", job="bad", pod="k-0"}', values: 100x60}
      - {series: 'kvorum_backend_size_bytes{namespace="db", job="good", pod="k-0"}', values: 80x60}
      - {series: 'kvorum_backend_quota_bytes{namespace="db", job="good", pod="k-0"}', values: 100x60}
      - {series: 'kvorum_backend_size_bytes{namespace="db", job="free", pod="k-0"}', values: 999x60}
      - {series: 'kvorum_backend_quota_bytes{namespace="db", job="free", pod="k-0"}', values: 0x60}
    alert_rule_test:
      - eval_time: 4m
        alertname: KvorumQuotaLow
        exp_alerts: []
      - eval_time: 6m
        alertname: KvorumQuotaLow
        exp_alerts:
          - exp_labels: {severity: warning, namespace: db, job: bad, pod: k-0}
            exp_annotations:
              summary: the store of a kvorum node has nearly reached its quota
              description: "The store of k-0 in db/bad uses 81% of its quota; at 100% most writes are refused."
              runbook_url: docs/operations/runbooks.md#kvorumquotalow

  # KvorumCertificateExpires: In two weeks without an hour; in two weeks and an hour.
  - interval: 1m
    input_series:
      - {series: 'kvorum_tls_certificate_expiry_timestamp_seconds{namespace="db", job="bad", pod="k-0", file="certificate"}', values: 1206000x60}
      - {series: 'kvorum_tls_certificate_expiry_timestamp_seconds{namespace="db", job="good", pod="k-0", file="authority"}', values: 1213200x60}
    alert_rule_test:
      - eval_time: 1m
        alertname: KvorumCertificateExpires
        exp_alerts: []
      - eval_time: 10m
        alertname: KvorumCertificateExpires
        exp_alerts:
          - exp_labels: {severity: warning, namespace: db, job: bad, pod: k-0, file: certificate}
            exp_annotations:
              summary: a certificate of kvorum expires soon
              description: "The certificate of k-0 in db/bad expires in 13d 22h 50m 0s; then nobody can connect to it."
              runbook_url: docs/operations/runbooks.md#kvorumcertificateexpires

  # KvorumCertificateUnusable: A bad renewal; a key that comes a moment before its certificate.
  - interval: 1m
    input_series:
      - {series: 'kvorum_tls_certificate_unusable{namespace="db", job="bad", pod="k-0"}', values: 1x60}
      - {series: 'kvorum_tls_certificate_unusable{namespace="db", job="good", pod="k-0"}', values: 0 0 0 1 0x60}
    alert_rule_test:
      - eval_time: 1m
        alertname: KvorumCertificateUnusable
        exp_alerts: []
      - eval_time: 3m
        alertname: KvorumCertificateUnusable
        exp_alerts:
          - exp_labels: {severity: warning, namespace: db, job: bad, pod: k-0}
            exp_annotations:
              summary: the certificate files of kvorum are unusable
              description: "k-0 in db/bad has unusable certificate files; restart no node until they are replaced."
              runbook_url: docs/operations/runbooks.md#kvorumcertificateunusable

  # KvorumLimitNear: More than 80 % of the leases, on all nodes; exactly 80 %; many for a moment.
  - interval: 1m
    input_series:
      - {series: 'kvorum_limit_used_ratio{namespace="db", job="bad", pod="k-0", limit="leases"}', values: 0.81x60}
      - {series: 'kvorum_limit_used_ratio{namespace="db", job="bad", pod="k-1", limit="leases"}', values: 0.81x60}
      - {series: 'kvorum_limit_used_ratio{namespace="db", job="bad", pod="k-0", limit="clears"}', values: 0.8x60}
      - {series: 'kvorum_limit_used_ratio{namespace="db", job="good", pod="k-0", limit="clears"}', values: 0 0.9 0x60}
    alert_rule_test:
      - eval_time: 1m
        alertname: KvorumLimitNear
        exp_alerts: []
      - eval_time: 3m
        alertname: KvorumLimitNear
        exp_alerts:
          - exp_labels: {severity: warning, namespace: db, job: bad, limit: leases}
            exp_annotations:
              summary: clients of kvorum have nearly used up a limit that they share
              description: "db/bad uses 81% of its leases; at 100% it refuses more of them from every client."
              runbook_url: docs/operations/runbooks.md#kvorumlimitnear

  # KvorumOverloaded: One cluster sheds writes for ten minutes, another for one.
  - interval: 1m
    input_series:
      - {series: 'kvorum_admission_shed_total{namespace="db", job="bad", pod="k-0"}', values: 0+600x10 6000x20}
      - {series: 'kvorum_admission_client_share{namespace="db", job="bad", pod="k-0", address="10.0.0.7"}', values: 0.8x10}
      - {series: 'kvorum_admission_client_share{namespace="db", job="bad", pod="k-0", address="10.0.0.8"}', values: 0.2x10}
      - {series: 'kvorum_admission_shed_total{namespace="db", job="good", pod="k-0"}', values: 0 600x30}
    alert_rule_test:
      - eval_time: 8m
        alertname: KvorumOverloaded
        exp_alerts:
          - exp_labels: {severity: warning, namespace: db, job: bad}
            exp_annotations:
              summary: kvorum gets more writes than it can take
              description: db/bad refuses 10 writes per second. The heaviest client is 10.0.0.7, with 80% of the waiting work.
              runbook_url: docs/operations/runbooks.md#kvorumoverloaded
      - eval_time: 14m
        alertname: KvorumOverloaded
        exp_alerts: []

  # KvorumNodeSick: One node stays sick for a while, another flaps; one was sick for two minutes.
  - interval: 1m
    input_series:
      - {series: 'kvorum_node_sick{namespace="db", job="bad", pod="k-0", reason="disk"}', values: 0x4 1x10 0x30}
      - {series: 'kvorum_node_sick{namespace="db", job="bad", pod="k-0", reason="cpu"}', values: 0x45}
      - {series: 'kvorum_node_sick{namespace="db", job="bad", pod="k-1", reason="network"}', values: 0x4 1 0 1 0 1 0 1 0 1 0 1 0 0x30}
      - {series: 'kvorum_node_sick{namespace="db", job="good", pod="k-0", reason="disk"}', values: 0x4 1 1 0x40}
    alert_rule_test:
      - eval_time: 9m
        alertname: KvorumNodeSick
        exp_alerts: []
      - eval_time: 10m
        alertname: KvorumNodeSick
        exp_alerts:
          - exp_labels: {severity: warning, namespace: db, job: bad, pod: k-0, reason: disk}
            exp_annotations:
              summary: a kvorum node is sick
              description: Node k-0 of db/bad is sick (disk), and cannot keep up with its peers.
              runbook_url: docs/operations/runbooks.md#kvorumnodesick
          - exp_labels: {severity: warning, namespace: db, job: bad, pod: k-1, reason: network}
            exp_annotations:
              summary: a kvorum node is sick
              description: Node k-1 of db/bad is sick (network), and cannot keep up with its peers.
              runbook_url: docs/operations/runbooks.md#kvorumnodesick
      - eval_time: 19m
        alertname: KvorumNodeSick
        exp_alerts: []

  # KvorumNodeDamaged: A node finds damage, and later gets a new volume.
  - interval: 1m
    input_series:
      - {series: 'kvorum_node_damaged{namespace="db", job="bad", pod="k-0"}', values: 0x4 1x10 0x10}
      - {series: 'kvorum_node_damaged{namespace="db", job="bad", pod="k-1"}', values: 0x25}
    alert_rule_test:
      - eval_time: 6m
        alertname: KvorumNodeDamaged
        exp_alerts:
          - exp_labels: {severity: warning, namespace: db, job: bad, pod: k-0}
            exp_annotations:
              summary: a kvorum node has damaged data
              description: Node k-0 of db/bad has found damage in its files, cannot read one of them, or differs from the majority.
              runbook_url: docs/operations/runbooks.md#kvorumnodedamaged
      - eval_time: 17m
        alertname: KvorumNodeDamaged
        exp_alerts: []

  # KvorumNodeRebuilt: A node is rebuilt in minute 10, and is down in minute 20. Its peer was never rebuilt.
  - interval: 5m
    input_series:
      - {series: 'kvorum_node_last_rebuild_timestamp_seconds{namespace="db", job="bad", pod="k-0"}', values: 0 0 600 600 stale 600x5}
      - {series: 'kvorum_node_last_rebuild_timestamp_seconds{namespace="db", job="bad", pod="k-1"}', values: 0x10}
    alert_rule_test:
      - eval_time: 9m
        alertname: KvorumNodeRebuilt
        exp_alerts: []
      - eval_time: 22m
        alertname: KvorumNodeRebuilt
        exp_alerts:
          - exp_labels: {severity: warning, namespace: db, job: bad, pod: k-0}
            exp_annotations:
              summary: a kvorum node has rebuilt its store
              description: Node k-0 of db/bad has rebuilt its store within the last day. Its disk may be failing.
              runbook_url: docs/operations/runbooks.md#kvorumnoderebuilt

  # KvorumNodeRebuilt: The alert ends after a day. The test's clock begins at 0, so the rebuild has a negative time.
  - interval: 5m
    input_series:
      - {series: 'kvorum_node_last_rebuild_timestamp_seconds{namespace="db", job="good", pod="k-0"}', values: -86100x3}
    alert_rule_test:
      - eval_time: 6m
        alertname: KvorumNodeRebuilt
        exp_alerts: []

  # KvorumReplicasDiffer: A scan finds a difference, and a volume is replaced.
  - interval: 1m
    input_series:
      - {series: 'kvorum_scan_replicas_differ{namespace="db", job="bad", pod="k-0"}', values: 0x4 1x60 0x10}
      - {series: 'kvorum_scan_replicas_differ{namespace="db", job="good", pod="k-0"}', values: 0x75}
    alert_rule_test:
      - eval_time: 50m
        alertname: KvorumReplicasDiffer
        exp_alerts:
          - exp_labels: {severity: critical, namespace: db, job: bad}
            exp_annotations:
              summary: the replicas of a kvorum cluster differ
              description: A scan has found members of db/bad with different data.
              runbook_url: docs/operations/runbooks.md#kvorumreplicasdiffer
      - eval_time: 70m
        alertname: KvorumReplicasDiffer
        exp_alerts: []

  # KvorumScanIncomplete: One cluster keeps missing its scans; another misses one.
  - interval: 1m
    input_series:
      - {series: 'kvorum_scan_incomplete{namespace="db", job="bad", pod="k-0"}', values: 3x4 4x60 0x10}
      - {series: 'kvorum_scan_incomplete{namespace="db", job="good", pod="k-0"}', values: 1x30 2x30 0x15}
    alert_rule_test:
      - eval_time: 50m
        alertname: KvorumScanIncomplete
        exp_alerts:
          - exp_labels: {severity: warning, namespace: db, job: bad}
            exp_annotations:
              summary: a kvorum cluster does not finish its scans
              description: No scan of db/bad was complete for three intervals, so damage may go unnoticed.
              runbook_url: docs/operations/runbooks.md#kvorumscanincomplete
      - eval_time: 70m
        alertname: KvorumScanIncomplete
        exp_alerts: []

  # KvorumAlarm: A disk is full, another hangs; one hung for a moment.
  - interval: 1m
    input_series:
      - {series: 'kvorum_alarm_active{namespace="db", job="bad", pod="k-0", type="nospace"}', values: 0x60}
      - {series: 'kvorum_alarm_active{namespace="db", job="bad", pod="k-1", type="nospace"}', values: 0x4 1x60}
      - {series: 'kvorum_alarm_active{namespace="db", job="bad", pod="k-2", type="nospace"}', values: 0x60}
      - {series: 'kvorum_alarm_active{namespace="db", job="bad", pod="k-0", type="log_hangs"}', values: 0x60}
      - {series: 'kvorum_alarm_active{namespace="db", job="bad", pod="k-1", type="log_hangs"}', values: 0x9 1x60}
      - {series: 'kvorum_alarm_active{namespace="db", job="bad", pod="k-2", type="log_hangs"}', values: 0x60}
      - {series: 'kvorum_alarm_active{namespace="db", job="good", pod="k-0", type="log_hangs"}', values: 0x60}
      - {series: 'kvorum_alarm_active{namespace="db", job="good", pod="k-1", type="log_hangs"}', values: 0x4 1 0x60}
      - {series: 'kvorum_alarm_active{namespace="db", job="good", pod="k-2", type="log_hangs"}', values: 0x60}
    alert_rule_test:
      - eval_time: 5m
        alertname: KvorumAlarm
        exp_alerts: []
      - eval_time: 7m
        alertname: KvorumAlarm
        exp_alerts:
          - exp_labels: {severity: critical, namespace: db, job: bad, pod: k-1, type: nospace}
            exp_annotations:
              summary: a kvorum node has stopped serving because of its disk
              description: Node k-1 of db/bad neither votes nor takes writes (nospace).
              runbook_url: docs/operations/runbooks.md#kvorumalarm
      - eval_time: 12m
        alertname: KvorumAlarm
        exp_alerts:
          - exp_labels: {severity: critical, namespace: db, job: bad, pod: k-1, type: nospace}
            exp_annotations:
              summary: a kvorum node has stopped serving because of its disk
              description: Node k-1 of db/bad neither votes nor takes writes (nospace).
              runbook_url: docs/operations/runbooks.md#kvorumalarm
          - exp_labels: {severity: critical, namespace: db, job: bad, pod: k-1, type: log_hangs}
            exp_annotations:
              summary: a kvorum node has stopped serving because of its disk
              description: Node k-1 of db/bad neither votes nor takes writes (log_hangs).
              runbook_url: docs/operations/runbooks.md#kvorumalarm

  # KvorumSnapshotFailing: Four failures within half an hour; two; many that succeeded.
  - interval: 1m
    input_series:
      - {series: 'kvorum_snapshots_total{namespace="db", job="bad", pod="k-0", action="failed"}', values: 0x60}
      - {series: 'kvorum_snapshots_total{namespace="db", job="bad", pod="k-1", action="failed"}', values: 0x10 1 2 3 4x60}
      - {series: 'kvorum_snapshots_total{namespace="db", job="bad", pod="k-2", action="failed"}', values: 0x60}
      - {series: 'kvorum_snapshots_total{namespace="db", job="good", pod="k-0", action="failed"}', values: 0x60}
      - {series: 'kvorum_snapshots_total{namespace="db", job="good", pod="k-1", action="failed"}', values: 0x10 1 2x60}
      - {series: 'kvorum_snapshots_total{namespace="db", job="good", pod="k-2", action="failed"}', values: 0x60}
      - {series: 'kvorum_snapshots_total{namespace="db", job="good", pod="k-0", action="installed"}', values: 0x60}
      - {series: 'kvorum_snapshots_total{namespace="db", job="good", pod="k-1", action="installed"}', values: 0x10 9x60}
      - {series: 'kvorum_snapshots_total{namespace="db", job="good", pod="k-2", action="installed"}', values: 0x60}
    alert_rule_test:
      - eval_time: 11m
        alertname: KvorumSnapshotFailing
        exp_alerts: []
      - eval_time: 20m
        alertname: KvorumSnapshotFailing
        exp_alerts:
          - exp_labels: {severity: warning, namespace: db, job: bad, pod: k-1}
            exp_annotations:
              summary: a kvorum node cannot install a snapshot
              description: Node k-1 of db/bad failed 4 times in 30 minutes to install a snapshot.
              runbook_url: docs/operations/runbooks.md#kvorumsnapshotfailing
      - eval_time: 50m
        alertname: KvorumSnapshotFailing
        exp_alerts: []

  # KvorumEventLoopStalled: One tick in ten comes up to 0.5 s late; one in a thousand.
  - interval: 1m
    input_series:
      - {series: 'kvorum_event_loop_lag_seconds_bucket{namespace="db", job="bad", pod="k-0", le="0.064"}', values: 0+900x60}
      - {series: 'kvorum_event_loop_lag_seconds_bucket{namespace="db", job="bad", pod="k-0", le="0.256"}', values: 0+1000x60}
      - {series: 'kvorum_event_loop_lag_seconds_bucket{namespace="db", job="bad", pod="k-0", le="+Inf"}', values: 0+1000x60}
      - {series: 'kvorum_event_loop_lag_seconds_bucket{namespace="db", job="good", pod="k-0", le="0.064"}', values: 0+999x60}
      - {series: 'kvorum_event_loop_lag_seconds_bucket{namespace="db", job="good", pod="k-0", le="0.256"}', values: 0+1000x60}
      - {series: 'kvorum_event_loop_lag_seconds_bucket{namespace="db", job="good", pod="k-0", le="+Inf"}', values: 0+1000x60}
    alert_rule_test:
      - eval_time: 4m
        alertname: KvorumEventLoopStalled
        exp_alerts: []
      - eval_time: 8m
        alertname: KvorumEventLoopStalled
        exp_alerts:
          - exp_labels: {severity: warning, namespace: db, job: bad, pod: k-0}
            exp_annotations:
              summary: the event loop of a kvorum node stalls
              description: One in a hundred timers of k-0 in db/bad is 236.8ms late or more.
              runbook_url: docs/operations/runbooks.md#kvorumeventloopstalled

  # KvorumBackupTooOld: With a limit of 30 minutes: one backup and no more; always one, which a node has not heard of; no limit.
  - interval: 1m
    input_series:
      - {series: 'kvorum:backup_max_age:seconds{namespace="db", job="bad", pod="k-0"}', values: 1800x60}
      - {series: 'kvorum_last_backup_timestamp_seconds{namespace="db", job="bad", pod="k-0"}', values: 0 60x60}
      - {series: 'kvorum:backup_max_age:seconds{namespace="db", job="good", pod="k-0"}', values: 1800x60}
      - {series: 'kvorum_last_backup_timestamp_seconds{namespace="db", job="good", pod="k-0"}', values: 0+60x60}
      - {series: 'kvorum_last_backup_timestamp_seconds{namespace="db", job="good", pod="k-1"}', values: 0x60}
      - {series: 'kvorum_last_backup_timestamp_seconds{namespace="db", job="free", pod="k-0"}', values: 0 60x60}
    alert_rule_test:
      - eval_time: 35m
        alertname: KvorumBackupTooOld
        exp_alerts: []
      - eval_time: 40m
        alertname: KvorumBackupTooOld
        exp_alerts:
          - exp_labels: {severity: warning, namespace: db, job: bad}
            exp_annotations:
              summary: kvorum has no recent backup
              description: db/bad has had no good backup for at least 39m 0s.
              runbook_url: docs/operations/runbooks.md#kvorumbackuptooold

  # KvorumBackupTooOld: Never a backup, with and without the gauge; a cluster that is newer than its limit; no limit.
  - interval: 1m
    input_series:
      - {series: 'kvorum:backup_max_age:seconds{namespace="db", job="bad", pod="k-0"}', values: 1800x100}
      - {series: 'kvorum_last_backup_timestamp_seconds{namespace="db", job="bad", pod="k-0"}', values: 0x100}
      - {series: 'kvorum:backup_max_age:seconds{namespace="db", job="silent", pod="k-0"}', values: 1800x100}
      - {series: 'kvorum:backup_max_age:seconds{namespace="db", job="good", pod="k-0"}', values: _x50 1800x50}
      - {series: 'kvorum_last_backup_timestamp_seconds{namespace="db", job="good", pod="k-0"}', values: 0x100}
      - {series: 'kvorum_last_backup_timestamp_seconds{namespace="db", job="free", pod="k-0"}', values: 0x100}
    alert_rule_test:
      - eval_time: 35m
        alertname: KvorumBackupTooOld
        exp_alerts: []
      - eval_time: 90m
        alertname: KvorumBackupTooOld
        exp_alerts:
          - exp_labels: {severity: warning, namespace: db, job: bad}
            exp_annotations:
              summary: kvorum has no recent backup
              description: db/bad has had no good backup for at least 1h 30m 0s.
              runbook_url: docs/operations/runbooks.md#kvorumbackuptooold
          - exp_labels: {severity: warning, namespace: db, job: silent}
            exp_annotations:
              summary: kvorum has no recent backup
              description: db/silent has had no good backup for at least 1h 30m 0s.
              runbook_url: docs/operations/runbooks.md#kvorumbackuptooold

  # KvorumBackupFailed: No good one follows. Not: one does, although a follower has not heard of it.
  - interval: 1m
    input_series:
      - {series: 'kvorum_raft_is_leader{namespace="db", job="bad", pod="k-0"}', values: 1x40}
      - {series: 'kvorum_backup_failure_timestamp_seconds{namespace="db", job="bad", pod="k-0"}', values: 5x40}
      - {series: 'kvorum_raft_is_leader{namespace="db", job="good", pod="k-0"}', values: 1x40}
      - {series: 'kvorum_backup_failure_timestamp_seconds{namespace="db", job="good", pod="k-0"}', values: 5x10 0x30}
      - {series: 'kvorum_raft_is_leader{namespace="db", job="good", pod="k-1"}', values: 0x40}
      - {series: 'kvorum_backup_failure_timestamp_seconds{namespace="db", job="good", pod="k-1"}', values: 5x40}
    alert_rule_test:
      - eval_time: 25m
        alertname: KvorumBackupFailed
        exp_alerts: []
      - eval_time: 35m
        alertname: KvorumBackupFailed
        exp_alerts:
          - exp_labels: {severity: warning, namespace: db, job: bad}
            exp_annotations:
              summary: a backup of kvorum has failed
              description: A backup of db/bad has failed, and no good one has followed.
              runbook_url: docs/operations/runbooks.md#kvorumbackupfailed

  # KvorumArchiveBehind: Writes wait; it fails; it is silent. Not: a follower that is cut off; an archive that was switched off.
  - interval: 1m
    input_series:
      - {series: 'kvorum_raft_is_leader{namespace="db", job="late", pod="k-0"}', values: 1x40}
      - {series: 'kvorum:archive_wanted{namespace="db", job="late", pod="k-0"}', values: 1x40}
      - {series: 'kvorum_raft_is_leader{namespace="db", job="failing", pod="k-0"}', values: 1x40}
      - {series: 'kvorum:archive_wanted{namespace="db", job="failing", pod="k-0"}', values: 1x40}
      - {series: 'kvorum_raft_is_leader{namespace="db", job="silent", pod="k-0"}', values: 1x40}
      - {series: 'kvorum:archive_wanted{namespace="db", job="silent", pod="k-0"}', values: 1x40}
      - {series: 'kvorum_raft_is_leader{namespace="db", job="good", pod="k-0"}', values: 1x40}
      - {series: 'kvorum:archive_wanted{namespace="db", job="good", pod="k-0"}', values: 1x40}
      - {series: 'kvorum_archive_behind_seconds{namespace="db", job="late", pod="k-0"}', values: 0x30 90x10}
      - {series: 'kvorum_archive_failing{namespace="db", job="failing", pod="k-0"}', values: 0x30 1x10}
      - {series: 'kvorum_archive_report_timestamp_seconds{namespace="db", job="silent", pod="k-0"}', values: 0x40}
      - {series: 'kvorum_archive_report_timestamp_seconds{namespace="db", job="good", pod="k-0"}', values: 0+60x40}
      - {series: 'kvorum_archive_behind_seconds{namespace="db", job="good", pod="k-0"}', values: 5x40}
      - {series: 'kvorum_archive_behind_seconds{namespace="db", job="good", pod="k-1"}', values: 900x40}
      - {series: 'kvorum_raft_is_leader{namespace="db", job="unwanted", pod="k-0"}', values: 1x40}
      - {series: 'kvorum_archive_behind_seconds{namespace="db", job="unwanted", pod="k-0"}', values: 900x40}
    alert_rule_test:
      - eval_time: 32m
        alertname: KvorumArchiveBehind
        exp_alerts: []
      - eval_time: 36m
        alertname: KvorumArchiveBehind
        exp_alerts:
          - exp_labels: {severity: warning, namespace: db, job: late}
            exp_annotations:
              summary: kvorum's log is not being archived
              description: A restore of db/late would lose recent writes, or its archiver does not work.
              runbook_url: docs/operations/runbooks.md#kvorumarchivebehind
          - exp_labels: {severity: warning, namespace: db, job: failing}
            exp_annotations:
              summary: kvorum's log is not being archived
              description: A restore of db/failing would lose recent writes, or its archiver does not work.
              runbook_url: docs/operations/runbooks.md#kvorumarchivebehind
          - exp_labels: {severity: warning, namespace: db, job: silent}
            exp_annotations:
              summary: kvorum's log is not being archived
              description: A restore of db/silent would lose recent writes, or its archiver does not work.
              runbook_url: docs/operations/runbooks.md#kvorumarchivebehind

  # KvorumArchiveGap: For an hour after it.
  - interval: 1m
    input_series:
      - {series: 'kvorum_archive_gap_timestamp_seconds{namespace="db", job="bad", pod="k-0"}', values: 0x9 600x70}
      - {series: 'kvorum_archive_gap_timestamp_seconds{namespace="db", job="good", pod="k-0"}', values: 0x80}
    alert_rule_test:
      - eval_time: 5m
        alertname: KvorumArchiveGap
        exp_alerts: []
      - eval_time: 15m
        alertname: KvorumArchiveGap
        exp_alerts:
          - exp_labels: {severity: warning, namespace: db, job: bad}
            exp_annotations:
              summary: kvorum's archive has a gap
              description: Some recent moments of db/bad cannot be restored.
              runbook_url: docs/operations/runbooks.md#kvorumarchivegap
      - eval_time: 75m
        alertname: KvorumArchiveGap
        exp_alerts: []

  # KvorumProofFailed: The first run failed, or a later one, until a good one follows. Not: good, running, never due, another's CronJob.
  - interval: 1m
    input_series:
      - {series: 'kvorum:proof_delay_max:seconds{namespace="db", job="first", cronjob="first-prove"}', values: 600x90}
      - {series: 'kube_cronjob_status_active{namespace="db", job="kube-state-metrics", cronjob="first-prove"}', values: 0x90}
      - {series: 'kube_cronjob_status_last_schedule_time{namespace="db", job="kube-state-metrics", cronjob="first-prove"}', values: 60x90}
      - {series: 'kvorum:proof_delay_max:seconds{namespace="db", job="later", cronjob="later-prove"}', values: 600x90}
      - {series: 'kube_cronjob_status_active{namespace="db", job="kube-state-metrics", cronjob="later-prove"}', values: 0x90}
      - {series: 'kube_cronjob_status_last_schedule_time{namespace="db", job="kube-state-metrics", cronjob="later-prove"}', values: 60x90}
      - {series: 'kube_cronjob_status_last_successful_time{namespace="db", job="kube-state-metrics", cronjob="later-prove"}', values: 30x14 900x75}
      - {series: 'kvorum:proof_delay_max:seconds{namespace="db", job="good", cronjob="good-prove"}', values: 600x90}
      - {series: 'kube_cronjob_status_active{namespace="db", job="kube-state-metrics", cronjob="good-prove"}', values: 0x90}
      - {series: 'kube_cronjob_status_last_schedule_time{namespace="db", job="kube-state-metrics", cronjob="good-prove"}', values: 60x90}
      - {series: 'kube_cronjob_status_last_successful_time{namespace="db", job="kube-state-metrics", cronjob="good-prove"}', values: 90x90}
      - {series: 'kvorum:proof_delay_max:seconds{namespace="db", job="running", cronjob="running-prove"}', values: 600x90}
      - {series: 'kube_cronjob_status_active{namespace="db", job="kube-state-metrics", cronjob="running-prove"}', values: 1x90}
      - {series: 'kube_cronjob_status_last_schedule_time{namespace="db", job="kube-state-metrics", cronjob="running-prove"}', values: 60x90}
      - {series: 'kube_cronjob_status_last_successful_time{namespace="db", job="kube-state-metrics", cronjob="running-prove"}', values: 30x90}
      - {series: 'kvorum:proof_delay_max:seconds{namespace="db", job="new", cronjob="new-prove"}', values: 600x90}
      - {series: 'kube_cronjob_status_active{namespace="db", job="kube-state-metrics", cronjob="new-prove"}', values: 0x90}
      - {series: 'kube_cronjob_status_active{namespace="db", job="kube-state-metrics", cronjob="foreign-prove"}', values: 0x90}
      - {series: 'kube_cronjob_status_last_schedule_time{namespace="db", job="kube-state-metrics", cronjob="foreign-prove"}', values: 60x90}
    alert_rule_test:
      - eval_time: 4m
        alertname: KvorumProofFailed
        exp_alerts: []
      - eval_time: 10m
        alertname: KvorumProofFailed
        exp_alerts:
          - exp_labels: {severity: warning, namespace: db, job: first, cronjob: first-prove}
            exp_annotations:
              summary: a test restore of kvorum has failed
              description: The last run of db/first-prove failed, so the backups may not be restorable.
              runbook_url: docs/operations/runbooks.md#kvorumprooffailed
          - exp_labels: {severity: warning, namespace: db, job: later, cronjob: later-prove}
            exp_annotations:
              summary: a test restore of kvorum has failed
              description: The last run of db/later-prove failed, so the backups may not be restorable.
              runbook_url: docs/operations/runbooks.md#kvorumprooffailed
      - eval_time: 20m
        alertname: KvorumProofFailed
        exp_alerts:
          - exp_labels: {severity: warning, namespace: db, job: first, cronjob: first-prove}
            exp_annotations:
              summary: a test restore of kvorum has failed
              description: The last run of db/first-prove failed, so the backups may not be restorable.
              runbook_url: docs/operations/runbooks.md#kvorumprooffailed

  # KvorumProofOverdue: Its time has long passed, or it has none. Not: a time that is ahead, or moves on.
  - interval: 1m
    input_series:
      - {series: 'kvorum:proof_delay_max:seconds{namespace="db", job="stuck", cronjob="stuck-prove"}', values: 600x90}
      - {series: 'kube_cronjob_next_schedule_time{namespace="db", job="kube-state-metrics", cronjob="stuck-prove"}', values: 0x90}
      - {series: 'kvorum:proof_delay_max:seconds{namespace="db", job="suspended", cronjob="suspended-prove"}', values: 600x90}
      - {series: 'kvorum:proof_delay_max:seconds{namespace="db", job="monthly", cronjob="monthly-prove"}', values: 600x90}
      - {series: 'kube_cronjob_next_schedule_time{namespace="db", job="kube-state-metrics", cronjob="monthly-prove"}', values: 2600000x90}
      - {series: 'kvorum:proof_delay_max:seconds{namespace="db", job="late", cronjob="late-prove"}', values: 600x90}
      - {series: 'kube_cronjob_next_schedule_time{namespace="db", job="kube-state-metrics", cronjob="late-prove"}', values: 0x30 90000x60}
    alert_rule_test:
      - eval_time: 55m
        alertname: KvorumProofOverdue
        exp_alerts: []
      - eval_time: 65m
        alertname: KvorumProofOverdue
        exp_alerts:
          - exp_labels: {severity: warning, namespace: db, job: suspended, cronjob: suspended-prove}
            exp_annotations:
              summary: kvorum's backups are not being proven
              description: The CronJob db/suspended-prove does not run when it is due, or Prometheus cannot see it.
              runbook_url: docs/operations/runbooks.md#kvorumproofoverdue
      - eval_time: 75m
        alertname: KvorumProofOverdue
        exp_alerts:
          - exp_labels: {severity: warning, namespace: db, job: stuck, cronjob: stuck-prove}
            exp_annotations:
              summary: kvorum's backups are not being proven
              description: The CronJob db/stuck-prove does not run when it is due, or Prometheus cannot see it.
              runbook_url: docs/operations/runbooks.md#kvorumproofoverdue
          - exp_labels: {severity: warning, namespace: db, job: suspended, cronjob: suspended-prove}
            exp_annotations:
              summary: kvorum's backups are not being proven
              description: The CronJob db/suspended-prove does not run when it is due, or Prometheus cannot see it.
              runbook_url: docs/operations/runbooks.md#kvorumproofoverdue

  # KvorumQueueWithoutWorkers: Jobs wait while the node that reports them changes; the last worker died in a job. Not: idle, paused, served.
  - interval: 1m
    input_series:
      - {series: 'kvorum_queue_oldest_job_age_seconds{namespace="db", job="kv", pod="k-0", subspace="shop", kind="tasks", queue="bad"}', values: 1 61 stale}
      - {series: 'kvorum_queue_workers{namespace="db", job="kv", pod="k-0", subspace="shop", kind="tasks", queue="bad"}', values: 0 0 stale}
      - {series: 'kvorum_queue_oldest_job_age_seconds{namespace="db", job="kv", pod="k-1", subspace="shop", kind="tasks", queue="bad"}', values: _ _ _ 181+60x5}
      - {series: 'kvorum_queue_workers{namespace="db", job="kv", pod="k-1", subspace="shop", kind="tasks", queue="bad"}', values: _ _ _ 0x5}
      - {series: 'kvorum_queue_jobs{namespace="db", job="kv", pod="k-0", subspace="shop", kind="tasks", queue="crashed", state="running"}', values: 1x8}
      - {series: 'kvorum_queue_workers{namespace="db", job="kv", pod="k-0", subspace="shop", kind="tasks", queue="crashed"}', values: 0x8}
      - {series: 'kvorum_queue_oldest_job_age_seconds{namespace="db", job="kv", pod="k-0", subspace="shop", kind="tasks", queue="idle"}', values: 0x8}
      - {series: 'kvorum_queue_workers{namespace="db", job="kv", pod="k-0", subspace="shop", kind="tasks", queue="idle"}', values: 0x8}
      - {series: 'kvorum_queue_oldest_job_age_seconds{namespace="db", job="kv", pod="k-0", subspace="shop", kind="tasks", queue="paused"}', values: 9x8}
      - {series: 'kvorum_queue_workers{namespace="db", job="kv", pod="k-0", subspace="shop", kind="tasks", queue="paused"}', values: 0x8}
      - {series: 'kvorum_queue_paused{namespace="db", job="kv", pod="k-0", subspace="shop", kind="tasks", queue="paused"}', values: 1x8}
      - {series: 'kvorum_queue_oldest_job_age_seconds{namespace="db", job="kv", pod="k-0", subspace="shop", kind="tasks", queue="served"}', values: 9x8}
      - {series: 'kvorum_queue_workers{namespace="db", job="kv", pod="k-0", subspace="shop", kind="tasks", queue="served"}', values: 1x8}
    alert_rule_test:
      - eval_time: 2m
        alertname: KvorumQueueWithoutWorkers
        exp_alerts: []
      - eval_time: 4m
        alertname: KvorumQueueWithoutWorkers
        exp_alerts:
          - exp_labels: {severity: warning, namespace: db, job: kv, subspace: shop, kind: tasks, queue: bad}
            exp_annotations:
              summary: a queue has jobs and no worker
              description: No worker takes the jobs of bad in db/kv/shop.
              runbook_url: docs/operations/runbooks.md#kvorumqueuewithoutworkers
          - exp_labels: {severity: warning, namespace: db, job: kv, subspace: shop, kind: tasks, queue: crashed}
            exp_annotations:
              summary: a queue has jobs and no worker
              description: No worker takes the jobs of crashed in db/kv/shop.
              runbook_url: docs/operations/runbooks.md#kvorumqueuewithoutworkers

  # KvorumQueueJobsOld: Old jobs beside workers. Not: younger ones, a paused queue, one without workers.
  - interval: 1m
    input_series:
      - {series: 'kvorum_queue_oldest_job_age_seconds{namespace="db", job="kv", pod="k-0", subspace="shop", kind="tasks", queue="bad"}', values: 1200x9}
      - {series: 'kvorum_queue_workers{namespace="db", job="kv", pod="k-0", subspace="shop", kind="tasks", queue="bad"}', values: 2x9}
      - {series: 'kvorum_queue_oldest_job_age_seconds{namespace="db", job="kv", pod="k-0", subspace="shop", kind="tasks", queue="young"}', values: 800x9}
      - {series: 'kvorum_queue_workers{namespace="db", job="kv", pod="k-0", subspace="shop", kind="tasks", queue="young"}', values: 2x9}
      - {series: 'kvorum_queue_oldest_job_age_seconds{namespace="db", job="kv", pod="k-0", subspace="shop", kind="tasks", queue="paused"}', values: 1200x9}
      - {series: 'kvorum_queue_workers{namespace="db", job="kv", pod="k-0", subspace="shop", kind="tasks", queue="paused"}', values: 2x9}
      - {series: 'kvorum_queue_paused{namespace="db", job="kv", pod="k-0", subspace="shop", kind="tasks", queue="paused"}', values: 1x9}
      - {series: 'kvorum_queue_oldest_job_age_seconds{namespace="db", job="kv", pod="k-0", subspace="shop", kind="tasks", queue="alone"}', values: 1200x9}
      - {series: 'kvorum_queue_workers{namespace="db", job="kv", pod="k-0", subspace="shop", kind="tasks", queue="alone"}', values: 0x9}
    alert_rule_test:
      - eval_time: 4m
        alertname: KvorumQueueJobsOld
        exp_alerts: []
      - eval_time: 6m
        alertname: KvorumQueueJobsOld
        exp_alerts:
          - exp_labels: {severity: warning, namespace: db, job: kv, subspace: shop, kind: tasks, queue: bad}
            exp_annotations:
              summary: jobs wait long although their queue has workers
              description: A job of bad in db/kv/shop has waited for 20m 0s.
              runbook_url: docs/operations/runbooks.md#kvorumqueuejobsold

  # KvorumQueueDeadLetters: Two nodes report the same three; those of another queue are retried in time.
  - interval: 1m
    input_series:
      - {series: 'kvorum_queue_jobs{namespace="db", job="kv", pod="k-0", subspace="shop", kind="tasks", queue="bad", state="dead"}', values: 3x9}
      - {series: 'kvorum_queue_jobs{namespace="db", job="kv", pod="k-1", subspace="shop", kind="tasks", queue="bad", state="dead"}', values: 3x9}
      - {series: 'kvorum_queue_jobs{namespace="db", job="kv", pod="k-0", subspace="shop", kind="tasks", queue="good", state="dead"}', values: 3x2 0x7}
    alert_rule_test:
      - eval_time: 4m
        alertname: KvorumQueueDeadLetters
        exp_alerts: []
      - eval_time: 6m
        alertname: KvorumQueueDeadLetters
        exp_alerts:
          - exp_labels: {severity: warning, namespace: db, job: kv, subspace: shop, kind: tasks, queue: bad}
            exp_annotations:
              summary: jobs have failed for good
              description: The queue bad in db/kv/shop has 3 dead letters.
              runbook_url: docs/operations/runbooks.md#kvorumqueuedeadletters

  # A queue of Celery has no series for pauses: one message is set aside, and a dead worker holds another.
  - interval: 1m
    input_series:
      - {series: 'kvorum_queue_jobs{namespace="db", job="kv", pod="k-0", subspace="shop", kind="celery", queue="mail", state="dead"}', values: 1x9}
      - {series: 'kvorum_queue_jobs{namespace="db", job="kv", pod="k-0", subspace="shop", kind="celery", queue="mail", state="running"}', values: 1x9}
      - {series: 'kvorum_queue_workers{namespace="db", job="kv", pod="k-0", subspace="shop", kind="celery", queue="mail"}', values: 0x9}
    alert_rule_test:
      - eval_time: 6m
        alertname: KvorumQueueDeadLetters
        exp_alerts:
          - exp_labels: {severity: warning, namespace: db, job: kv, subspace: shop, kind: celery, queue: mail}
            exp_annotations:
              summary: jobs have failed for good
              description: The queue mail in db/kv/shop has 1 dead letters.
              runbook_url: docs/operations/runbooks.md#kvorumqueuedeadletters
      - eval_time: 6m
        alertname: KvorumQueueWithoutWorkers
        exp_alerts:
          - exp_labels: {severity: warning, namespace: db, job: kv, subspace: shop, kind: celery, queue: mail}
            exp_annotations:
              summary: a queue has jobs and no worker
              description: No worker takes the jobs of mail in db/kv/shop.
              runbook_url: docs/operations/runbooks.md#kvorumqueuewithoutworkers

  # KvorumScheduleLate: One stands still; one goes on, although a node lags; one is not due yet.
  - interval: 1m
    input_series:
      - {series: 'kvorum_schedule_next_run_timestamp_seconds{namespace="db", job="kv", pod="k-0", subspace="shop", kind="tasks", queue="default", schedule="bad"}', values: 60x9}
      - {series: 'kvorum_schedule_next_run_timestamp_seconds{namespace="db", job="kv", pod="k-0", subspace="shop", kind="tasks", queue="default", schedule="good"}', values: 60+60x9}
      - {series: 'kvorum_schedule_next_run_timestamp_seconds{namespace="db", job="kv", pod="k-1", subspace="shop", kind="tasks", queue="default", schedule="good"}', values: 60x9}
      - {series: 'kvorum_schedule_next_run_timestamp_seconds{namespace="db", job="kv", pod="k-0", subspace="shop", kind="tasks", queue="default", schedule="daily"}', values: 86400x9}
    alert_rule_test:
      - eval_time: 6m
        alertname: KvorumScheduleLate
        exp_alerts: []
      - eval_time: 8m
        alertname: KvorumScheduleLate
        exp_alerts:
          - exp_labels: {severity: warning, namespace: db, job: kv, subspace: shop, kind: tasks, queue: default, schedule: bad}
            exp_annotations:
              summary: a schedule puts no jobs
              description: The schedule bad in db/kv/shop is 7m 0s late.
              runbook_url: docs/operations/runbooks.md#kvorumschedulelate

  # KvorumScheduleLate: At the second skip the next time falls back to the first; it goes on when the job has finished.
  - interval: 1m
    input_series:
      - {series: 'kvorum_schedule_next_run_timestamp_seconds{namespace="db", job="kv", pod="k-0", subspace="shop", kind="tasks", queue="default", schedule="stuck"}', values: 600x9 1200x9 600x9 2400x9}
    alert_rule_test:
      - eval_time: 19m
        alertname: KvorumScheduleLate
        exp_alerts: []
      - eval_time: 25m
        alertname: KvorumScheduleLate
        exp_alerts:
          - exp_labels: {severity: warning, namespace: db, job: kv, subspace: shop, kind: tasks, queue: default, schedule: stuck}
            exp_annotations:
              summary: a schedule puts no jobs
              description: The schedule stuck in db/kv/shop is 15m 0s late.
              runbook_url: docs/operations/runbooks.md#kvorumschedulelate
      - eval_time: 31m
        alertname: KvorumScheduleLate
        exp_alerts: []

  # KvorumQueueMetricsOmitted: More queues than the limit; none is unreadable.
  - interval: 1m
    input_series:
      - {series: 'kvorum_queue_metrics_omitted{namespace="db", job="kv", pod="k-0", reason="limit"}', values: 7x40}
      - {series: 'kvorum_queue_metrics_omitted{namespace="db", job="kv", pod="k-0", reason="unreadable"}', values: 0x40}
    alert_rule_test:
      - eval_time: 29m
        alertname: KvorumQueueMetricsOmitted
        exp_alerts: []
      - eval_time: 31m
        alertname: KvorumQueueMetricsOmitted
        exp_alerts:
          - exp_labels: {severity: warning, namespace: db, job: kv, reason: limit}
            exp_annotations:
              summary: some queues have no metrics
              description: No alert watches 7 queues or schedules of db/kv (limit).
              runbook_url: docs/operations/runbooks.md#kvorumqueuemetricsomitted

  # KvorumBackupPrefixDoubtful: The newest save was in doubt; it was not. Each has a node that knows only an earlier one.
  - interval: 1m
    input_series:
      - {series: 'kvorum_backup_prefix_doubtful{namespace="db", job="bad", pod="k-0"}', values: 1x10}
      - {series: 'kvorum_last_backup_timestamp_seconds{namespace="db", job="bad", pod="k-0"}', values: 60x10}
      - {series: 'kvorum_backup_prefix_doubtful{namespace="db", job="bad", pod="k-1"}', values: 0x10}
      - {series: 'kvorum_last_backup_timestamp_seconds{namespace="db", job="bad", pod="k-1"}', values: 30x10}
      - {series: 'kvorum_backup_prefix_doubtful{namespace="db", job="good", pod="k-0"}', values: 0x10}
      - {series: 'kvorum_last_backup_timestamp_seconds{namespace="db", job="good", pod="k-0"}', values: 60x10}
      - {series: 'kvorum_backup_prefix_doubtful{namespace="db", job="good", pod="k-1"}', values: 1x10}
      - {series: 'kvorum_last_backup_timestamp_seconds{namespace="db", job="good", pod="k-1"}', values: 30x10}
    alert_rule_test:
      - eval_time: 4m
        alertname: KvorumBackupPrefixDoubtful
        exp_alerts: []
      - eval_time: 6m
        alertname: KvorumBackupPrefixDoubtful
        exp_alerts:
          - exp_labels: {severity: warning, namespace: db, job: bad}
            exp_annotations:
              summary: a restore of kvorum could not choose a backup
              description: Other clusters have saved into the prefix of db/bad, so a restore from it would fail.
              runbook_url: docs/operations/runbooks.md#kvorumbackupprefixdoubtful

  # KvorumOpenToEverybody: Open against the wish; closed, with a node that joins; meant to be open; not formed yet.
  - interval: 1m
    input_series:
      - {series: 'kvorum_access_closed{namespace="db", job="bad", pod="k-0"}', values: 0x20}
      - {series: 'kvorum_access_closed_wanted{namespace="db", job="bad", pod="k-0"}', values: 1x20}
      - {series: 'kvorum_raft_applied_index{namespace="db", job="bad", pod="k-0"}', values: 9x20}
      - {series: 'kvorum_access_closed{namespace="db", job="good", pod="k-0"}', values: 1x20}
      - {series: 'kvorum_access_closed_wanted{namespace="db", job="good", pod="k-0"}', values: 1x20}
      - {series: 'kvorum_raft_applied_index{namespace="db", job="good", pod="k-0"}', values: 9x20}
      - {series: 'kvorum_access_closed{namespace="db", job="open", pod="k-0"}', values: 0x20}
      - {series: 'kvorum_access_closed_wanted{namespace="db", job="open", pod="k-0"}', values: 0x20}
      - {series: 'kvorum_raft_applied_index{namespace="db", job="open", pod="k-0"}', values: 9x20}
      - {series: 'kvorum_access_closed{namespace="db", job="new", pod="k-0"}', values: 0x20}
      - {series: 'kvorum_access_closed_wanted{namespace="db", job="new", pod="k-0"}', values: 1x20}
      - {series: 'kvorum_raft_applied_index{namespace="db", job="new", pod="k-0"}', values: 0x20}
      - {series: 'kvorum_access_closed{namespace="db", job="good", pod="k-1"}', values: 0x20}
    alert_rule_test:
      - eval_time: 9m
        alertname: KvorumOpenToEverybody
        exp_alerts: []
      - eval_time: 11m
        alertname: KvorumOpenToEverybody
        exp_alerts:
          - exp_labels: {severity: critical, namespace: db, job: bad}
            exp_annotations:
              summary: kvorum should be closed, but is open
              description: Whoever can reach db/bad may read and change all its data.
              runbook_url: docs/operations/runbooks.md#kvorumopentoeverybody

  # KvorumAccessNotApplied: A problem that stays; one that ends with a rollout.
  - interval: 1m
    input_series:
      - {series: 'kvorum_access_problems{namespace="db", job="bad", pod="k-0"}', values: 1x20}
      - {series: 'kvorum_access_problems{namespace="db", job="good", pod="k-0"}', values: 1x8 0x12}
    alert_rule_test:
      - eval_time: 9m
        alertname: KvorumAccessNotApplied
        exp_alerts: []
      - eval_time: 11m
        alertname: KvorumAccessNotApplied
        exp_alerts:
          - exp_labels: {severity: warning, namespace: db, job: bad}
            exp_annotations:
              summary: kvorum cannot apply its declared users
              description: The users of db/bad differ from those that are declared.
              runbook_url: docs/operations/runbooks.md#kvorumaccessnotapplied
