// This module has the result types that differ from the generated messages, because their times are Dates.

import type * as changes from "./gen/liana/v1/changes";
import type * as counters from "./gen/liana/v1/counters";
import type * as graph from "./gen/liana/v1/graph";
import type * as sets from "./gen/liana/v1/sets";
import type { Edge, LabelCounts, QuotaStatus as QuotaMessage, Vertex } from "./gen/liana/v1/types";
import type * as jobs from "./gen/liana/v1/vertex";
import { type PreciseDate, toDate } from "./time";

type With<Message, Fields> = Omit<Message, keyof Fields> & Fields;
type OptionalDate = PreciseDate | undefined;

/** The time, properties, labels and expiry of an edge. `expireAt` is undefined if the edge does not expire. */
export type EdgeDetails = With<graph.EdgeDetails, { time: PreciseDate; expireAt: OptionalDate }>;
/** An edge with its details. */
export type StoredEdge = With<Edge, EdgeDetails & { src: Vertex; dst: Vertex }>;
/** The cost that writes may still have in the current period of a quota, and when that period ends. */
export type QuotaStatus = With<QuotaMessage, { resetAt: PreciseDate }>;
/** The result of a write. It has `quota` only if the write has one. */
export type WithQuota<Result> = With<Result, { quota?: QuotaStatus }>;
/** The state of a counter. `expireAt` is undefined if the counter does not expire. */
export type Counter = With<Omit<counters.Counter, "range" | "periods">, { expireAt: OptionalDate }>;
/** Consecutive periods of a metric. Period i starts `i * stepMs` after `since`. `until` may be in the future. */
export type PeriodRange = { since: PreciseDate; until: PreciseDate; stepMs: number };
/** The sum of a metric in the periods of `range`. */
export type WindowSum = { value: bigint; range: PeriodRange };
/** The number of edges whose time is at or after `since`, and before `until`, which may be in the future. */
export type PeriodCount = With<graph.PeriodCount, { since: PreciseDate; until: PreciseDate }>;
/** The number of edges of each type, and the sum of each metric. */
export type Totals = graph.GetTotalsResponse;
/** The top of a ranking. `since` is undefined if the ranking has no window. */
export type Ranking = With<graph.GetRankingResponse, { since: OptionalDate }>;
/** A vertex in the result of a set operation, with the time of its edge in each list that contains it. */
export type SetMember = With<sets.SetMember, { aTime: OptionalDate; bTime: OptionalDate }>;
/** One page of a set operation. `nextPageToken` is empty after the last page. */
export type SetPage = With<Omit<sets.CombineListsResponse, "count" | "limitReached">, { members: SetMember[] }>;
/** The size of a set. If `limitReached`, there may be more members, which a call with `nextPageToken` counts. */
export type MemberCount = Pick<sets.CombineListsResponse, "count" | "limitReached" | "nextPageToken">;
/** The first members of one intersection. */
export type Intersection = With<sets.IntersectManyResult, { members: SetMember[] }>;
/** A vertex that a call did not change. `reason` is "VERTEX_DELETING" or "VERTEX_BUSY". */
export type RejectedVertex = { vertex: Vertex; reason: string };
/**
 * The state of a vertex and the progress of its job. `startTime` is undefined if it has no job. The result of a call
 * for a list has no `vertex`. It names the vertices that have a running job in `unfinished`, and those that have a
 * conflicting one in `rejected`.
 */
export type VertexJob = With<
  jobs.VertexJob,
  { startTime: OptionalDate; unfinished: Vertex[]; rejected: RejectedVertex[] }
>;
/** The running background jobs. */
export type Jobs = With<jobs.ListJobsResponse, { vertices: VertexJob[] }>;
/** A committed change of an edge or a counter. Notify users only of changes whose `cause` is "APPLICATION". */
export type Change = With<
  changes.Change,
  { edge: StoredEdge | undefined; commitTime: PreciseDate; oldTime: OptionalDate; expireAt: OptionalDate }
>;
/**
 * A batch of changes. `resumeToken` resumes a watch after them. A session that starts from `token`, in any process,
 * reads their effects.
 */
export type WatchResponse = With<changes.WatchResponse, { changes: Change[] }>;

/** One row of a feed page. Each array is parallel to the field of the query that requested it. */
export interface VertexData {
  counts: bigint[];
  metrics: bigint[];
  metricWindows: WindowSum[];
  /** Whether the viewer has an edge of each type to the vertex. All are false if the query has no viewer. */
  viewerEdges: boolean[];
  /** Parallel to `viewerEdges` if the query sets `includeDetails`, and otherwise empty. A missing edge is undefined. */
  edgeDetails: (EdgeDetails | undefined)[];
  topLabels: LabelCounts[];
  newestNeighbors: Vertex[][];
}

export function dateUnlessZero(micros: bigint): OptionalDate {
  return micros === 0n ? undefined : toDate(micros);
}

export function toEdgeDetails(details: graph.EdgeDetails): EdgeDetails {
  return { ...details, time: toDate(details.time), expireAt: dateUnlessZero(details.expireAt) };
}

export function toEdge(edge: Edge): StoredEdge {
  return toEdgeDetails(edge) as StoredEdge;
}

export function withQuota<Result extends { quota?: QuotaMessage | undefined }>(result: Result): WithQuota<Result> {
  const { quota, ...rest } = result;
  return quota ? { ...rest, quota: { ...quota, resetAt: toDate(quota.resetAt) } } : rest;
}

export function toCounter({ counter, value, exists, expireAt }: counters.Counter): Counter {
  return { counter, value, exists, expireAt: dateUnlessZero(expireAt) };
}

export function toRanking(ranking: graph.GetRankingResponse): Ranking {
  return { ...ranking, since: dateUnlessZero(ranking.since) };
}

export function toMember(member: sets.SetMember): SetMember {
  const aTime = member.aTime === undefined ? undefined : toDate(member.aTime);
  const bTime = member.bTime === undefined ? undefined : toDate(member.bTime);
  return { ...member, aTime, bTime };
}

export function toJob(job: jobs.VertexJob): VertexJob {
  return { ...job, startTime: dateUnlessZero(job.startTime), unfinished: [], rejected: [] };
}

export function toChange(change: changes.Change): Change {
  return {
    ...change,
    edge: change.edge && toEdge(change.edge),
    commitTime: toDate(change.commitTime),
    oldTime: dateUnlessZero(change.oldTime),
    expireAt: dateUnlessZero(change.expireAt),
  };
}
