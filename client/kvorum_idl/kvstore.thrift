/**
 * The public contract of kvorum: service TransactionalKV on the client port.
 *
 * Field ids from 20 up are appended by kvorum: always optional, one id means the same everywhere. Clients that do not
 * know them skip them; to a request without any of them no reply carries an appended binary field, and a range is answered
 * whole or not at all. Rules of evolution: never renumber, retype, rename, make required or add `throws`; needs are met
 * by new optional ids above those in use or by new methods. Value sets are strings (see the guarantees page).
 *
 * On every reply `error` and `error_code` are both absent on success and on a plain "not found".
 */

namespace java kvorum.idl
namespace py kvorum_idl

// --- payload structs -----------------------------------------------------------------------------------------------

struct KeyValue {
  1: required binary key,
  2: required binary value,
}

/**
 * One step of a transaction. `type`: set, delete, SET_VERSIONSTAMPED_KEY, SET_VERSIONSTAMPED_VALUE, or an atomic
 * operation: ADD, MIN, MAX, BYTE_MIN, BYTE_MAX, AND, OR, XOR, APPEND_IF_FITS, COMPARE_AND_CLEAR.
 * CLEAR_RANGE deletes all keys from `key` up to but without `value`; an empty `value` is the end of the family.
 * IF_ABSENT and IF_EQUAL are conditions of the whole commit; INCREMENT, SET_KEEP_TTL, REMOVE and EXPIRE look at their key.
 * INCREMENT_QUIET is INCREMENT without its sum in the reply.
 * ADD_TO_COUNTER is ADD, with the condition that the key is missing or a counter of eight bytes.
 */
struct Operation {
  1: required string type,
  2: required binary key,
  3: optional binary value,
  4: optional string column_family,
  31: optional i64 lease_id,
  32: optional i64 ttl_ms,
}

/** What getMany found of one key. `ttl_ms`: what is left of its own time, or the whole time of its lease. */
struct Found {
  1: required bool found,
  2: optional binary value,
  31: optional i64 lease_id,
  32: optional i64 ttl_ms,
}

/** What the pair at `index` of a page ends with, as in Found. */
struct Lifetime {
  1: required i32 index,
  31: optional i64 lease_id,
  32: optional i64 ttl_ms,
}

/** Keys with begin_key <= key < end_key in one family. */
struct ConflictRange {
  1: required binary begin_key,
  2: required binary end_key,
  3: optional string column_family,
}

/** One configured member as the answering node sees it; times in Unix seconds. */
struct NodeStatus {
  1: required i32 node_id,
  2: required string endpoint,
  3: required string status,
  4: required bool is_leader,
  5: required i64 last_seen_timestamp,
  6: required i64 term,
  7: optional i64 uptime_seconds,
}

struct ClusterHealth {
  1: required list<NodeStatus> nodes,
  2: required i32 healthy_nodes_count,
  3: required i32 total_nodes_count,
  4: optional NodeStatus leader,
  5: required string cluster_status,
  6: required i64 current_term,
}

struct DatabaseStats {
  1: required i64 total_keys,
  2: required i64 total_size_bytes,
  3: required i64 write_operations_count,
  4: required i64 read_operations_count,
  5: required double average_response_time_ms,
  6: required i64 active_transactions,
  7: required i64 committed_transactions,
  8: required i64 aborted_transactions,
  9: optional i64 cache_hit_rate_percent,
  10: optional i64 compaction_pending_bytes,
}

/**
 * A member of the configuration in force; `last_contact_ms` is an age and absent if there never was contact.
 * `sickness` and `aside` are those of GetStatusResponse, as far as the answering node knows them.
 */
struct MemberInfo {
  1: required i32 node_id,
  2: required string kv_endpoint,
  3: optional string peer_endpoint,
  4: required bool voter = true,
  5: optional i64 last_contact_ms,
  45: optional string sickness,
  46: optional bool aside,
}

/** Keys with begin_key <= key < end_key in one family. Absent: from its first key on, or without an upper bound. */
struct WatchRange {
  1: optional binary begin_key,
  2: optional binary end_key,
  3: optional string column_family,
}

