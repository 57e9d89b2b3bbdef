/** The result of a call. Safe to ignore, because losses are counted. */
export type Outcome = 'queued' | 'sampled_out' | 'dropped' | 'oversize' | 'off'
export declare const Outcome: Readonly<{
  QUEUED: 'queued'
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

export interface Config {
  /** The listener's HTTP intake, `https://host:port`. Default: the page's own origin. */
  url?: string
  /** The logger to post to. The listener must allow it without a token. */
  logger: string
  /** The default severity of messages. Default 6. */
  severity?: Severity | SeverityWord
  /** The default type of messages. Default `metlog`. */
  type?: string
  /** Fields of each message: an object or a `Map`. */
  fields?: object
  /** Queue capacity. Messages beyond it are dropped and counted. Default 256 KiB. */
  queueBytes?: number
  /** Maximum request size. Default 16 KiB; at most 63 KiB. */
  batchBytes?: number
  /** The batching interval. Default 2,000. */
  intervalMs?: number
  /** Names, or `*`. */
  disabledTimers?: string | readonly string[]
}

export interface MessageOptions {
  type?: string
  tokens?: Iterable<unknown>
  /** An object or a `Map`. */
  fields?: object
  /** Anything that is no severity becomes the field `severity`. */
  severity?: Severity | SeverityWord | number | (string & {})
  /** A `Date`, or milliseconds since 1970. */
  timestamp?: Date | number
}

export interface Stats {
  queued: number
  dropped: number
  oversize: number
  /** The part of `dropped` that the listener rejected permanently. */
  refused: number
  posts: number
  beacons: number
  sendErrors: number
}

/** The result of a wrapped function: any thenable becomes a promise. */
export type Settled<T> = T extends PromiseLike<unknown> ? Promise<Awaited<T>> : T

export interface Timer {
  /** Sends and returns the elapsed milliseconds. */
  stop(): number
}

/** The configuration is invalid. The message names the option. */
export declare class ConfigError extends Error {}

export declare class Client {
  constructor(config?: Config)
  configure(config: Config): void
  send(tokens: readonly string[], payload?: unknown, fields?: object): Outcome
  message(payload?: unknown, options?: MessageOptions): Outcome
  /** Increments the counter `<logger>.<name>`. */
  incr(name: string, count?: number | bigint, rate?: number): Outcome
  count(name: string, count: number | bigint, rate?: number): Outcome
  decr(name: string, count?: number, rate?: number): Outcome
  timing(name: string, milliseconds: number, rate?: number): Outcome
  timer(name: string, rate?: number): Timer
  time<T>(name: string, run: () => T, rate?: number): Settled<T>
  /** Posts the queue. Resolves to true once the listener has all of it on disk, or else to false. */
  flush(): Promise<boolean>
  close(): Promise<boolean>
  stats(): Stats
}

/** The page-wide client behind the functions below. */
export declare const client: Client
/** Configures and returns the default client. Throws a `ConfigError` for invalid options. */
export declare function init(config: Config): Client

export declare const send: Client['send']
export declare const message: Client['message']
export declare const incr: Client['incr']
export declare const count: Client['count']
export declare const decr: Client['decr']
export declare const timing: Client['timing']
export declare const timer: Client['timer']
export declare const time: Client['time']
export declare const flush: Client['flush']
export declare const close: Client['close']
export declare const stats: Client['stats']

declare const metlog: Omit<typeof import('./browser.mjs'), 'default'>
export default metlog
