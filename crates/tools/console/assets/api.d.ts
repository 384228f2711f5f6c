// The console's JSON API, which only its own pages use. It may change in any release.
//
// - A GET takes its parameters in the query, a POST as a JSON body. Names are never part of a path: a group may be called `..`.
// - Every POST needs the header `X-CSRF-Token: <Session.csrfToken>`. In read-only mode all but login, logout, previews and checks fail.
// - A failure has a status of 400 or more, and `Failure` as its body. After 401 the page shows the login.
// - Times are milliseconds since 1970. Producer ids are strings. `null` is "none" or "not known", such as without the right to know.
// - Every string may be somebody's hostile text.

export interface Get {
  "/api/session": { query: {}; response: Session };
  "/api/cluster": { query: {}; response: Cluster };
  /** The paging applies to `replicas`, which has only topics that the user may describe. */
  "/api/broker/disks": { query: { id: string } & Paging<"name" | "size">; response: { directories: LogDirectory[]; replicas: Page<BrokerReplica> } };
  "/api/broker/settings": { query: { id: string }; response: { settings: Setting[] } };
  "/api/auto-reassign": { query: {}; response: AutoReassign };
  /** Takes up to 2 s while a node is down. */
  "/api/health": { query: {}; response: Health };
  "/api/shards": { query: {}; response: Shards };
  /** Each call adds a point, at most one a second. The first call of a session has none yet. */
  "/api/traffic": { query: {}; response: { points: TrafficPoint[] } };
  "/api/explain": { query: { kind: "group" | "queue" | "topic" | "txn"; name: string }; response: Explanation };

  "/api/topics": { query: Paging<"name" | "partitions" | "problems"> & { internal?: boolean }; response: Page<TopicRow> };
  /** `offset` and `limit` page the partitions. */
  "/api/topic": { query: { name: string; offset?: number; limit?: number }; response: Topic };
  "/api/topic/settings": { query: { name: string }; response: { settings: Setting[] } };
  /** The groups that have offsets in it; `lag` counts this topic only. */
  "/api/topic/groups": { query: { name: string; offset?: number; limit?: number }; response: Page<GroupRow> };
  "/api/deleted-topics": { query: Paging<never>; response: Page<DeletedTopic> };

  "/api/records": { query: Browse; response: RecordPage };
  /** One record, with up to 8 MiB of its key, its value and its headers. */
  "/api/record": { query: { topic: string; partition: number; offset: number }; response: LogRecord };
  /** One `StreamEvent` a line (NDJSON), read with `fetch`. Aborting the fetch ends the search. */
  "/api/records/search": { query: Search; response: StreamEvent };
  /** The same for what is written from now on. It ends after 15 minutes, and can be taken up with the last `cursor`. */
  "/api/records/follow": { query: Selection & Filter & { cursor?: string }; response: StreamEvent };
  /** A download, for a plain link. `limit` is 10,000 by default and 100,000 at most. */
  "/api/records/export": { query: Search & { format: "jsonl" | "csv"; decoded?: boolean }; response: never };

  /** With `brief` the rows have only names. */
  "/api/subjects": { query: Paging<never> & { brief?: boolean }; response: Page<SubjectRow> };
  "/api/subject": { query: { name: string }; response: { versions: number[]; compatibility: string | null } };
  /** Without `version`: the latest. `messages` are the first 500 of a Protobuf schema. */
  "/api/subject/version": { query: { name: string; version?: number }; response: SubjectVersion & { messages: string[] } };
  "/api/subject/compare": { query: { name: string; from: number; to: number }; response: Comparison };
  /** `id` is a number or a GUID. */
  "/api/schema": { query: { id: string }; response: Schema & { versions: { subject: string; version: number }[] | null } };
  /** The latest versions of the subjects `NAME-key` and `NAME-value`. */
  "/api/topic/schemas": { query: { name: string }; response: { key: SubjectVersion | null; value: SubjectVersion | null } };