/**
 * What one commit did to one key. `type`: set, delete, clear. `value` is there for set; for clear it is the end of the
 * range, exclusive, empty if it has none, and `key` its begin. `expired`: a delete because a lease or a time had ended.
 */
struct WatchEvent {
  1: required i64 version,
  2: required string type,
  3: required string column_family,
  4: required binary key,
  5: optional binary value,
  30: optional bool expired,
}

// --- versions ------------------------------------------------------------------------------------------------------

struct GetReadVersionRequest {
  20: optional i64 deadline_ms,
  21: optional string consistency,
  54: optional bool with_history,
}

/**
 * `history`, if asked for, names the read version in this history of the store: see `WatchRequest`.
 * `backlog_version` comes while expired keys await their deletion. None of them has expired after that version.
 */
struct GetReadVersionResponse {
  1: required i64 read_version,
  2: required bool success,
  3: optional string error,
  20: optional string error_code,
  21: optional i32 leader_id,
  22: optional string leader_endpoint,
  55: optional string history,
  66: optional i64 backlog_version,
}

struct SetReadVersionRequest {
  1: required i64 version,
  20: optional i64 deadline_ms,
}

struct SetReadVersionResponse {
  1: required bool success,
  2: optional string error,
  20: optional string error_code,
}

struct GetCommittedVersionRequest {
}

struct GetCommittedVersionResponse {
  1: required i64 version,
  2: required bool success,
  3: optional string error,
  20: optional string error_code,
}

// --- single keys ---------------------------------------------------------------------------------------------------

struct GetRequest {
  1: required binary key,
  2: optional string column_family,
  20: optional i64 deadline_ms,
  21: optional string consistency,
  56: optional string witnesses,
}

/** `read_version`: the version that it shows, if the request named a `consistency`. */
struct GetResponse {
  1: required binary value,
  2: required bool found,
  3: optional string error,
  20: optional string error_code,
  21: optional i32 leader_id,
  22: optional string leader_endpoint,
  37: optional i64 read_version,
}

struct SetRequest {
  1: required binary key,
  2: required binary value,
  3: optional string column_family,
  20: optional i64 deadline_ms,
  22: optional binary client_id,
  23: optional i64 request_id,
  31: optional i64 lease_id,
  32: optional i64 ttl_ms,
}

struct SetResponse {
  1: required bool success,
  2: optional string error,
  3: optional string error_code,
  21: optional i32 leader_id,
  22: optional string leader_endpoint,
}

struct DeleteRequest {
  1: required binary key,
  2: optional string column_family,
  20: optional i64 deadline_ms,
  22: optional binary client_id,
  23: optional i64 request_id,
}

struct DeleteResponse {
  1: required bool success,
  2: optional string error,
  3: optional string error_code,
  21: optional i32 leader_id,
  22: optional string leader_endpoint,
}

struct SnapshotReadRequest {
  1: required binary key,
  2: required i64 read_version,
  3: optional string column_family,
  20: optional i64 deadline_ms,
}

struct SnapshotReadResponse {
  1: required binary value,
  2: required bool found,
  3: optional string error,
  20: optional string error_code,
}

struct SnapshotGetRequest {
  1: required binary key,
  2: required i64 read_version,
  3: optional string column_family,
  20: optional i64 deadline_ms,
}

struct SnapshotGetResponse {
  1: required binary value,
  2: required bool found,
  3: optional string error,
  20: optional string error_code,
}

// --- ranges --------------------------------------------------------------------------------------------------------

struct GetRangeRequest {
  1: optional binary begin_key,
  2: optional binary end_key,
  3: optional i32 begin_offset = 0,
  4: optional bool begin_or_equal = true,
  5: optional i32 end_offset = 0,
  6: optional bool end_or_equal = false,
  7: optional i32 limit = 1000,
  8: optional string column_family,
  20: optional i64 deadline_ms,
  21: optional string consistency,
  24: optional bool reverse = false,
  56: optional string witnesses,
  78: optional bool partial,
}

