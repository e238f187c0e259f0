import { status } from "@grpc/grpc-js";
import { AbortError, invalid, type LianaError, TimeoutError } from "./errors";

/** The options of every call. */
export interface CallOptions {
  /** Ends the call with an AbortError, or with an OutcomeUnknownError if it is a write that may have been applied. */
  readonly signal?: AbortSignal | undefined;
  /** The time limit for all attempts together, up to 300,000. The default is that of the client. */
  readonly timeoutMs?: number | undefined;
}

/** The age after which the server no longer applies a writer's call. */
const maxTimeoutMs = 300_000;
const stalenessLimitMs = 86_400_000;
const minBackoffMs = 10;
/** Keeps the retry delay below half a second, so that a call completes soon after a leader election. */
const maxBackoffDoublings = 5;
/** After these errors another node may serve the call at once, so the suggested delay does not apply. */
const nodeReasons = ["STOPPING", "REPLICA_BEHIND", "SHARD_FAILED", "SHARD_DOWN"];

export function checkTimeout(timeoutMs: number): number {
  if (timeoutMs > 0 && timeoutMs <= maxTimeoutMs) return timeoutMs;
  throw invalid("timeoutMs", `must be greater than 0 and at most ${maxTimeoutMs}, got ${timeoutMs}`);
}

export function checkMaxStaleness(limitMs: number): number {
  if (limitMs === 0 || (Number.isInteger(limitMs) && limitMs >= 1000 && limitMs <= stalenessLimitMs)) return limitMs;
  throw invalid("maxStalenessMs", `must be 0, or an integer from 1000 to ${stalenessLimitMs}, got ${limitMs}`);
}

/** The calls of each signal. They share one listener, because Node.js warns about more than ten. */
const callsBySignal = new WeakMap<AbortSignal, Set<Call>>();

function abortCalls(this: AbortSignal): void {
  for (const call of callsBySignal.get(this) ?? []) call.end(abortError(this));
}

function abortError(signal: AbortSignal): LianaError {
  return new AbortError("the call was aborted", status.CANCELLED, "", {}, { cause: signal.reason });
}

function expire(call: Call): void {
  call.end(new TimeoutError("the deadline passed", status.DEADLINE_EXCEEDED));
}

/** Returns the delay that the server asks for before a retry. */
export function suggestedDelayMs(error: LianaError): number {
  return nodeReasons.includes(error.reason) ? 0 : error.retryAfterMs;
}

export type CallKind = "read" | "write" | "watch" | "internal";

/** The state of one call across its attempts. */
export class Call<Node = unknown> {
  readonly start = performance.now();
  deadline: number;
  retries = 0;
  /** The number of monitor ticks for which a response has been due. It is negative while none is expected. */
  waitedTicks = 0;
  /** How many attempts the client gave up because they may have reached a paused node behind a proxy. */
  abandoned = 0;
  retryAtOnce = false;
  /** Whether a node has answered with SHARD_DOWN. */
  shardDown = false;
  /** The node to which the latest attempt was sent, or undefined if it was not sent. */
  node: Node | undefined;
  /** The latest node that the call has used, which a retry avoids. */
  lastNode: Node | undefined;
  /** Fails the attempt or the delay that is in progress. */
  interrupt: ((error: LianaError) => void) | undefined;
  /** Why the call must not continue. */
  ended: LianaError | undefined;
  readonly #signal: AbortSignal | undefined;
  readonly #timer: NodeJS.Timeout;

  constructor(
    readonly kind: CallKind,
    timeoutMs: number,
    signal?: AbortSignal,
    readonly traceparent?: string,
  ) {
    if (signal?.aborted) throw abortError(signal);
    this.#signal = signal;
    if (signal) {
      signal.addEventListener("abort", abortCalls);
      callsBySignal.set(signal, (callsBySignal.get(signal) ?? new Set<Call>()).add(this));
    }
    this.deadline = this.start + timeoutMs;
    this.#timer = setTimeout(expire, timeoutMs, this);
  }

  get remainingMs(): number {
    return this.deadline - performance.now();
  }

  removeDeadline(): void {
    clearTimeout(this.#timer);
    this.deadline = Infinity;
  }

  end(error: LianaError): void {
    this.ended ??= error;
    this.interrupt?.(error);
  }

  /** The exponential delay before the next retry. */
  get backoffMs(): number {
    return this.retryAtOnce ? 0 : minBackoffMs << Math.min(this.retries, maxBackoffDoublings);
  }

  /** Waits for at least `ms`. It returns false if no time would be left for a retry. */
  async sleepWithJitter(ms: number): Promise<boolean> {
    if (ms === 0) return !this.ended;
    const delay = ms * (1 + Math.random() / 2);
    return delay < this.remainingMs && this.sleep(delay);
  }

  /** Waits, and returns false as soon as the call ends. */
  async sleep(ms: number): Promise<boolean> {
    this.node = undefined;
    if (this.ended) return false;
    let timer: NodeJS.Timeout | undefined;
    await new Promise((resolve) => (timer = setTimeout((this.interrupt = resolve), ms)));
    clearTimeout(timer);
    return !this.ended;
  }

  /** Returns the error to report if the last attempt failed with `error`. It explains a timeout better. */
  failure(error: LianaError): LianaError {
    return this.ended instanceof AbortError ? this.ended : error;
  }

  release(): void {
    clearTimeout(this.#timer);
    const calls = this.#signal && callsBySignal.get(this.#signal);
    if (calls?.delete(this) && calls.size === 0) this.#signal?.removeEventListener("abort", abortCalls);
  }
}
