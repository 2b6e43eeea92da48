# The cases of each alert. A case maps series to two lists of samples in the notation of promtool, one sample per minute.
# After 20 minutes, the alert fires with the first lists. It does not fire with the second lists.
TidemillNoBrokers:
  - tidemill_connections: ["5x9 stale", "0x20"]
TidemillBrokerDown:
  - up: ["1x9 0x10", "1x17 0x2"]
TidemillBrokerRestarting:
  - process_start_time_seconds: ["1x16 2 3 4 4", "1x16 2x3"]
TidemillStoreUnavailable:
  - tidemill_troubles{affected="storage"}: ["0x9 1x10", "0x19 1"]
  - tidemill_troubles{affected="topics"}: ["0x9 1x10", "0x19 1"]
  - tidemill_troubles{affected="appends"}: ["0x9 1x10", "0x19 1"]
TidemillSessionsUnavailable:
  - tidemill_troubles{affected="membership"}: ["0x9 1x10", "0x19 1"]
  - tidemill_troubles{affected="partition_groups"}: ["0x9 1x10", "0x19 1"]
  - tidemill_troubles{affected="partitions"}: ["0x9 1x10", "0x19 1"]
TidemillMemoryHigh:
  - tidemill_troubles{affected="memory"}: ["0x9 1x10", "0x19 1"]
TidemillHealthIssue:
  - tidemill_troubles{affected="access"}: ["0x9 1x10", "0x19 1"]
  - tidemill_troubles{affected="clock"}: ["0x9 1x10", "0x19 1"]
  - tidemill_troubles{affected="config"}: ["0x9 1x10", "0x19 1"]
  - tidemill_troubles{affected="streams"}: ["0x9 1x10", "0x19 1"]
TidemillDiskFull:
  - tidemill_log_waits_for_space: ["0x9 1x10", "0x19 1"]
  - tidemill_state_waits_for_space: ["0x9 1x10", "0x19 1"]
  - tidemill_retained_waits_for_space: ["0x9 1x10", "0x19 1"]
TidemillDataLost:
  - tidemill_owner_records_lost_total: ["0x15 3x4", "0 3x19"]
  - tidemill_owner_sequence_faults_total: ["0x15 3x4", "0 3x19"]
  - tidemill_log_lost_offsets_total: ["0x15 3x4", "0 3x19"]
  - tidemill_store_last_loss_timestamp_seconds: ["0x9 600x10", "0x20"]
  - tidemill_log_lost_offsets_total: ["_x16 3x4", "3x20"]
    process_start_time_seconds: ["_x16 950x4", "1x20"]
TidemillDataUnreadable:
  - tidemill_owner_refused_partitions: ["0x9 1x10", "0x20"]
  - tidemill_queues_stopped: ["0x9 1x10", "0x20"]
  - tidemill_retained_damaged: ["0x9 1x10", "0x20"]
  - tidemill_retained_not_loaded: ["0x9 1x10", "0x20"]
  - tidemill_owner_records_unreadable_total: ["0x15 3x4", "0 3x19"]
TidemillAppendsFailing:
  - tidemill_log_appends_failed_total: ["0x15 3x4", "0 3x19"]
TidemillAcknowledgementsSlow:
  - tidemill_publish_acknowledge_seconds_bucket{le="1"}: ["0+980x20", "0+995x20"]
    tidemill_publish_acknowledge_seconds_bucket{le="10"}: ["0+1000x20", "0+1000x20"]
    tidemill_publish_acknowledge_seconds_bucket{le="+Inf"}: ["0+1000x20", "0+1000x20"]
TidemillAcknowledgedMessagesDropped:
  - tidemill_acknowledged_messages_dropped_total{reason="session_expired"}: ["0x15 3x4", "0 3x19"]
    tidemill_acknowledged_messages_dropped_total{reason="session_ended"}: ["0x20", "0+5x20"]
TidemillMessagesDropped:
  - tidemill_messages_dropped_total{reason="mailbox_full"}: ["0x15 3x4", "0 3x19"]
    tidemill_messages_dropped_total{reason="expired"}: ["0x20", "0+5x20"]
TidemillQueueNearLimit:
  - tidemill_queues_near_limit: ["0x9 1x10", "0x19 1"]
TidemillQueueDroppedMessages:
  - tidemill_queue_dropped_messages_total{reason="bytes"}: ["0x15 3x4", "0 3x19"]
    tidemill_queue_dropped_messages_total{reason="expired"}: ["0x20", "0+5x20"]
TidemillCertificateExpires:
  - tidemill_tls_expiry_days{file="certificate"}: ["13x20", "15x20"]
    tidemill_tls_expiry_days{file="crl"}: ["1x20", "1x20"]
TidemillRevocationListExpired:
  - tidemill_tls_expiry_days{file="crl"}: ["-1x20", "1x20"]
TidemillBackupOverdue:
  - tidemill_backup_deadline_timestamp_seconds: ["60x20", "2000x20"]
  - tidemill_backup_deadline_timestamp_seconds: ["600x20", "0x20"]
TidemillBridgeDown:
  - tidemill_bridge_up: ["1x9 0x10", "1x17 0x2"]
TidemillBridgeBacklogOld:
  - tidemill_bridge_backlog_age_seconds: ["0+60x20", "200x20"]
TidemillBridgeDroppedMessages:
  - tidemill_bridge_dropped_total: ["0x15 3x4", "0 3x19"]
  - tidemill_bridge_dead_letters_total: ["0x15 3x4", "0 3x19"]
  - tidemill_bridge_offset_resets_total: ["0x15 3x4", "0 3x19"]
TidemillStreamFailing:
  - tidemill_stream_not_captured_total: ["0x15 3x4", "0 3x19"]
  - tidemill_stream_reads_failed_total: ["0x15 3x4", "0 3x19"]
TidemillStreamMessagesMissed:
  - tidemill_stream_missed_total: ["0x15 3x4", "0 3x19"]
TidemillClusterNotReady:
  - tidemill_operator_cluster_ready: ["0x20", "1x9 0x10"]
