/** The part of a trace that propagates between processes. IDs are lower-case hex; '' means none. */
export interface Context {
  readonly traceId: string
  readonly spanId: string
  /** W3C's: bit 0 is *sampled*. */
  readonly flags: number
  readonly traceState: string
  readonly baggage: Readonly<Record<string, string>>
  /** False if the headers made no sampling decision, so the receiver makes it. */
  readonly isDecided: boolean
  /** Jaeger's and B3's debug flag, which forces sampling. */
  readonly isDebug: boolean
}

export type Format = 'w3c' | 'jaeger' | 'b3' | 'b3multi'
export declare const FORMATS: readonly Format[]
/** Headers as an object, a `Map`, `Headers` or pairs. */
export type Carrier = object

/** Returns the context of the first format that is present, with the baggage of all of them. */
export declare function extract(carrier: Carrier, formats?: readonly Format[]): Context | undefined
/** Writes the headers that continue a context into the carrier, and returns it. */
export declare function inject<T extends object>(context: Context | undefined, carrier?: T, formats?: readonly Format[]): T
/** True if there is a trace to continue. */
export declare function isValid(context: Context): boolean
