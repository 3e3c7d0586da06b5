# Alert rules for one swarmd cluster. Every manager reports the whole cluster, hence `max`.
groups:
  - name: swarmd
    rules:
      - alert: SwarmdNoLeader
        expr: >-
          absent(swarm_manager_leader == 1)
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "The cluster has no leader, so nothing can change and no task is replaced."
      - alert: SwarmdNoQuorumMargin
        expr: >-
          swarm_manager_quorum_margin == 0 and swarm_manager_voters > 2 and swarm_manager_leader == 1
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "The cluster loses its quorum if one more manager fails."
      - alert: SwarmdManagerProblem
        expr: >-
          swarm_manager_problem == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "A manager reports the problem {{ $labels.kind }}."
      - alert: SwarmdNodeDown
        expr: >-
          max by (job, object) (swarm_problem{kind="node-down"})
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Node {{ $labels.object }} is down."
      - alert: SwarmdNodeNetworkProblem
        expr: >-
          max by (job, object) (swarm_problem{kind="node-network"})
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Node {{ $labels.object }} reports a network problem."
      - alert: SwarmdNodeImpaired
        expr: >-
          max by (job, object, kind) (swarm_problem{kind=~"node-impaired|node-out-of-memory"})
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "Node {{ $labels.object }} has the problem {{ $labels.kind }}."
      - alert: SwarmdNodeDiskFull
        expr: >-
          max by (job, object) (swarm_problem{kind=~"node-disk-full|mount-full"})
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The disk of node {{ $labels.object }} is almost full."
      - alert: SwarmdServiceDown
        expr: >-
          max by (job, service) (swarm_service_tasks_desired > 0 and swarm_service_tasks_running == 0)
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "Service {{ $labels.service }} runs no task."
      - alert: SwarmdReplicasMissing
        expr: >-
          max by (job, service) (0 < swarm_service_tasks_running < swarm_service_tasks_desired)
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Service {{ $labels.service }} runs fewer tasks than it should."
      - alert: SwarmdCrashLoop
        expr: >-
          max by (job, service) (increase(swarm_service_task_failures_total[10m])) >= 5
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "Tasks of service {{ $labels.service }} keep failing."
      - alert: SwarmdUpdateStuck
        expr: >-
          max by (job, object) (swarm_problem{kind=~"update-paused|update-stuck"})
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The update of service {{ $labels.object }} is paused or does not finish."
      - alert: SwarmdVolumeProblem
        expr: >-
          max by (job, object, kind) (swarm_problem{object_kind="volume"})
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Volume {{ $labels.object }} has the problem {{ $labels.kind }}."
      - alert: SwarmdBackupProblem
        expr: >-
          max by (job, object, kind) (swarm_problem{object_kind="backup"})
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Backup {{ $labels.object }} has the problem {{ $labels.kind }}."
      - alert: SwarmdCertificateExpiresSoon
        expr: >-
          max by (job, route) (swarm_route_certificate_expiry_timestamp_seconds) - time() < 7 * 86400
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "The certificate of route {{ $labels.route }} expires within 7 days."
      - alert: SwarmdCertificateProblem
        expr: >-
          max by (job, object) (swarm_problem{kind="route-certificate"})
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Route {{ $labels.object }} cannot get or renew its certificate."
      - alert: SwarmdLoginServiceUnclear
        expr: >-
          max by (job, object) (swarm_problem{kind="route-login"})
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "It is unclear which login service route {{ $labels.object }} means."
      - alert: SwarmdAccessProblem
        expr: >-
          max by (job, object, kind) (swarm_problem{kind=~"access-.*"})
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Service or stack {{ $labels.object }} has the problem {{ $labels.kind }}."
      - alert: SwarmdJobOrDeployFailed
        expr: >-
          max by (job, object, kind) (swarm_problem{kind=~"job-.*|release-failed|update-failed"})
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "Service or stack {{ $labels.object }} has the problem {{ $labels.kind }}."
      - alert: SwarmdConfigurationProblem
        expr: >-
          max by (job, object, kind)
          (swarm_problem{kind=~"encryption-pending|node-unencrypted|secret-driver|webhook-failing|token-.*|join-token-expired|clock-jumped|clock-offset"})
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The cluster has the problem {{ $labels.kind }}."
      - alert: SwarmdRouteErrors
        expr: >-
          sum by (job, route) (rate(swarm_route_requests_total{code="5xx"}[5m])) / sum by (job, route) (rate(swarm_route_requests_total[5m])) > 0.05
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "Over 5% of the requests to route {{ $labels.route }} fail."
