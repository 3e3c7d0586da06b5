# Run with `promtool test rules alerts-test.yml`. Each problem begins after five minutes.
rule_files: [alerts.yml]
tests:
  - interval: 1m
    input_series:
      - series: 'swarm_manager_leader{job="s",instance="a"}'
        values: 1x5 0x30
    alert_rule_test:
      - {alertname: SwarmdNoLeader, eval_time: 4m, exp_alerts: []}
      - alertname: SwarmdNoLeader
        eval_time: 25m
        exp_alerts:
          - exp_labels: {"severity": "critical"}
            exp_annotations:
              summary: "The cluster has no leader, so nothing can change and no task is replaced."
  - interval: 1m
    input_series:
      - series: 'swarm_manager_leader{job="s",instance="a"}'
        values: 1x35
      - series: 'swarm_manager_voters{job="s",instance="a"}'
        values: 3x35
      - series: 'swarm_manager_quorum_margin{job="s",instance="a"}'
        values: 1x5 0x30
    alert_rule_test:
      - {alertname: SwarmdNoQuorumMargin, eval_time: 4m, exp_alerts: []}
      - alertname: SwarmdNoQuorumMargin
        eval_time: 25m
        exp_alerts:
          - exp_labels: {"job": "s", "instance": "a", "severity": "critical"}
            exp_annotations:
              summary: "The cluster loses its quorum if one more manager fails."
  - interval: 1m
    input_series:
      - series: 'swarm_manager_problem{job="s",instance="a",kind="disk-full"}'
        values: _x5 1x30
    alert_rule_test:
      - {alertname: SwarmdManagerProblem, eval_time: 4m, exp_alerts: []}
      - alertname: SwarmdManagerProblem
        eval_time: 25m
        exp_alerts:
          - exp_labels: {"job": "s", "instance": "a", "kind": "disk-full", "severity": "critical"}
            exp_annotations:
              summary: "A manager reports the problem disk-full."
  - interval: 1m
    input_series:
      - series: 'swarm_problem{job="s",instance="a",kind="node-down",object_kind="node",object="w1"}'
        values: _x5 1x30
      - series: 'swarm_problem{job="s",instance="b",kind="node-down",object_kind="node",object="w1"}'
        values: _x5 1x30
    alert_rule_test:
      - {alertname: SwarmdNodeDown, eval_time: 4m, exp_alerts: []}
      - alertname: SwarmdNodeDown
        eval_time: 25m
        exp_alerts:
          - exp_labels: {"job": "s", "object": "w1", "severity": "warning"}
            exp_annotations:
              summary: "Node w1 is down."
  - interval: 1m
    input_series:
      - series: 'swarm_problem{job="s",instance="a",kind="node-network",object_kind="node",object="w1"}'
        values: _x5 1x30
      - series: 'swarm_problem{job="s",instance="b",kind="node-network",object_kind="node",object="w1"}'
        values: _x5 1x30
    alert_rule_test:
      - {alertname: SwarmdNodeNetworkProblem, eval_time: 4m, exp_alerts: []}
      - alertname: SwarmdNodeNetworkProblem
        eval_time: 25m
        exp_alerts:
          - exp_labels: {"job": "s", "object": "w1", "severity": "warning"}
            exp_annotations:
              summary: "Node w1 reports a network problem."
  - interval: 1m
    input_series:
      - series: 'swarm_problem{job="s",instance="a",kind="node-disk-full",object_kind="node",object="w1"}'
        values: _x5 1x30
      - series: 'swarm_problem{job="s",instance="b",kind="node-disk-full",object_kind="node",object="w1"}'
        values: _x5 1x30
    alert_rule_test:
      - {alertname: SwarmdNodeDiskFull, eval_time: 4m, exp_alerts: []}
      - alertname: SwarmdNodeDiskFull
        eval_time: 25m
        exp_alerts:
          - exp_labels: {"job": "s", "object": "w1", "severity": "warning"}
            exp_annotations:
              summary: "The disk of node w1 is almost full."
  - interval: 1m
    input_series:
      - series: 'swarm_service_tasks_desired{job="s",instance="a",service="web"}'
        values: 2x35
      - series: 'swarm_service_tasks_running{job="s",instance="a",service="web"}'
        values: 2x5 0x30
      - series: 'swarm_service_tasks_desired{job="s",instance="a",service="off"}'
        values: 0x35
      - series: 'swarm_service_tasks_running{job="s",instance="a",service="off"}'
        values: 0x35
    alert_rule_test:
      - {alertname: SwarmdServiceDown, eval_time: 4m, exp_alerts: []}
      - alertname: SwarmdServiceDown
        eval_time: 25m
        exp_alerts:
          - exp_labels: {"job": "s", "service": "web", "severity": "critical"}
            exp_annotations:
              summary: "Service web runs no task."
  - interval: 1m
    input_series:
      - series: 'swarm_service_tasks_desired{job="s",instance="a",service="web"}'
        values: 2x35
      - series: 'swarm_service_tasks_running{job="s",instance="a",service="web"}'
        values: 2x5 1x30
    alert_rule_test:
      - {alertname: SwarmdReplicasMissing, eval_time: 4m, exp_alerts: []}
      - alertname: SwarmdReplicasMissing
        eval_time: 25m
        exp_alerts:
          - exp_labels: {"job": "s", "service": "web", "severity": "warning"}
            exp_annotations:
              summary: "Service web runs fewer tasks than it should."
  - interval: 1m
    input_series:
      - series: 'swarm_service_task_failures_total{job="s",instance="a",service="web"}'
        values: 0x5 0+2x30
    alert_rule_test:
      - {alertname: SwarmdCrashLoop, eval_time: 4m, exp_alerts: []}
      - alertname: SwarmdCrashLoop
        eval_time: 25m
        exp_alerts:
          - exp_labels: {"job": "s", "service": "web", "severity": "warning"}
            exp_annotations:
              summary: "Tasks of service web keep failing."
  - interval: 1m
    input_series:
      - series: 'swarm_problem{job="s",instance="a",kind="update-paused",object_kind="service",object="web"}'
        values: _x5 1x30
      - series: 'swarm_problem{job="s",instance="b",kind="update-paused",object_kind="service",object="web"}'
        values: _x5 1x30
    alert_rule_test:
      - {alertname: SwarmdUpdateStuck, eval_time: 4m, exp_alerts: []}
      - alertname: SwarmdUpdateStuck
        eval_time: 25m
        exp_alerts:
          - exp_labels: {"job": "s", "object": "web", "severity": "warning"}
            exp_annotations:
              summary: "The update of service web is paused or does not finish."
  - interval: 1m
    input_series:
      - series: 'swarm_problem{job="s",instance="a",kind="volume-missing",object_kind="volume",object="db"}'
        values: _x5 1x30
      - series: 'swarm_problem{job="s",instance="b",kind="volume-missing",object_kind="volume",object="db"}'
        values: _x5 1x30
    alert_rule_test:
      - {alertname: SwarmdVolumeProblem, eval_time: 4m, exp_alerts: []}
      - alertname: SwarmdVolumeProblem
        eval_time: 25m
        exp_alerts:
          - exp_labels: {"job": "s", "object": "db", "kind": "volume-missing", "severity": "warning"}
            exp_annotations:
              summary: "Volume db has the problem volume-missing."
  - interval: 1m
    input_series:
      - series: 'swarm_problem{job="s",instance="a",kind="backup-overdue",object_kind="backup",object="s3/db"}'
        values: _x5 1x30
      - series: 'swarm_problem{job="s",instance="b",kind="backup-overdue",object_kind="backup",object="s3/db"}'
        values: _x5 1x30
    alert_rule_test:
      - {alertname: SwarmdBackupProblem, eval_time: 4m, exp_alerts: []}
      - alertname: SwarmdBackupProblem
        eval_time: 25m
        exp_alerts:
          - exp_labels: {"job": "s", "object": "s3/db", "kind": "backup-overdue", "severity": "warning"}
            exp_annotations:
              summary: "Backup s3/db has the problem backup-overdue."
  - interval: 1m
    input_series:
      - series: 'swarm_route_certificate_expiry_timestamp_seconds{job="s",instance="a",route="a.test"}'
        values: 605100x35
    alert_rule_test:
      - {alertname: SwarmdCertificateExpiresSoon, eval_time: 4m, exp_alerts: []}
      - alertname: SwarmdCertificateExpiresSoon
        eval_time: 25m
        exp_alerts:
          - exp_labels: {"job": "s", "route": "a.test", "severity": "warning"}
            exp_annotations:
              summary: "The certificate of route a.test expires within 7 days."
  - interval: 1m
    input_series:
      - series: 'swarm_problem{job="s",instance="a",kind="route-certificate",object_kind="route",object="a.test"}'
        values: _x5 1x30
      - series: 'swarm_problem{job="s",instance="b",kind="route-certificate",object_kind="route",object="a.test"}'
        values: _x5 1x30
    alert_rule_test:
      - {alertname: SwarmdCertificateProblem, eval_time: 4m, exp_alerts: []}
      - alertname: SwarmdCertificateProblem
        eval_time: 25m
        exp_alerts:
          - exp_labels: {"job": "s", "object": "a.test", "severity": "warning"}
            exp_annotations:
              summary: "Route a.test cannot get or renew its certificate."
  - interval: 1m
    input_series:
      - series: 'swarm_problem{job="s",instance="a",kind="route-login",object_kind="route",object="a.test"}'
        values: _x5 1x30
    alert_rule_test:
      - {alertname: SwarmdLoginServiceUnclear, eval_time: 4m, exp_alerts: []}
      - alertname: SwarmdLoginServiceUnclear
        eval_time: 10m
        exp_alerts:
          - exp_labels: {"job": "s", "object": "a.test", "severity": "critical"}
            exp_annotations:
              summary: "It is unclear which login service route a.test means."
  - interval: 1m
    input_series:
      - series: 'swarm_problem{job="s",instance="a",kind="access-quota",object_kind="stack",object="shop"}'
        values: _x5 1x30
    alert_rule_test:
      - {alertname: SwarmdAccessProblem, eval_time: 4m, exp_alerts: []}
      - alertname: SwarmdAccessProblem
        eval_time: 25m
        exp_alerts:
          - exp_labels: {"job": "s", "kind": "access-quota", "object": "shop", "severity": "warning"}
            exp_annotations:
              summary: "Service or stack shop has the problem access-quota."
  - interval: 1m
    input_series:
      - series: 'swarm_route_requests_total{job="s",instance="a",route="a.test",code="2xx"}'
        values: 0+100x35
      - series: 'swarm_route_requests_total{job="s",instance="a",route="a.test",code="5xx"}'
        values: 0+1x5 5+20x30
    alert_rule_test:
      - {alertname: SwarmdRouteErrors, eval_time: 4m, exp_alerts: []}
      - alertname: SwarmdRouteErrors
        eval_time: 25m
        exp_alerts:
          - exp_labels: {"job": "s", "route": "a.test", "severity": "critical"}
            exp_annotations:
              summary: "Over 5% of the requests to route a.test fail."
  - interval: 1m
    input_series:
      - series: 'swarm_problem{job="s",instance="a",kind="webhook-failing",object_kind="webhook",object="chat"}'
        values: _x5 1x30
    alert_rule_test:
      - {alertname: SwarmdConfigurationProblem, eval_time: 4m, exp_alerts: []}
      - alertname: SwarmdConfigurationProblem
        eval_time: 25m
        exp_alerts:
          - exp_labels: {"job": "s", "object": "chat", "kind": "webhook-failing", "severity": "warning"}
            exp_annotations:
              summary: "The cluster has the problem webhook-failing."
  - interval: 1m
    input_series:
      - series: 'swarm_problem{job="s",instance="a",kind="job-failed",object_kind="service",object="dump"}'
        values: "1x5"
    alert_rule_test:
      - {eval_time: 0m, alertname: SwarmdJobOrDeployFailed, exp_alerts: []}
      - eval_time: 2m
        alertname: SwarmdJobOrDeployFailed
        exp_alerts:
          - exp_labels: {job: s, object: dump, kind: job-failed, severity: warning}
            exp_annotations: {summary: Service or stack dump has the problem job-failed.}
