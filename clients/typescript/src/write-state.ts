import { status } from "@grpc/grpc-js";
import type { Call } from "./call";
import { InversePendingError, isTemporary, LianaError, OutcomeUnknownError } from "./errors";

/** How far a write is known to have gotten. */
const enum Progress {
  NotApplied,
  MaybeApplied,
  InversePending,
  Applied,
}

/** The server remembers these errors for the ID of a write, and so returns them for every attempt. */
const storedReasons = [
  "QUOTA_EXCEEDED",
  "DEGREE_LIMIT_EXCEEDED",
  "EDGE_NOT_FOUND",
  "LABEL_LIMIT_EXCEEDED",
  "CONDITION_FAILED",
  "WRITE_TOO_OLD",
];
const ambiguousReasons = ["OUTCOME_UNKNOWN", "CONNECTION_LOST", "INTERNAL", "DEADLINE_EXCEEDED", "CANCELED"];
/** These codes are ambiguous if gRPC, a proxy or this client produced the error. */
const ambiguousCodes = [
  status.UNAVAILABLE,
  status.UNKNOWN,
  status.INTERNAL,
  status.DEADLINE_EXCEEDED,
  status.CANCELLED,
];

/** Reports whether repeating a write could give a better result than `error`. */
export function canRetry(error: LianaError): boolean {
  if (error instanceof OutcomeUnknownError) return error.metadata.cause !== "call_expired";
  return isTemporary(error) || error instanceof InversePendingError;
}

/** Accumulates the results of all attempts of a write or a batch item. */
export class WriteState<Result> {
  progress = Progress.NotApplied;
  /** The error of the latest attempt, unless the write has been applied. */
  error: LianaError | undefined;
  #best: Result | InversePendingError | undefined;

  get unapplied(): boolean {
    return this.progress === Progress.NotApplied;
  }

  /** `sent` tells whether the attempt may have reached a node. */
  record(result: Result | LianaError, sent: boolean): void {
    if (this.progress === Progress.Applied) return;
    if (!(result instanceof LianaError)) {
      this.progress = Progress.Applied;
      this.error = undefined;
      this.#best = result;
      return;
    }

    if (this.error && storedReasons.includes(this.error.reason)) return; // The batch was repeated for other items.
    this.error = result;
    if (result instanceof InversePendingError) {
      this.progress = Progress.InversePending;
      this.#best = result;
    } else if (this.progress !== Progress.InversePending) {
      const ambiguous = result.reason ? ambiguousReasons.includes(result.reason) : ambiguousCodes.includes(result.code);
      if (storedReasons.includes(result.reason)) this.progress = Progress.NotApplied;
      else if (sent && ambiguous) this.progress = Progress.MaybeApplied;
    }
  }

  result(call: Call): Result | LianaError {
    if (this.progress >= Progress.InversePending) return this.#best!;
    const cause = storedReasons.includes(this.error!.reason) ? this.error! : call.failure(this.error!);
    if (this.unapplied || cause instanceof OutcomeUnknownError) return cause;
    const message = `the write may or may not have been applied; last error: ${cause.message}`;
    return new OutcomeUnknownError(message, status.UNKNOWN, "OUTCOME_UNKNOWN", {}, { cause });
  }
}

/**
 * Returns the error of the first item to retry, or undefined if the batch must not be sent again. The server
 * deduplicates items by their index, so a batch is resent whole or not at all. It is not resent if that could apply an
 * item after a later item with the same key.
 */
export function findRetry(items: readonly WriteState<unknown>[], keys: readonly string[]): LianaError | undefined {
  const isRetryable = ({ error }: WriteState<unknown>) => error !== undefined && canRetry(error);
  const first = items.find(isRetryable);
  if (!first) return undefined;
  const later = new Map<string, Progress>();
  for (let i = items.length - 1; i >= 0; i--) {
    const item = items[i]!;
    const furthest = later.get(keys[i]!) ?? Progress.NotApplied;
    if (isRetryable(item) && item.progress < Progress.InversePending && item.progress < furthest) return undefined;
    if (item.progress > furthest) later.set(keys[i]!, item.progress);
  }
  return first.error;
}
