import { status } from "@grpc/grpc-js";
import { UnavailableError } from "./errors";

const stalledAfterTicks = 8;

/**
 * Bounds the calls that pile up while the client is stalled, which means that calls have been pending for a second and
 * none has had a conclusive answer.
 */
export class CallLimit {
  readonly #limit: number;
  #pending = 0;
  #unansweredTicks = 0;

  constructor(limit: number) {
    this.#limit = limit;
  }

  /** Throws if a new call would exceed the limit. */
  check(): void {
    if (this.#unansweredTicks < stalledAfterTicks || this.#pending < this.#limit) return;
    const message =
      `the cluster is not answering, and the limit of ${this.#limit} waiting calls is reached; ` +
      "try again later or raise maxWaitingCalls";
    throw new UnavailableError(message, status.UNAVAILABLE, "TOO_MANY_WAITING_CALLS", { limit: String(this.#limit) });
  }

  addPending(delta: 1 | -1): void {
    this.#pending += delta;
  }

  /** Records a result that a retry would not change. */
  answered(): void {
    this.#unansweredTicks = 0;
  }

  tick(): void {
    this.#unansweredTicks = this.#pending > 0 ? this.#unansweredTicks + 1 : 0;
  }
}
