import { BinaryReader, WireType } from "@bufbuild/protobuf/wire";
import { type ServiceError, status } from "@grpc/grpc-js";
import type { VertexJob } from "./results";
import { toDate } from "./time";

/**
 * A failed call or batch item. A write has changed nothing, unless the error is an {@link OutcomeUnknownError} or an
 * {@link InversePendingError}.
 */
export class LianaError extends Error {
  /** The delay that the server suggested before a retry, or 0. */
  retryAfterMs = 0;

  constructor(
    message: string,
    /** The gRPC status code. It is UNKNOWN for a batch item. */
    readonly code: status,
    /** One of the stable reasons in docs/reference/errors.md. It is empty if no server responded. */
    readonly reason = "",
    /** Details, such as the `field` and `limit` of an invalid argument. */
    readonly metadata: Readonly<Record<string, string>> = {},
    options?: ErrorOptions,
  ) {
    super(message, options);
    this.name = new.target.name;
  }
}

/** The write may have been applied, or may still be applied. */
export class OutcomeUnknownError extends LianaError {}
/** The edge is durable, but the destination's incoming edges may not include it yet. Treat it as a success. */
export class InversePendingError extends LianaError {}
/** An argument is invalid. `metadata.field` names it. */
export class InvalidArgumentError extends LianaError {}
/** The edge does not exist. */
export class NotFoundError extends LianaError {}
/** The quota of the write is used up. The metadata has its `limit`. */
export class QuotaExceededError extends LianaError {
  /** What remains of the quota. It is less than the cost of the write, and so 0 for an edge. */
  get remaining(): bigint {
    return BigInt(this.metadata.remaining ?? 0);
  }

  /** When the next period of the quota starts. */
  get resetAt(): Date | undefined {
    return this.metadata.reset_at ? toDate(BigInt(this.metadata.reset_at)) : undefined;
  }
}
/** A condition of the write does not hold. */
export class ConditionFailedError extends LianaError {}
/** The edge list has reached a limit, such as max_out_degree. */
export class ListFullError extends LianaError {}
/** The edge has no room for another label. */
export class LabelLimitError extends LianaError {}
/** The time of the write is older than the conflicts.by_time period of its edge type. */
export class WriteTooOldError extends LianaError {}
/** A vertex is hidden or is being deleted. */
export class VertexInactiveError extends LianaError {}
/** A job cannot start, because the vertex has a different one. */
export class VertexBusyError extends LianaError {}
/** The API key is missing, is invalid or does not permit the call. */
export class UnauthorizedError extends LianaError {}
/**
 * The cluster was unreachable, overloaded or too slow, a shard is down, or too many calls waited. The call changed
 * nothing. The reason SHARD_STOPPED means that an operator must act.
 */
export class UnavailableError extends LianaError {}
/** The deadline passed while the call waited for a response or for a job. */
export class TimeoutError extends UnavailableError {}
/** The call's signal was aborted, or the client was closed. */
export class AbortError extends LianaError {}
/** A resume token is from another cluster, for example after a restore. */
export class WrongClusterError extends LianaError {}
/** A watch cannot resume, because its changes are no longer retained. */
export class ChangesTrimmedError extends LianaError {}

/** Some items of a batch failed. The other items were applied. */
export class BatchError<Result = unknown> extends Error {
  override readonly name = "BatchError";

  /** `results` has the result or the error of each item, in request order. */
  constructor(readonly results: readonly (Result | LianaError)[]) {
    const failed = results.filter((result) => result instanceof LianaError);
    super(`${failed.length} of ${results.length} items failed; the first error is: ${failed[0]?.message}`);
  }
}

/** Some vertices of a list have a conflicting job, and were skipped. The job runs for the others. */
export class VerticesRejectedError extends Error {
  override readonly name = "VerticesRejectedError";

  /** `job` is the job that has started. Its `rejected` lists the skipped vertices. */
  constructor(readonly job: VertexJob) {
    super(`the job has rejected ${job.rejected.length} of its vertices, the first with ${job.rejected[0]?.reason}`);
  }
}

const classByReason = new Map<string, typeof LianaError>([
  ["OUTCOME_UNKNOWN", OutcomeUnknownError],
  ["INVERSE_PENDING", InversePendingError],
  ["INVALID_FIELD", InvalidArgumentError],
  ["EDGE_NOT_FOUND", NotFoundError],
  ["QUOTA_EXCEEDED", QuotaExceededError],
  ["CONDITION_FAILED", ConditionFailedError],
  ["LIST_FULL", ListFullError],
  ["DEGREE_LIMIT_EXCEEDED", ListFullError],
  ["LABEL_LIMIT_EXCEEDED", LabelLimitError],
  ["WRITE_TOO_OLD", WriteTooOldError],
  ["VERTEX_HIDDEN", VertexInactiveError],
  ["VERTEX_DELETING", VertexInactiveError],
  ["VERTEX_BUSY", VertexBusyError],
  ["WRONG_CLUSTER", WrongClusterError],
  ["CHANGES_TRIMMED", ChangesTrimmedError],
  ["SHARD_STOPPED", UnavailableError], // A batch item has no code.
  ["DEADLINE_EXCEEDED", TimeoutError],
]);