/** `read_version` as for get. */
struct GetRangeResponse {
  1: required list<KeyValue> key_values,
  2: required bool success,
  3: optional string error,
  4: required bool has_more = false,
  20: optional string error_code,
  21: optional i32 leader_id,
  22: optional string leader_endpoint,
  23: optional binary next_key,
  37: optional i64 read_version,
  78: optional bool partial,
}

struct SnapshotGetRangeRequest {
  1: optional binary begin_key,
  2: optional binary end_key,
  3: optional i32 begin_offset = 0,
  4: optional bool begin_or_equal = true,
  5: optional i32 end_offset = 0,
  6: optional bool end_or_equal = false,
  7: required i64 read_version,
  8: optional i32 limit = 1000,
  9: optional string column_family,
  20: optional i64 deadline_ms,
  24: optional bool reverse = false,
  75: optional bool with_lifetimes,
  78: optional bool partial,
}

struct SnapshotGetRangeResponse {
  1: required list<KeyValue> key_values,
  2: required bool success,
  3: optional string error,
  4: required bool has_more = false,
  20: optional string error_code,
  23: optional binary next_key,
  76: optional list<Lifetime> lifetimes,
  78: optional bool partial,
}

// --- many keys -----------------------------------------------------------------------------------------------------

/**
 * With `read_version` it reads at that version, and `consistency` does not matter.
 * With `with_sizes` the reply has `sizes` instead of `results`: the length of each value, or -1 for a missing key.
 */
struct GetManyRequest {
  1: required list<binary> keys,
  2: optional string column_family,
  3: optional i64 read_version,
  4: optional bool keys_only = false,
  5: optional bool with_ttl = false,
  20: optional i64 deadline_ms,
  21: optional string consistency,
  52: optional bool with_sizes,
  56: optional string witnesses,
}

/** `results` are in the order of the keys; fewer of them if the reply is full. */
struct GetManyResponse {
  1: required list<Found> results,
  2: required bool success,
  3: optional string error,
  4: required i64 read_version,
  20: optional string error_code,
  21: optional i32 leader_id,
  22: optional string leader_endpoint,
  53: optional list<i64> sizes,
}

/** Keys with begin_key <= key < end_key. With `read_version` as for getMany. `with_sizes` adds `sizes`. */
struct GetKeysRequest {
  1: optional binary begin_key,
  2: optional binary end_key,
  3: optional i32 limit = 0,
  4: optional string column_family,
  5: optional i64 read_version,
  6: optional bool count_only = false,
  20: optional i64 deadline_ms,
  21: optional string consistency,
  24: optional bool reverse = false,
  52: optional bool with_sizes,
  56: optional string witnesses,
  77: optional bool with_expired,
  78: optional bool partial,
}

/** `count` is of this page. `with_expired` says that the keys include those that have expired and are not deleted yet. */
struct GetKeysResponse {
  1: required list<binary> keys,
  2: required bool success,
  3: optional string error,
  4: required bool has_more = false,
  5: required i32 count,
  6: required i64 read_version,
  20: optional string error_code,
  21: optional i32 leader_id,
  22: optional string leader_endpoint,
  23: optional binary next_key,
  53: optional list<i64> sizes,
  77: optional bool with_expired,
  78: optional bool partial,
}

// --- transactions --------------------------------------------------------------------------------------------------

/** `reserve` names the part of a full store's reserve that the commit may use: work, acks or sessions. */
struct AtomicCommitRequest {
  1: required i64 read_version,
  2: required list<Operation> operations,
  3: required list<binary> read_conflict_keys,
  4: optional i64 timeout_seconds = 60,
  20: optional i64 deadline_ms,
  22: optional binary client_id,
  23: optional i64 request_id,
  25: optional list<ConflictRange> read_conflict_ranges,
  51: optional string reserve,
}

/**
 * `unmet`: a condition did not hold, and nothing was written. `existed`: how many operations REMOVE and EXPIRE found their
 * key. `numbers`: what the increments came to. Each is absent if it is false, 0 or empty.
 * `conflict_key`, with CONFLICT: in hexadecimal, one of `read_conflict_keys` that was written since the read version.
 */