  /** Without `all` only the open ones, the oldest first; with it by id. */
  "/api/transactions": { query: Paging<never> & { all?: boolean }; response: Page<TransactionRow> };
  "/api/transaction": { query: { id: string }; response: Transaction };

  "/api/groups": { query: Paging<"name" | "type" | "state" | "members" | "lag"> & { type?: GroupType; state?: string }; response: Page<GroupRow> & { /** There are too many offsets: some groups lack their lag. */ truncated: boolean } };
  /** `offset` and `limit` page the partitions. Each call adds a point to `lagHistory`, at most one a second. */
  "/api/group": { query: { id: string; offset?: number; limit?: number }; response: Group };

  "/api/queues": { query: Paging<never>; response: Page<QueueRow> };
  "/api/queue": { query: { name: string }; response: Queue };
  /** Up to 50 jobs, the oldest first. `page` is an earlier response's `nextPage`. */
  "/api/queue/jobs": { query: { name: string; state?: JobState; page?: string }; response: { rows: JobRow[]; nextPage: string | null } };
  /** One job, with up to 8 MiB of its key and of its value. */
  "/api/queue/job": { query: { name: string; id: string }; response: Job };

  /** Topics that look like dead-letter topics by name (dlq, dlt, dead), or in which letters were replayed. Any topic may be one. */
  "/api/dead-letter-topics": { query: {}; response: { topics: string[] } };
  "/api/dead-letters": { query: { topic: string; offset?: number; limit?: number } & LetterFilter; response: DeadLetters };

  "/api/mirrors": { query: Paging<never>; response: Page<MirrorRow> };
  /** `offset` pages the topics. `partitions` and `evidence` are the offsets of the other two pages. */
  "/api/mirror": { query: { id: string; partitions?: number; evidence?: number } & Paging<never>; response: Mirror };
  /** For the source of the mirror `id`. `offset` pages the topics. */
  "/api/mirror/plan": { query: { id: string; applications?: number } & Paging<never>; response: MovePlan };
  "/api/storage": { query: {}; response: ObjectStore };
  "/api/storage/topics": { query: Paging<never>; response: Page<TieredTopic> };

  "/api/users": { query: Paging<never>; response: Page<User> };
  /** Fails with the code SECURITY_DISABLED in a cluster without ACLs. */
  "/api/acls": { query: Paging<never>; response: Page<Acl> };
  "/api/quotas": { query: Paging<never>; response: Page<Quota> };
}

/** `/auth/login?next=PATH` is a plain link that begins an OIDC login. A failed one comes back to `/?loginError=TEXT`. */
export interface Post {
  "/api/login": { body: { user: string; password: string }; response: Session };
  /** `redirect` is the page that logs the user out at the identity provider. */
  "/api/logout": { body: {}; response: { redirect?: string } };

  /** Without `partitions` or `replicationFactor`: the cluster's default. */
  "/api/topic/create": { body: { name: string; partitions?: number; replicationFactor?: number; settings?: Record<string, string> }; response: {} };
  /** `null` takes a setting back to its default. */
  "/api/topic/settings": { body: { name: string; settings: Record<string, string | null> }; response: {} };
  "/api/topic/partitions": { body: { name: string; count: number }; response: {} };
  /** `confirm` repeats the name, here and below. */
  "/api/topic/delete": { body: { name: string; confirm: string }; response: {} };
  "/api/topic/restore": { body: { id: string }; response: {} };
  "/api/records/produce": { body: Produce; response: { partition: number; offset: number } };

  "/api/subject/check": { body: NewSchema; response: Verdict };
  /** Nothing is registered unless the response is `compatible`. */
  "/api/subject/register": { body: NewSchema; response: Verdict };

  /** `producerEpoch` and `startedAt` are those that were shown. If another transaction is open by now: 409 TRANSACTION_CHANGED. */
  "/api/auto-reassign/pause": { body: { paused: boolean }; response: {} };
  "/api/transaction/abort": { body: { id: string; confirm: string; producerEpoch: number; startedAt: number | null }; response: { aborted: boolean } };

