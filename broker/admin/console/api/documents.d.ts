// The fields of the admin API that the console reads. `/v1/openapi.json` describes them.

export interface MissingBroker {
  broker: string
  reason: string
}

export interface ClusterAnswer {
  missing: MissingBroker[]
}

export interface Caller {
  name: string
  role: 'admin' | 'readOnly'
}

export interface Overview extends ClusterAnswer {
  cluster: string
  broker: string
  partitionGroups: number
  brokers: Broker[]
}

export interface Broker {
  status: BrokerStatus
  uptimeMs: number
  counters: Counters
  gauges: Record<'subscriptions' | 'sessions' | 'backlog' | 'retained' | 'memoryBytes', number>
  acknowledgementLatency: Histogram
  deliveryLatency: Histogram
  bridges: Bridge[]
}

export interface Counters {
  connectionsOpened: number
  messagesReceived: number
  messagesSent: number
  messagesDropped: number
  bytesReceived: number
  bytesSent: number
  cpuMs: number
}

export interface Histogram {
  boundsMicros: number[]
  cumulativeCounts: number[]
  count: number
}

export interface BrokerStatus {
  member: string
  version: string
  incarnation: string
  ready: boolean
  waitingFor: string[]
  connections: number
  partitionGroups: { group: number, epoch: number, serving: boolean }[]
  members: { member: string, state: string, reachable: boolean }[]
  troubles: { affected: string, numbers?: number[], since: string, reason: string }[]
  store?: { kind: string, state: string, reason?: string, version?: string, replicas?: number, warnings?: string[] }
}

export interface BridgePart {
  name: string
  state: 'standby' | 'paused' | 'running' | 'connecting' | 'failing'
  backlog: number
  backlogAgeMs: number
  error?: string
}

export interface Bridge extends BridgePart {
  lastError?: { time: string, reason: string }
  topics: BridgePart[]
  tasks: BridgePart[]
  deadLetters: { time: string, topic: string, clientId: string, reason: string }[]
}

export interface Finding {
  kind: string
  subject: string
  count: number
  summary: string
  evidence: string[]
  remedy: string
}

export interface Lag {
  messages: number
  bytes: number
  ageSecs: number
}

export interface Subscription {
  filter: string
  qos: number
  noLocal: boolean
  retainAsPublished: boolean
  identifier?: number
}

export interface ClientSummary {
  clientId: string
  user?: string
  address: string
  port: number
  listener: string
  protocolVersion: string
  broker: string
  connectedTime: string
  keepAliveSecs: number
  persistent: boolean
  subscriptionCount: number
  inFlight: number
  queued: number
  queuedBytes: number
  blocked: boolean
  backlog?: Lag
}

export interface Client extends ClientSummary {
  receiveMaximum: number
  willTopic?: string
  subscriptions: Subscription[]
}

export interface ClientEvent {
  kind: string
  time: string
  lastTime: string
  count: number
  broker: string
  reason: string
  address?: string
  topic?: string
  rule?: string
}

export interface Ban {
  id: string
  kind: string
  value: string
  reason: string
  author: string
  createTime: string
  expiryTime: string
}

export interface Queue {
  lag: Lag
  inFlight: number
  unacknowledged: number
  redeliveries: number
  dropped: Record<string, number>
}

export interface Session extends Queue {
  clientId: string
  connected: boolean
  host?: string
  expirySecs?: number
  createdTime: string
  disconnectedTime?: string
  lastAcknowledgementTime?: string
  subscriptionCount: number
  subscriptions?: Subscription[]
}

export interface Group {
  name: string
  shareName: string
  filter: string
  strategy?: string
  members: { clientId: string, host: string }[]
  queue?: Queue
  endTime?: string
}

export interface TopicNode {
  name: string
  topic: string
  hasChildren: boolean
  lastPublishTime?: string
  retained?: { payloadBytes: number, text?: string }
}

export interface Retained {
  qos: number
  publisher: string
  publishTime: string
  expiryTime?: string
  payloadBytes: number
  payloadBase64: string
  payloadText?: string
  properties?: { contentType?: string, responseTopic?: string, userProperties?: { name: string, value: string }[] }
}

export interface Message {
  publisher: string
  qos?: number
  retain?: boolean
  payloadBytes?: number
  payloadText?: string
  payloadBase64?: string
}

export interface TailMessage extends Message {
  type: 'message'
  time: string
  topic: string
}

export interface Trace {
  id: string
  client?: string
  filter?: string
  payloads: boolean
  startedAt: string
  endsAt: string
  running: boolean
}

export interface TraceEntry {
  time: string
  broker: string
  kind: string
  client: string
  topic?: string
  detail?: string
  message?: Message
}

export interface TracePage extends ClusterAnswer {
  trace: Trace
  entries: TraceEntry[]
  skipped: number
  next: string
  more: boolean
}

export interface StreamDefinition {
  name: string
  filters: string[]
  key: string
  partitions: number
  deliveries: string | number
  visibilityTimeout: string
  retention?: { time?: string, bytes?: number }
  hotBytes: number
  archive?: object
}

export interface StreamPartition {
  partition: number
  owner?: string
  hotMessages: number
  hotBytes: number
  archivedMessages: number
  archivedBytes: number
  trouble?: string
}

export interface Consumer {
  name: string
  lag: number
  unfinished: number
  highestAttempt: number
  lastActiveAt?: string
}

export interface StreamMessage extends Message {
  id: string
  sentAt: string
  payload?: string
  topic: string
}

export interface Explanation extends ClusterAnswer {
  client: string
  topic: string
  outcome: 'delivered' | 'pending' | 'notDelivered' | 'unknown'
  summary: string
  remedy?: string
  message?: { time: string, publisher: string, broker: string, qos: number, bytes: number }
  links: { name: string, state: 'ok' | 'broken' | 'pending' | 'unknown' | 'skipped', evidence: string[] }[]
  gaps: string[]
}

export type TailLine =
  | TailMessage
  | { type: 'started' | 'heartbeat', missing: MissingBroker[] }
  | { type: 'skipped', count: number }
  | { type: 'ended', reason: string }