struct AtomicCommitResponse {
  1: required bool success,
  2: optional string error,
  3: optional string error_code,
  4: optional i64 committed_version,
  5: optional list<binary> generated_keys,
  6: optional list<binary> generated_values,
  21: optional i32 leader_id,
  22: optional string leader_endpoint,
  34: optional bool unmet,
  35: optional i32 existed,
  36: optional list<i64> numbers,
  50: optional i32 contenders,
  67: optional string conflict_key,
}

struct SetVersionstampedKeyRequest {
  1: required binary key_prefix,
  2: required binary value,
  3: optional string column_family,
  20: optional i64 deadline_ms,
  22: optional binary client_id,
  23: optional i64 request_id,
}

struct SetVersionstampedKeyResponse {
  1: required binary generated_key,
  2: required bool success,
  3: optional string error,
  20: optional string error_code,
  21: optional i32 leader_id,
  22: optional string leader_endpoint,
}

struct SetVersionstampedValueRequest {
  1: required binary key,
  2: required binary value_prefix,
  3: optional string column_family,
  20: optional i64 deadline_ms,
  22: optional binary client_id,
  23: optional i64 request_id,
}

struct SetVersionstampedValueResponse {
  1: required binary generated_value,
  2: required bool success,
  3: optional string error,
  20: optional string error_code,
  21: optional i32 leader_id,
  22: optional string leader_endpoint,
}

struct AddReadConflictRequest {
  1: required binary key,
  2: optional string column_family,
}

struct AddReadConflictResponse {
  1: required bool success,
  2: optional string error,
  20: optional string error_code,
}

struct AddReadConflictRangeRequest {
  1: required binary start_key,
  2: required binary end_key,
  3: optional string column_family,
}

struct AddReadConflictRangeResponse {
  1: required bool success,
  2: optional string error,
  20: optional string error_code,
}

// --- changes -------------------------------------------------------------------------------------------------------

/**
 * Changes above `from_version`; waits up to `timeout_ms` for the first one. With `watch_id` it holds up no call.
 * `history` is that of an earlier reply. The call is refused if the store's history has become another one since.
 * The reply has a `history` if the request has one, or has `with_history`.
 */
struct WatchRequest {
  1: required list<WatchRange> ranges,
  2: required i64 from_version,
  3: optional i32 timeout_ms = 5000,
  4: optional i32 limit = 1000,
  47: optional i32 watch_id,
  54: optional bool with_history,
  55: optional string history,
}

/** `resume_version` is the next `from_version`. */
struct WatchResponse {
  1: required list<WatchEvent> events,
  2: required bool success,
  3: optional string error,
  4: optional string error_code,
  5: required i64 resume_version,
  6: required bool has_more = false,
  55: optional string history,
}

// --- leases --------------------------------------------------------------------------------------------------------

/** `ttl_ms` is the whole time to live, not what is left of it; `keys` may count some that are free by now. */
struct LeaseInfo {
  1: required i64 lease_id,
  2: required i64 ttl_ms,
  3: required i64 keys,
}

/** With `queue` the lease also gets the last place in the queue of a lock, a key with the value `holder`. */
struct GrantLeaseRequest {
  1: required i64 ttl_ms,
  20: optional i64 deadline_ms,
  22: optional binary client_id,
  23: optional i64 request_id,
  39: optional binary queue,
  40: optional binary holder,
}

/** `place`: the number of that place. `first`: nobody stands before it, so the lock is held; absent if that is open. */
struct GrantLeaseResponse {
  1: required bool success,
  2: optional string error,
  3: optional string error_code,
  4: optional i64 lease_id,
  5: optional i64 ttl_ms,
  21: optional i32 leader_id,
  22: optional string leader_endpoint,
  41: optional i64 place,
  42: optional bool first,
}

struct RenewLeaseRequest {
  1: required i64 lease_id,
  20: optional i64 deadline_ms,
}