  "/api/group/reset": { body: Reset; response: { changes: ResetChange[]; applied: boolean } };
  "/api/group/delete": { body: { id: string; confirm: string }; response: {} };
  /** `jobs` counts those that were dead; the others are skipped. */
  "/api/queue/redrive": { body: DeadJobs; response: { jobs: number } };
  "/api/queue/discard": { body: DeadJobs; response: { jobs: number } };
  /** Each letter is replayed exactly once. `letters` are `PARTITION/OFFSET`. Without `preview` it needs the `ends` of its preview. */
  "/api/dead-letters/replay": { body: { topic: string; preview: boolean; ends?: string; letters?: string[]; to?: string; uncertain?: boolean; force?: boolean } & LetterFilter; response: Replayed };

  /** Creates the user, or changes its password. */
  "/api/user/set": { body: { name: string; password: string }; response: {} };
  "/api/user/delete": { body: { name: string; confirm: string }; response: {} };
  "/api/acl/create": { body: Acl; response: {} };
  "/api/acl/delete": { body: Acl; response: {} };
  /** `null` removes a rate. */
  "/api/quota/set": { body: { entity: string; rates: Record<string, number | null> }; response: {} };
}

export interface Failure {
  /** Kafka's name, such as TOPIC_AUTHORIZATION_FAILED, or BAD_REQUEST, NOT_FOUND, LOGIN_REQUIRED, FORBIDDEN, READ_ONLY, BUSY, UNAVAILABLE. */
  code: string;
  message: string;
}

/** `q` is a part of the name, in any case. `limit` is 50 by default and 500 at most. */
export interface Paging<Sort extends string> { q?: string; offset?: number; limit?: number; sort?: Sort; desc?: boolean }
export interface Page<Row> { rows: Row[]; total: number; offset: number }

export interface Session {
  /** False: the page shows the login. */
  authenticated: boolean;
  /** Empty where the cluster has no logins. */
  loginMethods: ("scram" | "oidc")[];
  /** Such as `User:alice`; null where the cluster has no logins. */
  principal: string | null;
  csrfToken: string;
  readOnly: boolean;
  /** Whether the console has a schema registry. */
  registry: boolean;
  version: string;
}

export interface Cluster {
  id: string;
  topics: number;
  partitions: number;
  brokers: { id: number; kafkaAddress: string; grpcAddress: string; rack: string | null; state: "serving" | "fenced" | "stopping"; release: string | null; leaders: number; replicas: number }[];
  controllers: { id: number; address: string; role: "leader" | "voter" | "observer"; matchIndex: number; release: string | null }[];
}

export interface AutoReassign {
  state: string;
  reasons: string[];
  balances: boolean;
  bytesPerSecond: number;
  drainedBrokers: number[];
  moves: { topic: string; partition: number; goal: string; from: number; to: number }[];
}

/** `totalBytes` and `freeBytes` describe the file system. A failed directory has an `error` and no figures. */
export interface LogDirectory { path: string; error: string | null; replicas: number | null; sizeBytes: number | null; totalBytes: number | null; freeBytes: number | null }
export interface BrokerReplica { topic: string; partition: number; directory: string; sizeBytes: number; logStartOffset: number; logEndOffset: number; leader: boolean; inSync: boolean; offline: boolean }

/** No causes: healthy. */
export interface Health {
  causes: { kind: string; severity: "warning" | "critical"; subject: string; message: string; remedy: string; affected: string[]; affectedCount: number }[];
}

export interface Shards { transaction: ShardMap; group: ShardMap }
export interface ShardMap {
  /** The addresses of the live coordinators, also of those without a shard. */
  coordinators: string[];
  /** `successor`: the shard is moving there. */
  shards: { shard: number; owner: string | null; successor: string | null }[];
}

