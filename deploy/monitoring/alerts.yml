# Alert rules for Prometheus. The job that scrapes the members must be named "quorate".
# The jobs "quorate-archive" and "quorate-dns" are optional.
# observe.md describes how to use them. tests/e2e/members/alerts.py creates the fault of each alert.
groups:
  - name: quorate
    rules:
      - alert: QuorateMemberDown
        expr: up{job="quorate"} == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          description: Run `quorate status`, which says whether the cluster needs this member, and what to do. Remove a retired machine from the targets.

      - alert: QuorateDown
        expr: sum by (job) (up{job="quorate"}) == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: No member answers
          description: Start the members, or check the network between them and Prometheus.

      - alert: QuorateNotMonitored
        expr: absent(up{job="quorate"})
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: Prometheus knows no member, so no other alert can fire
          description: Name the job "quorate", and check its targets.

      - alert: QuorateNoLeader
        expr: etcd_server_has_leader{job="quorate"} == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has no leader"
          description: Writes fail, and so do reads, unless they accept old data. Start the other members, and check the network on port 7001.

      - alert: QuorateUnhealthy
        expr: quorate_healthy{job="quorate"} == 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} is not healthy"
          description: http://{{ $labels.instance }}/readyz shows the reason.

      # A stuck member restarts before the other alerts fire.
      - alert: QuorateCoreStalled
        expr: max_over_time(quorate_core_stalled{job="quorate"}[15m]) == 1
        labels: { severity: warning }
        annotations:
          summary: "The thread that runs Raft on {{ $labels.instance }} has stalled"
          description: Check its disk and swap, and keep its log for a bug report (deploy/failures.md).

      - alert: QuorateAlarm
        expr: quorate_alarm{job="quorate"} == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has the alarm {{ $labels.type }}"
          description: deploy/repair.md lists the remedy for each alarm.

      # Remove this rule for a cluster of two voters, which always needs both.
      - alert: QuorateNoSpareMember
        expr: >-
          max by (job) (quorate_failures_survived{job="quorate"}) == 0
          unless max by (job) (quorate_wanted_voters{job="quorate"}) == 1
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: If one more voter fails, the cluster accepts no writes
          description: Start the members that are down, or new machines (deploy/healing.md). Do not restart others before that.

      - alert: QuorateTokenLost
        expr: quorate_token_lost{job="quorate"} == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: The discovery token belongs to another cluster, which new machines will join
          description: Stop that cluster, and give all machines a new token (deploy/healing.md).

      - alert: QuorateDiscoveryFails
        # Only the leader has the value 1. The range bridges an election.
        expr: max by (job) (max_over_time(quorate_discovery_failing{job="quorate"}[2m])) == 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: New machines cannot find the cluster, because the discovery service is down or has dropped the token
          description: Start a service at the same address, or give all machines -peers. `quorate status` shows the error.

      - alert: QuorateFrequentElections
        expr: increase(quorate_leader_losses_total{job="quorate"}[15m]) > 3
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has lost its leader {{ $value | printf \"%.0f\" }} times in 15 minutes"
          description: Members crash, are overloaded or lose messages. Check the disks, the CPU and the network, or increase -election-timeout.

      - alert: QuorateSlowDisk
        expr: histogram_quantile(0.99, rate(etcd_disk_wal_fsync_duration_seconds_bucket{job="quorate"}[5m])) > 0.5
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The disk of {{ $labels.instance }} is slow: 1 % of the fsyncs take longer than {{ $value }} s"
          description: Writes wait for the disks of a majority. Move other programs, or the data directory, to another disk.

      - alert: QuorateSlowNetwork
        # The histogram does not distinguish times between 0.1024 and 0.2048 s.
        expr: histogram_quantile(0.99, rate(etcd_network_peer_round_trip_time_seconds_bucket{job="quorate"}[5m])) > 0.21
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Messages from {{ $labels.instance }} to member {{ $labels.To }} need {{ $value }} s"
          description: Check the network between the two members, and whether the other one is overloaded.

      - alert: QuorateMemberLags
        expr: quorate_follower_lag_entries{job="quorate"} > 1000
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Member {{ $labels.To }} lacks {{ $value }} log entries"
          description: It is down, or its disk or network is too slow. It does not help to form a quorum.

      - alert: QuorateKeepAlivesWait
        expr: max_over_time(quorate_keep_alive_delay_seconds{job="quorate"}[2m]) > 0.25
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Keep-alives wait for up to {{ $value }} s at {{ $labels.instance }}, which delays or refuses new leases"
          description: Give the members more CPU (deploy/sizing.md), check their disks, or use longer TTLs.

      - alert: QuorateRequestsFail
        # A v3 call is canceled when its client gives up. Streams, and calls that wait for a lock, also end that way by design.
        expr: >-
          sum by (instance) (rate(etcd_http_failed_total{job="quorate",code=~"5.."}[5m]))
          / sum by (instance) (rate(etcd_http_received_total{job="quorate"}[5m])) > 0.01
          or sum by (instance) (rate(grpc_server_handled_total{job="quorate",grpc_type="unary",grpc_method!~"Lock|Campaign",
            grpc_code=~"Unavailable|DeadlineExceeded|Canceled|Internal|DataLoss"}[5m]))
          / sum by (instance) (rate(grpc_server_handled_total{job="quorate",grpc_type="unary"}[5m])) > 0.01
        # Longer than the range, so that the failures of one restart or election never suffice.
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot serve {{ $value | humanizePercentage }} of its requests"
          description: http://{{ $labels.instance }}/readyz shows the reason.

      - alert: QuorateStaleReads
        expr: increase(quorate_stale_reads_total{job="quorate"}[5m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} returns old data, because it has no leader"
          description: Connect the member with the others, or start them.

      - alert: QuorateQuotaNearlyReached
        expr: etcd_mvcc_db_total_size_in_bytes{job="quorate"} / (etcd_server_quota_backend_bytes{job="quorate"} > 0) > 0.8
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The keys use {{ $value | humanizePercentage }} of the quota"
          description: Delete keys, or restart all members with a larger -quota-backend-bytes.

      - alert: QuoratePrefixQuotaNearlyReached
        expr: >-
          max by (prefix) (quorate_prefix_bytes{job="quorate"} / quorate_prefix_quota_bytes{job="quorate"}) > 0.9
          or max by (prefix) (quorate_prefix_keys{job="quorate"} / quorate_prefix_quota_keys{job="quorate"}) > 0.9
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The prefix {{ $labels.prefix }} uses {{ $value | humanizePercentage }} of its quota"
          description: Ask its tenant to delete keys, or raise the quota with quorate limit.

      - alert: QuorateArchiveBehind
        expr: quorate_archive_lag_seconds{job="quorate-archive"} > 60 or up{job="quorate-archive"} == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The archive on {{ $labels.instance }} does not follow the cluster"
          description: The newest writes have no backup. The log of quorate archive has the reason.

      - alert: QuorateArchiveIncomplete
        expr: >-
          increase(quorate_archive_gaps_total{job="quorate-archive"}[1h]) > 0
          or increase(quorate_archive_failed_bases_total{job="quorate-archive"}[1h]) > 3
        labels: { severity: warning }
        annotations:
          summary: "The archive on {{ $labels.instance }} has a new gap, or cannot save a base"
          description: quorate check shows the points that it has, and its log has the reason.

      - alert: QuorateBackupOverdue
        # Only `quorate backup --every` sets the metric. The range outlasts restarts and replacements, which lose it.
        # The alert ends after a week, because the schedule may have been given up.
        expr: time() - max by (job) (max_over_time(quorate_backup_due_timestamp_seconds{job="quorate"}[15d])) > 0 < 7 * 86400
        for: 2h
        labels: { severity: warning }
        annotations:
          summary: "The scheduled backup is {{ $value | humanizeDuration }} late"
          description: Check `systemctl status quorate-backup quorate-backup.timer`. If you have ended the schedule, silence this alert for a week.

      - alert: QuorateDnsStale
        expr: quorate_dns_stale{job="quorate-dns"} == 1 or up{job="quorate-dns"} == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The DNS server on {{ $labels.instance }} does not follow the cluster"
          description: It returns old addresses, or none. The log of quorate dns has the reason.

      - alert: QuorateDiskNearlyFull
        expr: quorate_disk_free_bytes{job="quorate"} < 3 * quorate_disk_reserve_bytes{job="quorate"}
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The disk of {{ $labels.instance }} has only {{ $value | humanize1024 }}B left"
          description: Free some space before the cluster refuses writes.

      - alert: QuorateCertificateExpires
        expr: quorate_tls_expiry_seconds{job="quorate"} < 14 * 86400
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.file }} on {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          description: Replace the file. The member reads it without a restart.

      - alert: QuorateCertificateInvalid
        expr: quorate_tls_files_invalid{job="quorate"} == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} cannot use its new certificate files"
          description: It continues with the old ones. Its log contains the reason.
