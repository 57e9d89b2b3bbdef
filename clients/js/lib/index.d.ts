import type { Context } from './propagation'

/** The result of a call. Safe to ignore, because losses are counted. */
export type Outcome = 'queued' | 'filtered' | 'sampled_out' | 'dropped' | 'oversize' | 'off'
export declare const Outcome: Readonly<{
  QUEUED: 'queued'
  FILTERED: 'filtered'
  SAMPLED_OUT: 'sampled_out'
  DROPPED: 'dropped'
  OVERSIZE: 'oversize'
  OFF: 'off'
}>

/** Syslog's severity: 0 (emergency) to 7 (debug). */
export type Severity = 0 | 1 | 2 | 3 | 4 | 5 | 6 | 7

/** A severity as a word. */
export type SeverityWord =
  | 'emergency' | 'alert' | 'critical' | 'fatal' | 'error'
  | 'warning' | 'warn' | 'notice' | 'info' | 'debug' | 'trace'

export interface Filters {
  severityMax?: Severity | SeverityWord
  typeBlacklist?: Iterable<string>
  typeWhitelist?: Iterable<string>
  typeSeverityMax?: Record<string, Severity | SeverityWord>
}

export interface Config {
  /** The listener's name or IP address, without a port, for messages and statsd values. Default `127.0.0.1`. */
  host?: string
  /** `host:port` or `stderr`; each message goes to all of them. Default: port 5565 of `host`. */
  destinations?: string | Captured | Iterable<string | Captured>
  /** False: no statsd is sent. A client without it follows the default client's, or else `METLOG_STATSD`. */
  statsd?: boolean
  /** Default: port 8125 of `host`, or else of the first destination's host. */
  statsdDestination?: string | Captured
  /** `sync`: each statsd name becomes `sync.<name>`. */
  statsdPrefix?: string
  statsdDatagramBytes?: number
  /** The name of the service or component. */
  logger?: string
  /** The version of the service, sent with each message and span. A new one is a deploy. */
  serviceVersion?: string
  /** Fields of each message: an object or a `Map`. They are merged with those of `METLOG_FIELDS`. */
  fields?: object
  /** The default severity of messages. Default 6. */
  severity?: Severity | SeverityWord
  /** The default type of messages. Default `metlog`. */
  type?: string
  hostname?: string
  /** A hard limit. If unset, batches have 1,432 bytes and a long message up to 65,507. */
  datagramBytes?: number
  /** Queue capacity. Default 1 MiB. */
  queueBytes?: number
  keyId?: string
  /** With `keyId`: datagrams of messages are signed. */
  key?: string | Uint8Array
  /** Names, or `*`. */
  disabledTimers?: string | Iterable<string>
  filters?: Filters
  /** The fraction of new traces to sample. Default 1. */
  sampling?: number
  /** How long `flush` and `close` wait. Default 1,000. */
  flushTimeoutMs?: number
  /** How long an exiting process waits. Default 250. */
  exitTimeoutMs?: number
  /** False: SIGTERM and SIGINT do not flush. Default true. */
  handleSignals?: boolean
}

export interface MessageOptions {
  type?: string
  tokens?: Iterable<unknown>
  /** An object or a `Map`. Nested values get dotted keys. */
  fields?: object
  /** Anything that is no severity becomes the field `severity`. */
  severity?: Severity | SeverityWord | number | (string & {})
  logger?: string
  /** A `Date`, or milliseconds since 1970. */
  timestamp?: Date | number
}

export interface MetricOptions {
  /** The fraction of calls that are sent. Default 1. */
  rate?: number
  /** An object, a `Map`, or a list of pairs or of strings such as `region:eu`. */
  tags?: object
}

export interface Stats {
  queued: number
  statsdQueued: number
  filtered: number
  dropped: number
  oversize: number
  datagrams: number
  statsdDatagrams: number
  sendErrors: number
}

/** The result of a wrapped function: any thenable becomes a promise. */
export type Settled<T> = T extends PromiseLike<unknown> ? Promise<Awaited<T>> : T

export interface Timer {
  /** Sends and returns the elapsed milliseconds. */
  stop(): number
}

export interface SpanOptions {
  kind?: 'internal' | 'server' | 'client' | 'producer' | 'consumer'
  attributes?: object
  /** A context from `extract` in `metlog/propagation`. Default: the current span. */
  parent?: Context
}