/** Rates are for a second and the whole cluster, since the point before. Latencies are null without requests. At most 300 points. */
export interface TrafficPoint { time: number; recordsIn: number; bytesIn: number; bytesOut: number; produceP50Ms: number | null; produceP99Ms: number | null }

/** What `semel explain --output json` prints, with the same names. */
export interface Explanation { kind: "group" | "queue" | "topic" | "txn"; name: string; summary: string; findings: Finding[]; gaps: string[] }
export interface Finding { cause: string; severity: "critical" | "warning" | "note"; message: string; evidence: string[]; remedy: string; commands: string[] }

/** A queue has either `status` or `error`. */
export interface QueueRow {
  name: string;
  topics: string[];
  broker: number | null;
  error: string | null;
  status: { ready: number; running: number; delayed: number; waiting: number; dead: number; oldestAgeMs: number | null; full: string | null } | null;
}
export interface Queue extends QueueRow {
  policy: { skipExisting: boolean; startTimeMs: number | null; startGroup: string | null; leaseMs: number; maxAttempts: number; minBackoffMs: number; maxBackoffMs: number; orderByKey: boolean; deadBlocksKey: boolean; maxRunning: number; maxUnfinished: number; maxUnfinishedBytes: number };
}
export type JobState = "ready" | "running" | "delayed" | "waiting" | "dead";
/** `time` is when its lease expires, its next attempt is due, or it died. `timestamp` is its record's. */
export interface JobRow { id: string; state: JobState; failures: number; lastError: string | null; time: number | null; timestamp: number | null; key: Data | null; value: Data | null }
/** With the first 200 headers, and 4 KiB of each. */
export interface Job extends JobRow { headers: LogRecord["headers"]; headerCount: number }
/** Either `ids` or `all`. */
export interface DeadJobs { name: string; confirm: string; ids?: string[]; all?: boolean }

export interface TopicRow {
  name: string;
  internal: boolean;
  /** Internal, or the schema registry's. */
  system: boolean;
  partitions: number;
  replicationFactor: number;
  /** Partitions without a leader, and those with a replica out of sync. */
  offline: number;
  underReplicated: number;
  /** From log start to high watermark, so with markers. */
  offsets: number | null;
  /** On the disk of one replica of each partition. */
  sizeBytes: number | null;
  /** In the object store; only for a tiered topic. A segment can be in both places. */
  tieredBytes?: number;
}

export interface Topic extends TopicRow { id: string; duplicatesDropped?: number | null; partitionPage: Page<Partition> }
export interface Partition {
  partition: number;
  leader: number | null;
  leaderEpoch: number;
  logStartOffset: number | null;
  lastStableOffset: number | null;
  highWatermark: number | null;
  sizeBytes: number | null;
  duplicatesDropped?: number | null;
  /** Only for a tiered topic. The end is exclusive. */
  tiered?: { startOffset: number; endOffset: number; sizeBytes: number; localStartOffset: number | null };
  replicas: { broker: number; inSync: boolean; offline: boolean; logStartOffset: number | null; logEndOffset: number | null }[];
}
export interface Setting { name: string; value: string; source: "topic" | "broker" | "cluster" | "file" | "default" | "group"; readOnly: boolean; documentation: string; /** The node whose file sets it. */ fileOf: string | null }
export interface DeletedTopic { id: string; name: string; partitions: number; deletedAt: number; restorableUntil: number }

/** Without `partition`: all of them, which fails with BAD_REQUEST above 256. */
export interface Selection { topic: string; partition?: number }
/** All that are given must match. `header` is `NAME` or `NAME=TEXT`. `text` is looked for in key, value and headers. Each text may be a part, in any case. */
export interface Filter { key?: string; header?: string; text?: string; /** A condition on the JSON value, such as `a.b=1`. */ field?: string; state?: RecordState; markers?: boolean }
/** `earliest`, `latest`, an offset, `-N` for the last N offsets of each partition, or `@MILLISECONDS`. */
export type Position = string;

