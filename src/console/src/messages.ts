// The JSON of the messages in `proto/`. Fields with a default value are absent, and bytes are base64.

/** A 64-bit integer comes as a string. */
export type Int = string | number;

export interface Header {
  cluster_id?: Int;
  member_id?: Int;
  revision?: Int;
  raft_term?: Int;
}

export interface KeyValue {
  key: string;
  value?: string;
  create_revision?: Int;
  mod_revision?: Int;
  version?: Int;
  lease?: Int;
}

export interface Traffic {
  name?: string;
  is_v2?: boolean;
  requests?: Int;
  writes?: Int;
  errors?: Int;
  received_bytes?: Int;
  sent_bytes?: Int;
  latency_us?: Int;
  latency_max_us?: Int;
}

export interface MemberStatus {
  id: Int;
  name?: string;
  client_urls?: string[];
  is_learner?: boolean;
  error?: string;
  version?: string;
  applied_index?: Int;
  db_bytes?: Int;
  db_bytes_in_use?: Int;
  quota_bytes?: Int;
  certificate_expiry?: Int;
  backup_time_ms?: Int;
  keys?: Int;
  v2_bytes?: Int;
  watchers?: Int;
  traffic?: Traffic;
  audit_error?: string;
  sync_us?: Int;
  round_trips?: unknown[];
}

/** A maximum that is absent does not apply. */
export interface PrefixQuota {
  prefix?: string;
  bytes?: Int;
  quota_bytes?: Int;
  history_bytes?: Int;
  history_quota_bytes?: Int;
  keys?: Int;
  keys_max?: Int;
  memory_bytes?: Int;
  memory_quota_bytes?: Int;
}

export interface Overview {
  header: Header;
  members: MemberStatus[];
  leader?: Int;
  alarms?: { memberID?: Int; alarm?: string }[];
  auth_enabled?: boolean;
  user?: string;
  is_root?: boolean;
  quotas?: PrefixQuota[];
  bottlenecks?: { text: string }[];
}

export interface Activity {
  window_ms?: Int;
  total?: Traffic;
  prefixes?: Traffic[];
  users?: Traffic[];
  clients?: Traffic[];
  keys?: Traffic[];
  slowest?: {
    time_ms?: Int;
    latency_us?: Int;
    operation: string;
    key?: string;
    user?: string;
    address?: string;
    member?: string;
    range_end?: string;
    stages?: { name: string; duration_us?: Int }[];
    cause?: string;
  }[];
  watchers?: {
    key?: string;
    range_end?: string;
    user?: string;
    address?: string;
    lag_revisions?: Int;
    queued_bytes?: Int;
    member?: string;
  }[];
  missing_members?: string[];
}

export interface Usage {
  name?: string;
  is_folder?: boolean;
  level?: number;
  keys?: Int;
  bytes?: Int;
  history_versions?: Int;
  history_bytes?: Int;
}

export interface ListEntry {
  key: string;
  is_folder?: boolean;
  mod_revision?: Int;
  value_bytes?: Int;
  lease?: Int;
  keys?: Int;
  more_keys?: boolean;
}

export interface KeyVersion {
  revision: Int;
  version?: Int;
  value_bytes?: Int;
}

export interface QueueEntry {
  key: string;
  lease: Int;
  value_bytes?: Int;
}

export interface Permission {
  permType?: string;
  key?: string;
  range_end?: string;
}

/** The response of each path that the console reads. */
export interface Responses {
  "auth/authenticate": { token: string };
  "auth/role/get": { perm?: Permission[] };
  "auth/role/list": { roles?: string[] };
  "auth/user/get": { roles?: string[] };
  "auth/user/list": { users?: string[] };
  "inspect/activity": Activity;
  "inspect/history": { versions?: KeyVersion[]; more?: boolean; compacted?: Int };
  "inspect/leases": {
    leases?: { id: Int; granted_secs?: Int; remaining_secs?: Int; keys?: string[]; more_keys?: boolean }[];
    next?: Int;
    queued?: QueueEntry[];
  };
  "inspect/list": { entries?: ListEntry[]; next?: string };
  "inspect/overview": Overview;
  "inspect/usage": { total: Usage; entries?: Usage[]; more?: boolean; v2_total?: Usage; v2_entries?: Usage[] };
  "kv/range": { header: Header; kvs?: KeyValue[]; more?: boolean; count?: Int };
  "kv/txn": {
    header: Header;
    succeeded?: boolean;
    responses?: { response_txn?: { succeeded?: boolean }; response_range?: { kvs?: KeyValue[] } }[];
  };
  "lease/grant": { ID: Int };
  "lease/timetolive": { TTL?: Int; keys?: string[] };
}

export interface V2Node {
  key?: string;
  value?: string;
  dir?: boolean;
  ttl?: number;
  expiration?: string;
  nodes?: V2Node[];
  createdIndex?: number;
  modifiedIndex?: number;
}
