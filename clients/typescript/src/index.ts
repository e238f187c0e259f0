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
  LabelLimitError,
  LianaError,
  ListFullError,
  NotFoundError,
  OutcomeUnknownError,
  QuotaExceededError,
  TimeoutError,
  UnauthorizedError,
  UnavailableError,
  VertexBusyError,
  VertexInactiveError,
  VerticesRejectedError,
  WriteTooOldError,
  WrongClusterError,
} from "./errors";
export type { EdgeField } from "./gen/liana/v1/graph";
export type { Cause, Condition, LabelCounts, Quota, Vertex } from "./gen/liana/v1/types";
export { type Id, type Input, vertex } from "./input";
export type { CallObserver, ObservedCall } from "./observer";
export type { ClientOptions, TlsOptions } from "./pool";
export type {
  Change,
  Counter,
  EdgeDetails,
  Intersection,
  Jobs,
  MemberCount,
  PeriodCount,
  PeriodRange,
  QuotaStatus,
  Ranking,
  RejectedVertex,
  SetMember,
  SetPage,
  StoredEdge,
  Totals,
  VertexData,
  VertexJob,
  WatchResponse,
  WindowSum,
  WithQuota,
} from "./results";
export { type PreciseDate, toDate, toMicros } from "./time";