/**
 * Without `from` and `cursor`: the newest records. `cursor` is `older` or `newer` of an earlier page. `markers` is true by default.
 * `limit` is 50 by default and 500 at most.
 */
export interface Browse extends Selection { from?: Position; cursor?: string; limit?: number; markers?: boolean }
/** `records` are the oldest first. A cursor is null where the log ends. `end` is for following from where this page stops. */
export interface RecordPage { records: LogRecord[]; older: string | null; newer: string | null; end: string; /** Partitions that were left out for lack of a leader. */ unavailable: number[] }

/** `from` is `earliest` by default; from `latest` a search runs backwards. It stops at `limit` matches (100; at most 1,000), after 1 GiB or after 60 s; `cursor` goes on from there. */
export interface Search extends Selection, Filter { from?: Position; cursor?: string; limit?: number }
export type StreamEvent =
  | { type: "record"; record: LogRecord }
  /** `scanned` and `total` count offsets. While following, `total` is null, and `skipped` counts what came too fast to be shown. */
  | { type: "progress"; scanned: number; total: number | null; bytes: number; matches: number; skipped: number; cursor: string; /** Why matches may be missing: the first record that the filter needed decoded, and that was not. */ undecoded: string | null }
  /** While following: the open records of this producer in this partition, before `offset`, have this state now. */
  | { type: "outcome"; partition: number; offset: number; producerId: string; state: "committed" | "aborted" }
  /** While following: offsets of this partition were skipped, so the outcome of its open records so far is no longer told. */
  | { type: "gap"; partition: number }
  | { type: "end"; reason: "complete" | "matches" | "bytes" | "time"; cursor: string | null }
  | { type: "error"; error: Failure };

/** A record outside of any transaction is committed. `unknown`: it is held, and its marker lies too far ahead to be looked for. */
export type RecordState = "committed" | "aborted" | "open" | "unknown";
export interface LogRecord {
  partition: number;
  offset: number;
  timestamp: number;
  /** Not null: this is no record but a transaction's marker, without key, value and headers. */
  marker: "commit" | "abort" | null;
  state: RecordState;
  transactional: boolean;
  /** It lies at or after the last stable offset, so read_committed consumers don't get it yet. */
  held: boolean;
  producerId: string | null;
  producerEpoch: number | null;
  key: Data | null;
  value: Data | null;
  headers: { key: string; value: Data | null }[];
  /** Something is shortened: in lists a key or value has at most 4 KiB. `/api/record` has more. */
  truncated: boolean;
}
/** `text` if the bytes are UTF-8 without binary control characters, else `base64`. `size` is the whole length in bytes. */
export interface Data { size: number; text?: string; base64?: string; schema?: Decoded }
/** A key or value that names a schema has either `json` or `error`. `json` is text, so that its numbers stay exact. */
export interface Decoded { id: string; format: SchemaFormat | null; name: string | null; json?: string; error?: string; truncated: boolean }
export interface Input { text?: string; base64?: string; schema?: { subject: string; message?: string; json: string } }
export interface Produce { topic: string; partition?: number; key?: Input | null; value?: Input | null; headers?: { key: string; value: Input | null }[] }

export type SchemaFormat = "AVRO" | "PROTOBUF" | "JSON";
/** In a request, version -1 is the latest. */
export interface Reference { name: string; subject: string; version: number }
export interface Schema { format: SchemaFormat; text: string; references: Reference[] }
export interface SubjectVersion extends Schema { id: number; version: number }
export interface SubjectRow { name: string; format?: SchemaFormat; id?: number; version?: number; compatibility?: string | null }
/** Without `format` it is detected. */
export interface NewSchema { subject: string; format?: SchemaFormat; text: string; references: Reference[] }
/** `path` and `kind` may be empty. */
export interface Incompatibility { path: string; message: string; kind: string }
/** `first`: the subject does not exist yet. `id` and `version`: it was registered. */
export interface Verdict { compatible: boolean; causes: Incompatibility[]; compatibility?: string | null; first?: boolean; id?: number; version?: number | null }
export type DiffLine = [sign: " " | "+" | "-", text: string];
/** `backward`: why `to` cannot read what `from` wrote. With `error`, neither direction was checked. */
export interface Comparison { format: SchemaFormat; lines: DiffLine[]; backward: Incompatibility[]; forward: Incompatibility[]; error: string | null }

