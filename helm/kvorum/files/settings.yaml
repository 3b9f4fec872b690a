# The keys that config may have, by section (docs/operations/configure.md). A test compares them with the node's.
access: [file, issuers, key_sources]
bloom_filter: [enabled, bits_per_key]
cache: [max_bytes, cache_index_and_filter_blocks, pin_l0_filter_and_index_blocks_in_cache, high_priority_pool_ratio]
cluster: [node_timeout_ms, health_check_interval_ms, leader_discovery_timeout_ms, step_aside, rebuild_damaged,
  version_max, form_closed]
compaction: [compaction_priority, target_file_size_base_mb, target_file_size_multiplier, max_bytes_for_level_base_mb,
  max_bytes_for_level_multiplier]
compression: [l0_compression, l1_compression, bottom_compression]
concurrency: [max_read_concurrency]
consensus: [algorithm, endpoints, election_timeout_ms, heartbeat_interval_ms, max_batch_size,
  max_outstanding_proposals]
console: [keys, local_only, hosts]
database: [base_path, engine, reserve_bytes]
deployment: [mode, instance_id, replica_endpoints, advertise_endpoint, listen]
discovery: [method, statefulset, service, namespace, cluster_domain, api, audience, review_tokens, service_account,
  replicas_file, genesis_config_map, leader_endpoint_slice, auto_join, auto_leave, remove_after_seconds,
  drain_seconds]
expiry: [count_downtime]
faults: [enabled]
http: [enabled, port, admin, queue_metrics_max, queue_names]
limits: [max_key_bytes, max_value_bytes, max_transaction_bytes, max_transaction_operations, max_conflict_items,
  max_message_bytes, max_response_bytes, max_connections, request_timeout_ms]
logging: [log_level, max_log_file_size_mb, keep_log_file_num]
memory: [write_buffer_manager_limit_mb, enable_write_buffer_manager]
mvcc: [retention_seconds, erase_after_seconds, future_version_wait_ms]
performance: [statistics_level, enable_statistics, stats_dump_period_sec]
quota: [soft_limit_bytes, volume_share]
reads: [consistency_level, allow_stale_reads, max_staleness_ms]
restore: [from, or_empty, identity_file, credentials_directory, cloud_credentials, keep_expired, at, at_version]
rocksdb: [write_buffer_size_mb, max_write_buffer_number, block_cache_size_mb, block_size_kb, max_background_jobs,
  bytes_per_sync, dynamic_level_bytes]
routing: [follower_writes]
scan: [interval_seconds]
sessions: [idle_timeout_seconds, max_sessions]
tls: [cert_file, key_file, ca_file, required, peers]
wal: [segment_bytes, retain_entries, retain_bytes]