const classByCode = new Map<status, typeof LianaError>([
  [status.INVALID_ARGUMENT, InvalidArgumentError],
  [status.NOT_FOUND, NotFoundError],
  [status.UNAUTHENTICATED, UnauthorizedError],
  [status.PERMISSION_DENIED, UnauthorizedError],
  [status.UNAVAILABLE, UnavailableError],
  [status.DEADLINE_EXCEEDED, TimeoutError],
]);

/** Returns an error of the class that fits its arguments. */
export function newError(message: string, code: status, reason = "", metadata: Record<string, string> = {}) {
  const retryable = metadata.retryable === "true" ? UnavailableError : undefined;
  const errorClass = classByReason.get(reason) ?? retryable ?? classByCode.get(code) ?? LianaError;
  return new errorClass(message, code, reason, metadata);
}

/** Reports whether the same request may succeed soon. The code decides only if the server has not. */
export function isTemporary({ code, metadata }: LianaError): boolean {
  return metadata.retryable === undefined ? code === status.UNAVAILABLE : metadata.retryable === "true";
}

export function invalid(field: string, problem: string): LianaError {
  return newError(`${field}: ${problem}`, status.INVALID_ARGUMENT, "INVALID_FIELD", { field });
}

export function unavailable(message: string): LianaError {
  return newError(message, status.UNAVAILABLE);
}

export function malformed(): LianaError {
  return newError("the server's response is malformed or has the wrong number of results", status.INTERNAL);
}

/** Returns the error of a batch item, with the same metadata as the error of a single write. */
export function itemError(
  reason: string,
  message: string,
  details?: { retryable: boolean; limit: bigint; resetAt: bigint },
  quota?: { remaining: bigint; resetAt: bigint },
): LianaError {
  const metadata: Record<string, string> = {};
  if (details?.retryable) metadata.retryable = "true";
  if (details?.limit) metadata.limit = String(details.limit);
  if (quota) metadata.remaining = String(quota.remaining);
  const resetAt = details?.resetAt || quota?.resetAt;
  if (resetAt) metadata.reset_at = String(resetAt);
  return newError(message, status.UNKNOWN, reason, metadata);
}

/** Converts an error of the gRPC library. */
export function fromGrpc({ code, details, metadata }: ServiceError): LianaError {
  const [encoded] = metadata.get("grpc-status-details-bin");
  if (encoded instanceof Uint8Array) return fromStatus(encoded);
  // The library reports some broken connections with other codes, which could suggest that the call had no effect.
  if (code === status.CANCELLED || /RST_STREAM|Bandwidth exhausted/.test(details)) return unavailable(details);
  const limit = /^grpc: received message larger than max \(\d+ vs\. (\d+)\)/.exec(details)?.[1];
  if (limit) return invalid("request", `the server accepts at most ${limit} bytes; send fewer items or shorter values`);
  return newError(details, code);
}

/** Decodes a google.rpc.Status with its ErrorInfo and RetryInfo. */
export function fromStatus(encoded: Uint8Array): LianaError {
  try {
    const message = new Fields(encoded);
    const detail = (type: string) =>
      message
        .messages(3)
        .find((any) => any.string(1).endsWith(`/google.rpc.${type}`))
        ?.messages(2)[0];
    const info = detail("ErrorInfo");
    const metadata = Object.fromEntries(info?.messages(3).map((entry) => [entry.string(1), entry.string(2)]) ?? []);
    const error = newError(message.string(2), message.number(1) || status.INTERNAL, info?.string(1), metadata);
    const delay = detail("RetryInfo")?.messages(1)[0];
    if (delay) error.retryAfterMs = delay.number(1) * 1e3 + delay.number(2) / 1e6;
    return error;
  } catch {
    return malformed();
  }
}

/** Reads a message by field number. It serves the few standard messages whose .proto files are not part of the API. */
export class Fields {
  readonly #numbers = new Map<number, number>();
  readonly #bytes: [number, Uint8Array][] = [];

  constructor(encoded: Uint8Array) {
    for (const reader = new BinaryReader(encoded); reader.pos < reader.len;) {
      const [field, type] = reader.tag();
      if (type === WireType.Varint) this.#numbers.set(field, Number(reader.int64()));
      else if (type === WireType.LengthDelimited) this.#bytes.push([field, reader.bytes()]);
      else reader.skip(type, field);
    }
  }

  number(field: number): number {
    return this.#numbers.get(field) ?? 0;
  }

  string(field: number): string {
    return new TextDecoder().decode(this.#bytes.find(([number]) => number === field)?.[1]);
  }

  messages(field: number): Fields[] {
    return this.#bytes.filter(([number]) => number === field).map(([, value]) => new Fields(value));
  }
}