export interface TransactionRow {
  id: string;
  state: "Empty" | "Ongoing" | "PrepareCommit" | "PrepareAbort" | "CompleteCommit" | "CompleteAbort";
  producerId: string;
  producerEpoch: number;
  /** Null unless it is open. */
  startedAt: number | null;
  openForMs: number | null;
  timeoutMs: number | null;
  partitionCount: number;
  /** The first 10. */
  topics: string[];
}
export interface Transaction extends TransactionRow {
  /** The first 500. `firstOffset`: its first record there. `holdsBack`: the last stable offset waits for this one. */
  partitions: { topic: string; partition: number; firstOffset: number | null; lastStableOffset: number | null; highWatermark: number | null; holdsBack: boolean }[];
  /** The groups that read these partitions, and can't pass it. The first 100. */
  waitingGroups: { group: string; topic: string; partition: number; offset: number }[];
  /** False: the group coordinators did not tell everything, so `waitingGroups` and `offsets` may lack some. */
  groupsKnown: boolean;
  /** The offsets that count when it commits. */
  offsets: { group: string; topic: string; partition: number; offset: number }[];
}

export type GroupType = "classic" | "consumer" | "share" | "streams";
export interface GroupRow {
  id: string;
  type: GroupType;
  state: string;
  members: number | null;
  /** In readable records: markers and aborted records don't count. Without `lagExact` it is an estimate, or lacks some partitions. */
  lag: number | null;
  lagExact: boolean;
  /** The offsets that it can't reach before an open transaction ends; `lag` leaves them out. */
  blocked: number;
  /** The first 10. */
  topics: string[];
}
export interface Group extends GroupRow {
  epoch: number;
  assignor: string | null;
  /** Why it last rebalanced, in words. */
  lastRebalance: string | null;
  /** The last 10, the newest first. `member` caused it. */
  rebalances: { ageMs: number; reason: string; member: string | null }[];
  /** The first 500. */
  memberList: { id: string; instanceId: string | null; clientId: string; host: string; epoch: number; subscribed: string[]; assigned: { topic: string; partitions: number[] }[] }[];
  partitionPage: Page<GroupPartition>;
  lagHistory: { time: number; lag: number }[];
}
export interface GroupPartition {
  topic: string;
  partition: number;
  /** Committed; of a share group, its start offset. */
  offset: number | null;
  logStartOffset: number | null;
  lastStableOffset: number | null;
  highWatermark: number | null;
  lag: number | null;
  lagExact: boolean;
  /** The id of the member that has it. */
  member: string | null;
}

export interface ObjectStore {
  configured: boolean;
  url: string | null;
  tieredBytes: number;
  /** 0: backups are off. */
  backupIntervalMs: number;
  backupRetentionMs: number;
  /** At most 20, the newest first. */
  cuts: BackupCut[];
  /** What a restore of the newest cut downloads, with its tiered data. */
  newestCutBytes: number | null;
  cutCount: number;
  oldestCut: BackupCut | null;
  listError: string | null;
  problems: Health["causes"];
}
export interface BackupCut { number: string; time: number; ageMs: number }
export interface TieredTopic { name: string; partitions: number; offsets: number; sizeBytes: number }