/** `ttl_ms`: how long the lease lives at least, from the moment at which the request was sent. */
struct RenewLeaseResponse {
  1: required bool success,
  2: optional string error,
  3: optional string error_code,
  4: optional i64 ttl_ms,
  21: optional i32 leader_id,
  22: optional string leader_endpoint,
}

struct RevokeLeaseRequest {
  1: required i64 lease_id,
  20: optional i64 deadline_ms,
  22: optional binary client_id,
  23: optional i64 request_id,
}

struct RevokeLeaseResponse {
  1: required bool success,
  2: optional string error,
  3: optional string error_code,
  21: optional i32 leader_id,
  22: optional string leader_endpoint,
}

/**
 * Excludes writes that their client has given up: each of them has taken effect before the reply, or never will.
 * `identities` has 24 bytes for each write: its client_id, then its request_id in big-endian order.
 */
struct FenceRequest {
  1: required binary identities,
  20: optional i64 deadline_ms,
}

struct FenceResponse {
  1: required bool success,
  2: optional string error,
  3: optional string error_code,
  21: optional i32 leader_id,
  22: optional string leader_endpoint,
}

/** Leases with ids above `after`, in ascending order. */
struct ListLeasesRequest {
  1: optional i64 after = 0,
  2: optional i32 limit = 1000,
  20: optional i64 deadline_ms,
  21: optional string consistency,
}

struct ListLeasesResponse {
  1: required list<LeaseInfo> leases,
  2: required bool success,
  3: optional string error,
  4: required bool has_more = false,
  20: optional string error_code,
  21: optional i32 leader_id,
  22: optional string leader_endpoint,
}

// --- the memory cache ----------------------------------------------------------------------------------------------

/**
 * `cache` names a cache, and counts as a key for rights. With `keys_only` it tells the TTLs and not the values.
 * `now_ms`, here and below, is for tests that move their clock: the date by which entries end, instead of the leader's.
 */
struct CacheGetRequest {
  1: required binary cache,
  2: required list<binary> keys,
  3: optional bool keys_only,
  10: optional i64 now_ms,
  20: optional i64 deadline_ms,
  21: optional string consistency,
}

/** `results` are in the order of the keys; fewer of them if the reply is full. */
struct CacheGetResponse {
  1: required list<Found> results,
  2: required bool success,
  3: optional string error,
  20: optional string error_code,
  21: optional i32 leader_id,
  22: optional string leader_endpoint,
}

/** A page of the keys that begin with `prefix`, in no order. `cursor` is that of the last reply. */
struct CacheKeysRequest {
  1: required binary cache,
  2: optional binary prefix,
  3: optional binary cursor,
  10: optional i64 now_ms,
  20: optional i64 deadline_ms,
  21: optional string consistency,
}

/** `cursor` is absent after the last page. */
struct CacheKeysResponse {
  1: required list<binary> keys,
  2: required bool success,
  3: optional string error,
  4: optional binary cursor,
  20: optional string error_code,
  21: optional i32 leader_id,
  22: optional string leader_endpoint,
}

/**
 * `type`: SET, ADD, REPLACE, TOUCH, INCREMENT, INCREMENT_OR_ADD, DELETE or CLEAR. `max_bytes` and `max_entries` are the
 * cache's budget. With `client_id` a write takes effect once, and needs the `epoch` that the leader has named.
 * `abandoned` has 24 bytes for each write that the client has given up, as `identities` of a fence has.
 */
struct CacheWriteRequest {
  1: required binary cache,
  2: required string type,
  3: required list<binary> keys,
  4: optional list<binary> values,
  5: optional i64 delta = 0,
  6: optional i64 max_bytes,
  7: optional i64 max_entries,
  8: optional i64 epoch = 0,
  9: optional binary abandoned,
  10: optional i64 now_ms,
  20: optional i64 deadline_ms,
  22: optional binary client_id,
  23: optional i64 request_id,
  32: optional i64 ttl_ms,
  56: optional string witnesses,
}

