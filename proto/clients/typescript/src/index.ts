export type * from "./api";
export type { CallOptions } from "./call";
export { Client, cookieName, type Session } from "./client";
export type { ReadOptions } from "./connection";
export {
  AbortError,
  BatchError,
  ChangesTrimmedError,
  ConditionFailedError,
  InvalidArgumentError,
  InversePendingError,
  LianaError,
  NotFoundError,
  OldTimelineError,
  OutcomeUnknownError,
  QuotaExceededError,
  TimeoutError,
  UnauthorizedError,
  UnavailableError,
} from "./errors";
export type { Change, WatchResponse } from "./gen/liana/v1/changes";
export type { Counter } from "./gen/liana/v1/counters";
export type { SetMember } from "./gen/liana/v1/sets";
export type { Condition, LabelCounts, Quota, Vertex } from "./gen/liana/v1/types";
export type { VertexJob } from "./gen/liana/v1/vertex";
export { type Id, type Input, toDate, vertex } from "./input";
export type { ClientOptions, TlsOptions } from "./pool";
