# Prometheus alerting rules for Shoal. See docs/guides/monitoring.md for how to load them.
# Each cluster is a Prometheus job whose name starts with "shoal". Cluster-wide metrics are read from the leader.
groups:
  - name: shoal-cluster
    rules:
      - alert: ShoalNoLeader
        expr: count by (job) (shoal_worker_session_up) unless on (job) shoal_leader == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The cluster {{ $labels.job }} has no leader
          description: >-
            Its containers continue, but nothing can be changed and no failed task is replaced. Most managers have to run and reach one
            another: start those that are down. `shoal info` and `journalctl -u shoald` on a manager say what is missing.

      - alert: ShoalManagerUnreachable
        expr: max by (job) (shoal_managers{reachability="unreachable"} and on (job, instance) shoal_leader == 1) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Managers of the cluster {{ $labels.job }} that cannot be reached: {{ $value }}"
          description: >-
            If one more fails, the cluster may have no leader. `shoal node ls` names the unreachable ones: bring them back, or promote other
            nodes.

      - alert: ShoalNodeDown
        expr: max by (job, node) (shoal_node_down and on (job, instance) shoal_leader == 1) == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: The node {{ $labels.node }} is down
          description: >-
            Other nodes take its services' tasks. Look at the machine and at `systemctl status shoald` there. If it never comes back,
            remove it with `shoal node rm {{ $labels.node }}`.

      - alert: ShoalNotAnswering
        expr: up{job=~"shoal.*"} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: shoald at {{ $labels.instance }} does not answer Prometheus
          description: >-
            Look at `systemctl status shoald` on that node. If it runs, look at the error that Prometheus shows for this target: the address,
            a firewall or a certificate is wrong.

      - alert: ShoalCommitsSlow
        expr: histogram_quantile(0.9, sum by (job, instance, le) (rate(shoal_commit_seconds_bucket[5m]))) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Changes by the manager at {{ $labels.instance }} take {{ $value | humanizeDuration }}
          description: >-
            One of ten takes this long or longer. Most often a manager's disk is slow to write, or the network between managers is: look at
            the load of the managers' disks (`iostat -x 1`) and at `ping` between them.

      - alert: ShoalLeaderBehind
        expr: min_over_time(shoal_loop_backlog[10m]) > 100
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The leader at {{ $labels.instance }} falls behind with its work ({{ $labels.loop }})
          description: >-
            {{ $value }} objects or more have waited for 10 minutes. Look at the processor's load on that node, and in its log for errors that
            come again and again.

  - name: shoal-services
    rules:
      - alert: ShoalServiceLacksTasks
        expr: >-
          max by (job, service) (
            (shoal_service_tasks_wanted - shoal_service_tasks_running) and on (job, instance) shoal_leader == 1
          ) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "The service {{ $labels.service }} lacks tasks: {{ $value }}"
          description: >-
            `shoal service ps --no-trunc {{ $labels.service }}` says of each task why it does not run.

      - alert: ShoalTasksFailing
        expr: sum by (job, service) (increase(shoal_service_tasks_failed_total[15m])) > 4
        labels: {severity: warning}
        annotations:
          summary: Tasks of the service {{ $labels.service }} fail again and again
          description: >-
            About {{ $value | printf "%.0f" }} failed in 15 minutes. `shoal service ps --no-trunc {{ $labels.service }}` shows their errors,
            `shoal service logs {{ $labels.service }}` their last words. After a bad update: `shoal service rollback {{ $labels.service }}`.

      - alert: ShoalJobFailed
        expr: max by (job, service) (shoal_job_failed and on (job, instance) shoal_leader == 1) == 1
        labels: {severity: warning}
        annotations:
          summary: The last run of the job {{ $labels.service }} failed
          description: >-
            `shoal service history {{ $labels.service }}` shows its exit code and error, `shoal service logs {{ $labels.service }}` its
            output. `shoal service run {{ $labels.service }}` tries it now.

      - alert: ShoalLoadUnknown
        expr: max by (job, service) (shoal_service_load_unknown and on (job, instance) shoal_leader == 1) == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The number of tasks of the service {{ $labels.service }} cannot follow its load
          description: >-
            The load cannot be measured, so the service may have too few tasks. `shoal service ps {{ $labels.service }}` says why.

  - name: shoal-nodes
    rules:
      - alert: ShoalWorkerWithoutSession
        expr: shoal_worker_session_up == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The node at {{ $labels.instance }} has no connection to a manager
          description: >-
            Its containers continue, but it gets no new tasks, and others may run in their place elsewhere. `shoal info` on that node says
            what is wrong under Swarm.

      - alert: ShoalDiskNearlyFull
        expr: shoal_worker_disk_free_bytes / shoal_worker_disk_bytes < 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Only {{ $value | humanizePercentage }} of Shoal's disk is free at {{ $labels.instance }}
          description: >-
            Pulls, containers' writes and a manager's commits will fail. `shoal system df` shows what takes the space, `shoal system prune`
            removes what nothing uses.

      - alert: ShoalCertificateEnds
        expr: >-
          (shoal_worker_certificate_not_after_seconds - time() < 30 * 86400)
          and
          (shoal_worker_certificate_not_after_seconds - time()
            < 0.25 * (shoal_worker_certificate_not_after_seconds - shoal_worker_certificate_not_before_seconds))
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The certificate "{{ $labels.certificate }}" at {{ $labels.instance }} ends in {{ $value | humanizeDuration }}
          description: >-
            "node" should have been renewed by itself: the log of that node says why it was not. For "ca", make a new root with `shoal swarm
            ca --rotate`. For "server", replace the file of `--tls-cert` and restart shoald.

      - alert: ShoalBackupLate
        expr: time() - shoal_backup_last_seconds > 2 * shoal_backup_every_seconds
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The last good backup of volume {{ $labels.volume }} is {{ $value | humanizeDuration }} old
          description: >-
            `shoal doctor` says why. `shoal volume backup {{ $labels.volume }}` tries it now.

      - alert: ShoalNetworkDiffers
        expr: shoal_worker_network_differences > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The network at {{ $labels.instance }} is not as it should be, and repairs fail: {{ $value }} differences"
          description: >-
            Containers there may not reach others. `shoal network doctor` names each difference.

      - alert: ShoalNetworkChangedByOthers
        expr: changes(shoal_worker_network_repairs_total[1h]) > 2
        labels: {severity: warning}
        annotations:
          summary: Another program changes Shoal's network at {{ $labels.instance }} again and again ({{ $labels.check }})
          description: >-
            Shoal repairs it each time, but connections may break meanwhile. `journalctl -u shoald | grep repaired` on that node shows what was
            changed. Look for a firewall or a network manager that resets rules.