/**
 * `changed`: how many keys were written or deleted. `dropped`: the positions of the values that were not stored; their
 * keys are missing now. `number`: the sum of an increment. `evicted`: how many entries the cache has lost for this write.
 * With `new_epoch` this attempt did nothing. Contract section 3.10 says when to send the request with that epoch.
 */
struct CacheWriteResponse {
  1: required bool success,
  2: optional string error,
  3: optional string error_code,
  4: optional i32 changed,
  5: optional list<i32> dropped,
  6: optional i64 number,
  7: optional i32 evicted,
  8: optional i64 new_epoch,
  21: optional i32 leader_id,
  22: optional string leader_endpoint,
}

// --- who asks ------------------------------------------------------------------------------------------------------

/** The requests behind it on this connection have the rights of whomever the token belongs to. */
struct AuthenticateRequest {
  1: required string token,
}

struct AuthenticateResponse {
  1: required bool success,
  2: optional string error,
  3: optional string error_code,
  4: optional string user,
}

// --- diagnostics and tests -----------------------------------------------------------------------------------------

struct FaultInjectionRequest {
  1: required string fault_type,
  2: optional double probability = 0.0,
  3: optional i32 duration_ms = 0,
  4: optional string target_operation,
}

struct FaultInjectionResponse {
  1: required bool success,
  2: optional string error,
  20: optional string error_code,
}

struct PingRequest {
  1: optional binary message,
  2: optional i64 timestamp,
}

/** `server_timestamp` is microseconds since the Unix epoch. */
struct PingResponse {
  1: required binary message,
  2: required i64 timestamp,
  3: required i64 server_timestamp,
  20: optional string error_code,
}

struct GetClusterHealthRequest {
  1: optional string auth_token,
}

struct GetClusterHealthResponse {
  1: required bool success,
  2: optional ClusterHealth cluster_health,
  3: optional string error,
  20: optional string error_code,
}

struct GetDatabaseStatsRequest {
  1: optional string auth_token,
  2: optional bool include_detailed_stats = false,
}

struct GetDatabaseStatsResponse {
  1: required bool success,
  2: optional DatabaseStats database_stats,
  3: optional string error,
  20: optional string error_code,
}

/**
 * For `kvorum top`. The first call with a `look_id` makes the node measure its calls; `prefix` chooses their keys.
 * Each further call fetches what was measured since. The look ends with `is_last`, or after 15 s without a call.
 */
struct GetLoadRequest {
  1: required i64 look_id,
  2: optional binary prefix,
  3: optional bool is_last,
}

/** `load` is JSON for the command and the console. Its form may change with any release. */
struct GetLoadResponse {
  1: required bool success,
  2: optional string error,
  3: optional string error_code,
  4: optional string load,
}

struct GetNodeInfoRequest {
  1: optional string auth_token,
  2: optional i32 node_id,
}

struct GetNodeInfoResponse {
  1: required bool success,
  2: optional NodeStatus node_info,
  3: optional string error,
  20: optional string error_code,
}

/**
 * With `backs_off`, the writes of this connection are refused early when the cluster is overloaded.
 * With `hears_refusal` in a connection's first call, a node at its limit of connections answers with `turned_away`.
 * With `gives_way`, the node closes this connection when others need the room. See contract section 3.11.
 * `program` and `host` name the client in `kvorum top`.
 */
struct GetStatusRequest {
  1: optional string auth_token,
  43: optional bool with_overview,
  49: optional bool backs_off,
  60: optional bool hears_refusal,
  63: optional bool gives_way,
  68: optional string program,
  69: optional string host,
}

/**
 * `cluster_id` is hexadecimal, and empty while the node belongs to no cluster. A restored cluster has a new one.
 * `overview`, if asked for, is JSON for the console: checks, sizes and recent traffic.
 * `sickness` says what makes the node slower than its peers: disk, full, store, cpu or network. A healthy node has none.
 * `aside` is there, and true, while the node leaves its work to a healthy majority: clients should use the others.
 */
