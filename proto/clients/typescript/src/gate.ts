import { status } from "@grpc/grpc-js";
import type { Call } from "./call";
import { UnavailableError } from "./errors";

const stalledAfterTicks = 8;
/** At this interval a call may exceed the limit, so that the calls to a dead shard cannot lock out all others. */
const excessIntervalTicks = 8;
/** A scout should have enough time left to get its answer. */
const minScoutMs = 1000;

/**
 * Lets calls wait together during an outage, and limits their number.
 *
 * The client is stalled if calls have been pending for a second and none got a conclusive answer. Calls that need a
 * retry then wait here. One of them, the scout, tries on each monitor tick, and any conclusive answer releases all.
 */
export class Gate {
  readonly #limit: number;
  /** The waiting calls in order of arrival, with the functions that resume them. */
  readonly #waiting = new Map<Call, () => void>();
  #pending = 0;
  #unansweredTicks = 0;
  #anyHealthy = true;
  /** Whether a new call may still try in this tick. The pending calls may all need a dead shard that it does not. */
  #newScout = false;
  #ticksSinceExcess = 0;

  constructor(limit: number) {
    this.#limit = limit;
  }

  get stalled(): boolean {
    return this.#unansweredTicks >= stalledAfterTicks;
  }

  /** Throws if a new call would exceed the limit. */
  checkLimit(): void {
    if (!this.stalled || this.#pending < this.#limit) return;
    if (this.#anyHealthy && this.#ticksSinceExcess >= excessIntervalTicks) {
      this.#ticksSinceExcess = 0;
      return;
    }
    const message =
      `the cluster is not answering, and the limit of ${this.#limit} waiting calls is reached; ` +
      "try again later or raise maxWaitingCalls";
    throw new UnavailableError(message, status.UNAVAILABLE, "TOO_MANY_WAITING_CALLS", { limit: String(this.#limit) });
  }

  addPending(delta: 1 | -1): void {
    this.#pending += delta;
  }

  /** Reports whether a call may make its first attempt without waiting. */
  allowFirstAttempt(): boolean {
    if (!this.stalled || this.#anyHealthy) return true;
    const allowed = this.#newScout;
    this.#newScout = false;
    return allowed;
  }

  /** Waits until the call may try again. It returns false as soon as the call ends. */
  async wait(call: Call): Promise<boolean> {
    call.node = undefined;
    if (call.ended) return false;
    await new Promise<void>((resolve) => {
      this.#waiting.set(call, resolve);
      call.interrupt = () => this.#release(call);
    });
    return !call.ended;
  }

  /** Records a result that a retry would not change. */
  answered(): void {
    this.#unansweredTicks = 0;
    this.releaseUnlessStalled();
  }

  releaseUnlessStalled(): void {
    if (this.stalled || this.#waiting.size === 0) return;
    for (const call of this.#waiting.keys()) this.#release(call);
  }

  /** A node is healthy if it is serving and responds. */
  tick(anyConnected: boolean, anyHealthy: boolean): void {
    this.#unansweredTicks = this.#pending > 0 ? this.#unansweredTicks + 1 : 0;
    this.#ticksSinceExcess = this.stalled ? this.#ticksSinceExcess + 1 : 0;
    this.#anyHealthy = anyHealthy;
    this.#newScout = true;
    if (!anyConnected) return;
    this.releaseUnlessStalled();
    let scout: Call | undefined;
    for (scout of this.#waiting.keys()) {
      if (scout.remainingMs >= minScoutMs) break;
    }
    if (scout) this.#release(scout);
  }

  #release(call: Call): void {
    this.#waiting.get(call)?.();
    this.#waiting.delete(call);
  }
}