/** One timed operation in a trace. */
export declare class Span {
  readonly context: Context
  readonly isRecording: boolean
  name: string
  set(key: string, value: unknown): this
  set(attributes: object): this
  event(name: string, attributes?: object): this
  link(context: Context, attributes?: object): this
  status(status: 'ok' | 'error' | 'unset', message?: string): this
  exception(error: unknown, attributes?: Record<string, unknown>): this
  /** Runs a function with this span as the current one. */
  run<T>(inside: () => T): T
  /** Ends the span, and sends it. */
  end(): void
}

/** A message that was sent. Its values are texts, as they are stored. */
export interface Message {
  /** Microseconds since 1970. */
  timestamp: number
  type: string
  logger: string
  severity: Severity
  tokens: string[]
  payload: string
  fields: Record<string, string>
  hostname: string
  pid: number
}

/** A destination for tests: collects datagrams instead of sending them. */
export declare class Captured {
  datagrams: Buffer[]
  /** The messages, in the order in which they were sent. */
  messages(): Message[]
  /** The statsd lines, such as `logins:1|c`, in the order in which they were sent. */
  statsdLines(): string[]
}

/** The configuration is invalid. The message names the option. */
export declare class ConfigError extends Error {}

export declare class Client {
  constructor(config?: Config)
  configure(config: Config): void
  send(tokens: readonly string[], payload?: unknown, fields?: object): Outcome
  message(payload?: unknown, options?: MessageOptions): Outcome
  incr(name: string, count?: number | bigint, rate?: number | MetricOptions): Outcome
  decr(name: string, count?: number, rate?: number | MetricOptions): Outcome
  count(name: string, count: number | bigint, rate?: number | MetricOptions): Outcome
  gauge(name: string, value: number | bigint, rate?: number | MetricOptions): Outcome
  gaugeDelta(name: string, delta: number | bigint): Outcome
  timing(name: string, milliseconds: number, rate?: number | MetricOptions): Outcome
  histogram(name: string, value: number, rate?: number | MetricOptions): Outcome
  set(name: string, member: unknown, rate?: number | MetricOptions): Outcome
  timer(name: string, rate?: number | MetricOptions): Timer
  time<T>(name: string, run: () => T, rate?: number | MetricOptions): Settled<T>
  /** Begins a span; `end()` sends it. */
  span(name: string, options?: SpanOptions): Span
  /** Runs a sync or async function in a new span, and returns its result. */
  trace<T>(name: string, run: (span: Span) => T): Settled<T>
  trace<T>(name: string, options: SpanOptions, run: (span: Span) => T): Settled<T>
  flush(timeoutMs?: number): Promise<boolean>
  close(): Promise<boolean>
  stats(): Stats
}

/** The process-wide client behind the functions below. */
export declare const client: Client
/** Configures and returns the default client. Throws a `ConfigError` for invalid options. */
export declare function init(config?: Config): Client

export declare const send: Client['send']
export declare const message: Client['message']
export declare const incr: Client['incr']
export declare const decr: Client['decr']
export declare const count: Client['count']
export declare const gauge: Client['gauge']
export declare const gaugeDelta: Client['gaugeDelta']
export declare const timing: Client['timing']
export declare const histogram: Client['histogram']
export declare const set: Client['set']
export declare const timer: Client['timer']
export declare const time: Client['time']
export declare const span: Client['span']
export declare const trace: Client['trace']
/** Returns the current span's context, for injecting into a request. */
export declare function currentContext(): Context | undefined
/** Returns the current span's IDs as the fields of a log record, such as for pino's `mixin`. */
export declare function traceFields(): { trace_id?: string; span_id?: string }
/** Returns the current scope's fields and the current span's IDs, for a log record such as in pino's `mixin`. */
export declare function contextFields(): Record<string, string>
/** Runs a sync or async function, whose messages get these fields, and returns its result. */
export declare function scope<T>(fields: object, run: () => T): T
/** Adds fields for the rest of the current request or scope. `null` removes one. Outside a scope, it only warns once. */
export declare function bind(fields: object): void
/** For tests: runs a sync or async function, and resolves to what all clients would have sent meanwhile. */
export declare function capture(run: (sent: Captured) => unknown): Promise<Captured>
export declare const flush: Client['flush']
export declare const close: Client['close']
export declare const stats: Client['stats']