struct GetStatusResponse {
  1: required bool success,
  2: optional string error,
  3: optional string error_code,
  4: optional i32 node_id,
  5: optional string role,
  6: optional i64 term,
  7: optional i32 leader_id,
  8: optional string leader_endpoint,
  9: optional i64 commit_index,
  10: optional i64 applied_index,
  11: optional i64 low_watermark,
  12: optional list<MemberInfo> members,
  13: optional string server_version,
  14: optional i64 uptime_seconds,
  33: optional string cluster_id,
  38: optional i32 cluster_version,
  44: optional string overview,
  45: optional string sickness,
  46: optional bool aside,
  48: optional bool shares_watches,
  55: optional string history,
  57: optional string witness_mark,
  61: optional bool turned_away,
  62: optional string store_full,
  64: optional bool has_spare_room,
  65: optional bool is_anonymous,
}

/**
 * A request that names the marks of followers in `witnesses` spares the leader its quorum round. Its reply counts only
 * if each of those followers repeats its mark here, when asked after the call began. See contract section 3.11.
 */
struct WitnessRequest {
}

/** `witness_mark` names the node's process and term. It is empty while the node can be no witness. */
struct WitnessResponse {
  1: required bool success,
  2: optional string error,
  3: optional string error_code,
  57: optional string witness_mark,
}

// --- the service ---------------------------------------------------------------------------------------------------

service TransactionalKV {
  GetReadVersionResponse getReadVersion(1: GetReadVersionRequest request),
  SnapshotReadResponse snapshotRead(1: SnapshotReadRequest request),
  AtomicCommitResponse atomicCommit(1: AtomicCommitRequest request),
  GetResponse get(1: GetRequest request),
  SetResponse setKey(1: SetRequest request),
  DeleteResponse deleteKey(1: DeleteRequest request),
  GetRangeResponse getRange(1: GetRangeRequest request),
  GetManyResponse getMany(1: GetManyRequest request),
  GetKeysResponse getKeys(1: GetKeysRequest request),
  SnapshotGetResponse snapshotGet(1: SnapshotGetRequest request),
  SnapshotGetRangeResponse snapshotGetRange(1: SnapshotGetRangeRequest request),
  AddReadConflictResponse addReadConflict(1: AddReadConflictRequest request),
  AddReadConflictRangeResponse addReadConflictRange(1: AddReadConflictRangeRequest request),
  SetReadVersionResponse setReadVersion(1: SetReadVersionRequest request),
  GetCommittedVersionResponse getCommittedVersion(1: GetCommittedVersionRequest request),
  SetVersionstampedKeyResponse setVersionstampedKey(1: SetVersionstampedKeyRequest request),
  SetVersionstampedValueResponse setVersionstampedValue(1: SetVersionstampedValueRequest request),
  WatchResponse watch(1: WatchRequest request),
  GrantLeaseResponse grantLease(1: GrantLeaseRequest request),
  RenewLeaseResponse renewLease(1: RenewLeaseRequest request),
  RevokeLeaseResponse revokeLease(1: RevokeLeaseRequest request),
  ListLeasesResponse listLeases(1: ListLeasesRequest request),
  FenceResponse fence(1: FenceRequest request),
  CacheGetResponse cacheGet(1: CacheGetRequest request),
  CacheKeysResponse cacheKeys(1: CacheKeysRequest request),
  CacheWriteResponse cacheWrite(1: CacheWriteRequest request),
  AuthenticateResponse authenticate(1: AuthenticateRequest request),
  FaultInjectionResponse setFaultInjection(1: FaultInjectionRequest request),
  PingResponse ping(1: PingRequest request),
  GetClusterHealthResponse getClusterHealth(1: GetClusterHealthRequest request),
  GetDatabaseStatsResponse getDatabaseStats(1: GetDatabaseStatsRequest request),
  GetNodeInfoResponse getNodeInfo(1: GetNodeInfoRequest request),
  GetStatusResponse getStatus(1: GetStatusRequest request),
  WitnessResponse witness(1: WitnessRequest request),
  GetLoadResponse getLoad(1: GetLoadRequest request),
}