export interface MirrorRow {
  id: string;
  phase: string;
  state: "ok" | "paused" | "failing" | "stopped" | "alarm";
  source: string[];
  topics: number;
  /** In offsets. */
  lag: number | null;
}
export interface Mirror extends MirrorRow {
  sourceClusterId: string;
  topicPattern: string;
  groupPattern: string | null;
  /** The name of a file on the brokers. */
  credentials: string | null;
  schemaRegistry: string | null;
  /** 0 is no limit. */
  bytesPerSecond: number;
  copiesAcls: boolean;
  writable: boolean;
  alarm: string | null;
  problems: string[];
  copied: MirrorCopied | null;
  /** Stopped topics and failing partitions come first. */
  topicPage: Page<{ name: string; partitions: number; lag: number | null; uncompared: number; stopped: string | null }>;
  partitionPage: Page<{ topic: string; partition: number; sourceEnd: number | null; end: number | null; comparedTo: number; skipped: number; error: string | null }>;
  evidence: MirrorEvidence | null;
}
export interface MovePlan {
  moved: number;
  topicPage: Page<{ name: string; moved: boolean; mirror: string | null }>;
  applicationPage: Page<{ name: string; producer: boolean; moved: boolean; topics: string[] }>;
  unknown: string[];
}
export interface MirrorCopied { groups: number; acls: number; schemas: number }
export interface MirrorEvidence {
  time: number;
  rollback: boolean;
  forced: boolean;
  quietMs: number;
  copied: MirrorCopied | null;
  warnings: string[];
  /** Offsets are sums over the partitions. */
  topicPage: Page<{ name: string; partitions: number; sourceEnd: number | null; end: number | null; compared: number; compacted: boolean }>;
}

/** With `preview` nothing changes. Without it, `offsets` are those of the preview, so that what was shown is what is done. */
export type Reset =
  | { id: string; topic: string; preview: true; to: Position; partitions?: number[] }
  | { id: string; topic: string; preview: false; offsets: { partition: number; offset: number }[] };
export interface ResetChange { partition: number; before: number | null; after: number }

/** With `exact` the three are those of one row of `summary`, and one that is left out is none or empty. */
export interface LetterFilter { from?: string; group?: string; cause?: string; exact?: boolean }
export interface DeadLetters {
  /** By source topic, group and cause. No filter selects a row that is not `selectable`. */
  summary: { topic: string; group: string | null; cause: string; letters: number; replayed: number; last: number | null; selectable: boolean }[];
  letters: Page<DeadLetter>;
  /** False: the topic has more than the 100,000 records that were read. */
  complete: boolean;
}
export interface DeadLetter {
  /** `PARTITION/OFFSET` in the dead-letter topic. */
  id: string;
  died: number | null;
  replayed: boolean;
  topic: string;
  partition: number | null;
  offset: number | null;
  group: string | null;
  attempts: number;
  /** It may have arrived all the same; replayed only with `uncertain`. */
  uncertain: boolean;
  cause: string;
  error: string;
  key: Data | null;
  value: Data | null;
}
/** `topics`: how many go to each. `uncertain`: how many were left out. `groups`: those that had failed. `withheld`: how many were left out because of `risks`, without `force`. */
export interface Replayed { replayed: number; topics: Record<string, number>; uncertain: number; groups: string[]; withheld: number; risks: string[]; notes: string[]; ends: string; /** Why letters were left out, and how to replay them. */ unverified: string | null; /** As in `DeadLetters`. */ complete: boolean }

export interface User { name: string; mechanisms: string[] }
export interface Acl {
  principal: string;
  host: string;
  permission: "allow" | "deny";
  /** all, read, write, create, delete, alter, describe, cluster_action, describe_configs, alter_configs, idempotent_write. */
  operation: string;
  /** topic, group, cluster, transactional_id. */
  resourceType: string;
  patternType: "literal" | "prefixed";
  name: string;
}
/** `entity` is `users/NAME`, `clients/NAME` or `users/NAME/clients/NAME`. Rates: producer_byte_rate, consumer_byte_rate and others. */
export interface Quota { entity: string; rates: Record<string, number> }
