import { status } from "@grpc/grpc-js";
import type { CallOptions } from "./call";
import type { Batch, Connection, Method, ReadOptions } from "./connection";
import { invalid, itemError, malformed, TimeoutError, VerticesRejectedError } from "./errors";
import { ChangesDefinition, type WatchRequest } from "./gen/liana/v1/changes";
import * as counters from "./gen/liana/v1/counters";
import * as graph from "./gen/liana/v1/graph";
import type * as sets from "./gen/liana/v1/sets";
import type { ReachedVertex, TraverseEnd, TraverseRequest, TraverseResponse } from "./gen/liana/v1/traverse";
import type { Edge, LabelCounts, VertexBatch } from "./gen/liana/v1/types";
import * as jobs from "./gen/liana/v1/vertex";
import { type Id, type Input, vertex } from "./input";
import { unpackEdges } from "./packed";
import { readPage, toWindowSum } from "./page";
import {
  type Counter,
  type EdgeDetails,
  type Intersection,
  type Jobs,
  type MemberCount,
  type PeriodCount,
  type Ranking,
  type SetMember,
  type SetPage,
  type StoredEdge,
  toChange,
  toCounter,
  toEdge,
  toEdgeDetails,
  toJob,
  toMember,
  toRanking,
  type Totals,
  type VertexData,
  type VertexJob,
  type WatchResponse,
  type WindowSum,
  type WithQuota,
  withQuota,
} from "./results";
import { toDate } from "./time";
import type { Tracker } from "./tracker";

/** A vertex as an argument. */
export type VertexInput = { readonly type: string; readonly id: Id };
/** Identifies an edge. */
export type EdgeKey = { readonly src: VertexInput; readonly type: string; readonly dst: VertexInput };
/** An edge to write. It may also have `time`, `properties`, `labels` and `expireAt`. */
export type EdgeInput = EdgeKey & Input<Omit<Edge, keyof EdgeKey>>;
/** Selects the edges of one type at a vertex. They are the outgoing ones, unless `direction` is "IN". */
export type List = { readonly vertex: VertexInput; readonly type: string };
/** Identifies a counter. */
export type CounterKey =
  | { readonly vertex: VertexInput; readonly metric: string }
  | { readonly key: string }
  | { readonly binaryKey: Uint8Array };
/** One item of `mutateEdges`. */
export type Mutation = EdgeInput & { readonly op: "ADD" | "DELETE" | "UPDATE" | "UPSERT" } & Input<
    Pick<graph.Mutation, "quota" | "conditions" | "updateMask">
  >;
/** One item of `batchIncrBy`. */
export type Increment = { readonly counter: CounterKey; readonly delta: bigint | number } & Input<
  Omit<counters.Increment, "counter" | "delta">
>;
/**
 * A time range of a metric that keeps periods. `lastMs` starts it that long before each call, so use it instead of
 * `window.since` in a constant. A window without a start has all periods that are kept, and one that starts before them
 * is rejected. A start without an end selects the periods that begin at or after it, or else the current one. Any
 * other bound in the past must be the start of a period.
 */
export type MetricWindow = { readonly metric: string; readonly lastMs?: number | undefined } & Input<
  Pick<graph.MetricWindow, "window">
>;
/**
 * Divides time into the periods of a time zone, which is UTC by default. `timeZone` is an IANA name, such as
 * "Europe/Berlin". For a fixed zone, set `utcOffsetSeconds` instead. `weekStart` is a day such as "sunday".
 */
export type Calendar = { readonly step: "HOUR" | "DAY" | "WEEK" | "MONTH" } & Input<Omit<graph.Calendar, "step">>;

/** The result of one mutation. `changed` is false if the edge was already in the requested state. */
export type MutationResult = WithQuota<{ changed: boolean; previousLabel: string }>;
/** The result of an increment. `changed` is false if the sum would have crossed a bound. */
export type IncrementResult = WithQuota<{ value: bigint; changed: boolean }>;

/** The fields of a generated request, without those that the client or another argument sets, and the call options. */
export type Query<Request, Without extends string = never> = Input<Omit<Request, Without | "consistency">> &
  ReadOptions;
/** See {@link Query}. */
export type Options<Request, Without extends string = never> = Input<Omit<Request, Without | "token" | "writer">> &
  CallOptions;

/** The options of the calls that read jobs. With `type`, they describe only jobs that clear lists of that edge type. */
export type JobOptions = Options<jobs.GetVertexJobRequest, "vertex" | "vertices">;
/** The options of the calls that wait for jobs. */
export type WaitOptions = JobOptions & {
  /** If the job still runs after this time, the wait fails with a TimeoutError. By default, it has no limit. */
  readonly maxWaitMs?: number | undefined;
};

function methodsOf<Methods extends Record<string, { name: string }>>(service: { fullName: string; methods: Methods }) {
  const entries = Object.entries(service.methods).map(([key, method]) => {
    const fullName = `${service.fullName}/${method.name}`;
    const text = `/${fullName}`;
    return [key, { ...method, fullName, path: { text, bytes: Buffer.from(text) } }];
  });
  return Object.fromEntries(entries) as {
    [Name in keyof Methods]: Methods[Name] & Pick<Method<never, never>, "fullName" | "path">;
  };
}

const graphRpc = methodsOf(graph.GraphDefinition);
const counterRpc = methodsOf(counters.CountersDefinition);
const changesRpc = methodsOf(ChangesDefinition);

const mutationBatch: Batch<graph.MutateEdgesRequest, graph.MutateEdgesResponse, MutationResult> = {
  keys: ({ mutations }) => mutations.map(({ srcId }) => srcId),
  results({ outcomes, errors, previousLabels, quotas }) {
    const errorByIndex = new Map(errors.map((error) => [error.index, error]));
    return outcomes.map((outcome, i) => {
      const quota = quotas[i];
      if (outcome === "CHANGED" || outcome === "UNCHANGED") {
        return withQuota({ changed: outcome === "CHANGED", previousLabel: previousLabels[i] ?? "", quota });
      }
      const error = errorByIndex.get(i);
      const message = error?.message ?? outcome;
      if (outcome === "FAILED") return itemError(error?.reason || "UNREACHABLE", message, error, quota);
      return itemError(outcome === "INVERSE_PENDING" ? outcome : "OUTCOME_UNKNOWN", message, undefined, quota);
    });
  },
};

const incrementBatch: Batch<counters.BatchIncrByRequest, counters.BatchIncrByResponse, IncrementResult> = {
  keys: ({ increments }) =>
    increments.map(({ counter: c }) => [c?.vertex?.type, c?.vertex?.id, c?.metric, c?.key].join()),
  results({ results, errors }) {
    const errorByIndex = new Map(errors.map((error) => [error.index, error]));
    return results.map((result, i) => {
      const error = errorByIndex.get(i);
      return error ? itemError(error.reason, error.message, error, result.quota) : withQuota(result);
    });
  },
};

/** Returns element `i` of a response's array, which must have one element per item of the request. */
function at<T>(values: readonly T[], i: number): T {
  const value = values[i];
  if (value === undefined) throw malformed();
  return value;
}

/**
 * The calls that a Client and a Session share. They fail with a LianaError. The .proto files document the fields of
 * the requests and responses, and docs/api.md has the limits.
 */
export class Api {
  readonly #connection: Connection;
  readonly #tracker: Tracker | undefined;

  protected constructor(connection: Connection, tracker?: Tracker) {
    this.#connection = connection;
    this.#tracker = tracker;
  }

  #read<Request extends object, Response extends object>(method: Method<Request, Response>, input: Query<Request>) {
    return this.#connection.read(method, input, this.#tracker);
  }

  async #write<Request extends object, Response extends object>(
    method: Method<Request, Response>,
    input: Options<Request>,
  ): Promise<Response> {
    const single = { keys: () => [""], results: (response: Response) => [response] };
    const [response] = await this.#connection.write(method, input, this.#tracker, single);
    return response as Response; // The error of a single item is that of the whole call, which is thrown.
  }

  /** Adds an edge. An existing edge keeps its time and properties, unless `upsert` is set. */
  addEdge(edge: EdgeInput, options?: Options<graph.AddEdgeRequest, "edge">): Promise<WithQuota<graph.AddEdgeResponse>> {
    return this.#write(graphRpc.addEdge, { edge, ...options }).then(withQuota);
  }

  /**
   * Replaces the fields that are set and not empty in `edge`, or fails with a NotFoundError. With `updateMask`, such
   * as `["PROPERTIES"]`, it replaces those fields instead. A replaced field that `edge` omits gets its default.
   * A type with `conflicts.by_time` rejects updates. Use `addEdge` for it, which also adds an edge that was deleted
   * earlier.
   */
  updateEdge(edge: EdgeInput, options?: Options<graph.UpdateEdgeRequest, "edge">): Promise<graph.UpdateEdgeResponse> {
    return this.#write(graphRpc.updateEdge, { edge, ...options });
  }

  /** Atomically deletes an edge if it exists, and adds it otherwise. If `edge` has a label, it toggles that label. */
  toggleEdge(
    edge: EdgeInput,
    options?: Options<graph.ToggleEdgeRequest, "edge">,
  ): Promise<WithQuota<graph.ToggleEdgeResponse>> {
    return this.#write(graphRpc.toggleEdge, { edge, ...options }).then(withQuota);
  }

  /**
   * Deletes an edge if it exists. If `edge` has labels, it removes only those, and deletes the edge if no label
   * remains. With `conflicts.by_time`, the time of the delete is `options.time` or else `edge.time`, and a newer edge
   * survives it. `edge` may be the result of a read, because its properties and expiry do not select it.
   */
  deleteEdge(
    edge: EdgeInput,
    options?: Options<graph.DeleteEdgeRequest, keyof EdgeKey | "labels" | "edgeTime">,
  ): Promise<graph.DeleteEdgeResponse> {
    return this.#write(graphRpc.deleteEdge, { ...forDelete(edge), ...options });
  }

  /**
   * Applies up to 10,000 mutations. The batch is not atomic: if some items fail, it throws a BatchError. To copy
   * existing data, set `cause` to "IMPORT", so that listeners can avoid notifying users of the changes.
   */
  async mutateEdges(
    batch: readonly Mutation[],
    options?: Options<graph.MutateEdgesRequest, "mutations">,
  ): Promise<MutationResult[]> {
    if (batch.length === 0) return [];
    const mutations = batch.map((mutation) => {
      const { src, dst, ...rest } = mutation.op === "DELETE" ? forDelete(mutation) : mutation;
      return { srcType: src?.type, srcId: src?.id, dstType: dst?.type, dstId: dst?.id, ...rest };
    });
    const input = { mutations, ...options };
    return this.#connection.write(graphRpc.mutateEdges, input, this.#tracker, mutationBatch);
  }

  /** Returns an edge with its time, properties, labels and expiry, or fails with a NotFoundError. */
  async getEdge({ src, type, dst }: EdgeKey, options?: ReadOptions): Promise<StoredEdge> {
    const { edge } = await this.#read(graphRpc.getEdge, { src, type, dst, ...options });
    if (!edge) throw malformed();
    return toEdge(edge);
  }

  /** Reports whether an edge exists. */
  async hasEdge({ src, type, dst }: EdgeKey, options?: ReadOptions): Promise<boolean> {
    return (await this.#read(graphRpc.hasEdge, { src, type, dst, ...options })).exists;
  }

  /** Reports for each of up to 10,000 edges whether it exists. They must have the same edge type and vertex types. */
  hasEdges(edges: readonly EdgeKey[], options?: ReadOptions & { includeDetails?: false }): Promise<boolean[]>;
  /** Returns the details of each of up to 1,000 edges, or undefined for an edge that does not exist. */
  hasEdges(
    edges: readonly EdgeKey[],
    options: ReadOptions & { includeDetails: true },
  ): Promise<(EdgeDetails | undefined)[]>;
  async hasEdges(edges: readonly EdgeKey[], options?: ReadOptions & { includeDetails?: boolean }): Promise<unknown[]> {
    if (!edges[0]) return [];
    const { src, type, dst } = edges[0];
    const other = edges.findIndex((e) => e.type !== type || e.src.type !== src.type || e.dst.type !== dst.type);
    if (other >= 0) throw invalid(`edges[${other}]`, "must have the types of edges[0]; use getVertices to mix types");

    const ids = { srcIds: edges.map((e) => e.src.id), dstIds: edges.map((e) => e.dst.id) };
    const input = { type, srcType: src.type, dstType: dst.type, ...ids, ...options };
    const response = await this.#read(graphRpc.hasEdges, input);
    return options?.includeDetails ? detailsByRow(response) : response.exists;
  }

  /** Returns the exact number of edges in a list. */
  async countEdges(
    query: List & Query<graph.CountEdgesRequest, keyof List | "topLabels" | "byPeriod">,
  ): Promise<bigint> {
    return (await this.#read(graphRpc.countEdges, query)).count;
  }

  /**
   * Returns the number of edges in each of up to 1,000 periods, oldest first, for example for a chart. The series ends
   * with the current period at the latest.
   *
   * `window` needs a start. Without an end, it selects the periods that begin at or after its start, or else the
   * current one. With an end, each bound that has passed must be the start of a period.
   */
  async countEdgesByPeriod(
    query: List & Query<graph.CountEdgesRequest, keyof List | "topLabels" | "byPeriod">,
    calendar: Calendar,
  ): Promise<PeriodCount[]> {
    const { periods } = await this.#read(graphRpc.countEdges, { ...query, byPeriod: { ...calendar } });
    return periods.map(({ since, until, count }) => ({ since: toDate(since), until: toDate(until), count }));
  }

  /** Returns the exact counts of the `limit` most used labels in a list. `limit` is 1 to 100. */
  async topLabels(
    query: List & Query<graph.CountEdgesRequest, keyof List | "topLabels" | "label" | "byPeriod">,
    limit: number,
  ): Promise<LabelCounts> {
    if (!(limit >= 1)) throw invalid("limit", `must be 1 to 100, got ${limit}`);
    return (await this.#read(graphRpc.countEdges, { ...query, topLabels: limit })).labels ?? { top: [], other: 0n };
  }

  /** Returns one row per vertex, with one count for each of `query.lists`. */
  async batchCountEdges(
    vertices: readonly VertexInput[],
    query: Query<graph.BatchCountEdgesRequest, "vertices">,
  ): Promise<bigint[][]> {
    if (vertices.length === 0) return [];
    const { counts } = await this.#read(graphRpc.batchCountEdges, { vertices: vertexBatch(vertices), ...query });
    const width = counts.length / vertices.length;
    return vertices.map((_, i) => counts.slice(i * width, (i + 1) * width));
  }

  /** Returns one page of a list. `nextPageToken` is empty after the last page. */
  async listEdges(
    query: List & Query<graph.ListEdgesRequest, keyof List | "allowPacked" | "via">,
  ): Promise<{ edges: StoredEdge[]; nextPageToken: string }> {
    // The caller may change the query during the call. If it has no vertex, the call fails.
    const [type, id] = [query.vertex?.type, query.vertex?.id];
    const { edges, packed, nextPageToken } = await this.#read(graphRpc.listEdges, { ...query, allowPacked: true });
    return { edges: packed ? unpackEdges(packed, vertex(type, id)) : edges.map(toEdge), nextPageToken };
  }

  /**
   * Returns one page of the merged lists of the neighbors that `via` selects, ordered by time. The other fields
   * describe those lists, so `{ vertex: me, via: { type: "follow" }, type: "published" }` reads a timeline.
   * `limitReached` is true if `via.limit` has left out some neighbors.
   */
  async listEdgesVia(
    query: List &
      Query<graph.ListEdgesRequest, keyof List | "allowPacked" | "skip" | "includeHidden"> & { via: object },
  ): Promise<{ edges: StoredEdge[]; nextPageToken: string; limitReached: boolean }> {
    const { edges, nextPageToken, viaLimitReached } = await this.#read(graphRpc.listEdges, query);
    return { edges: edges.map(toEdge), nextPageToken, limitReached: viaLimitReached };
  }

  /** Iterates over a list, by default from the newest edge. The time limit applies to each page. */
  async *edges(
    query: List & Query<graph.ListEdgesRequest, keyof List | "allowPacked" | "via">,
  ): AsyncGenerator<StoredEdge, void> {
    for (;;) {
      const { edges, nextPageToken } = await this.listEdges(query);
      yield* edges;
      if (!nextPageToken) return;
      // Only the first page is small, because callers often stop early.
      query = { ...query, pageToken: nextPageToken, skip: 0, pageSize: query.pageSize || 1000 };
    }
  }

  /** Returns a feed page: one row for each of up to 1,000 vertices, in the same order. `viewer` is optional. */
  async getVertices(
    vertices: readonly VertexInput[],
    query: Query<graph.GetVerticesRequest, "vertices" | "metricWindows" | "dense"> & {
      readonly metricWindows?: readonly MetricWindow[] | undefined;
    },
  ): Promise<VertexData[]> {
    if (vertices.length === 0) return [];
    const batch = vertexBatch(vertices);
    const input = { vertices: batch, ...query, metricWindows: query.metricWindows?.map(resolveWindow), dense: true };
    if (!query.viewer) input.viewerEdges = [];

    // The caller may change its arrays while the call is in flight.
    const anonymousEdges = query.viewer ? 0 : (query.viewerEdges?.length ?? 0);
    const shape = {
      rows: vertices.length,
      counts: input.counts?.length ?? 0,
      metrics: input.metrics?.length ?? 0,
      metricWindows: input.metricWindows?.length ?? 0,
      viewerEdges: input.viewerEdges?.length ?? 0,
      topLabels: input.topLabels?.length ?? 0,
      newestNeighbors: input.newestNeighbors?.length ?? 0,
      includeDetails: Boolean(input.includeDetails),
    };
    const rows = readPage(await this.#read(graphRpc.getVertices, input), shape);

    for (let column = 0; column < anonymousEdges; column++) {
      for (const row of rows) {
        row.viewerEdges.push(false);
        if (shape.includeDetails) row.edgeDetails.push(undefined);
      }
    }
    return rows;
  }

  /** Returns the top of a ranking, without hidden vertices. It is up to 10 seconds old, even in a session. */
  getRanking(name: string, options?: Options<graph.GetRankingRequest, "name">): Promise<Ranking> {
    return this.#read(graphRpc.getRanking, { name, ...options }).then(toRanking);
  }

  /** Returns the totals of the whole database. They are up to 10 seconds old, even in a session. */
  getTotals(options?: CallOptions): Promise<Totals> {
    return this.#read(graphRpc.getTotals, { ...options });
  }

  /** Searches breadth first. The result is complete only if `truncations` is empty. */
  async traverse(query: Query<TraverseRequest>): Promise<TraverseEnd & { vertices: ReachedVertex[] }> {
    const merge = (responses: TraverseResponse[]) => {
      const end = responses.at(-1)?.end;
      if (!end) throw malformed();
      return { vertices: responses.flatMap(({ vertices }) => vertices), end, token: end.token };
    };
    const { vertices, end } = await this.#connection.read(graphRpc.traverse, query, this.#tracker, merge);
    return { vertices, ...end! };
  }

  /** Returns one page of the intersection, difference or union of two lists. */
  async combineLists(query: Query<sets.CombineListsRequest, "countOnly">): Promise<SetPage> {
    const { members, nextPageToken, token } = await this.#read(graphRpc.combineLists, query);
    return { members: members.map(toMember), nextPageToken, token };
  }

  /** Returns the size of an intersection or a difference, such as the number of mutual followers. */
  async countMembers(query: Query<sets.CombineListsRequest, "countOnly" | "pageSize">): Promise<MemberCount> {
    const input = { ...query, countOnly: true };
    const { count, limitReached, nextPageToken } = await this.#read(graphRpc.combineLists, input);
    return { count, limitReached, nextPageToken };
  }

  /** Iterates over all pages of `combineLists`. The time limit applies to each page. */
  async *members(query: Query<sets.CombineListsRequest, "countOnly">): AsyncGenerator<SetMember, void> {
    do {
      const { members, nextPageToken } = await this.combineLists(query);
      yield* members;
      query = { ...query, pageToken: nextPageToken };
    } while (query.pageToken);
  }

  /** Intersects the list `query.a` with one list of each of up to 1,000 vertices. */
  async intersectMany(
    vertices: readonly VertexInput[],
    query: Query<sets.IntersectManyRequest, "vertices">,
  ): Promise<Intersection[]> {
    if (vertices.length === 0) return [];
    const { results } = await this.#read(graphRpc.intersectMany, { vertices: vertexBatch(vertices), ...query });
    return results.map((result) => ({ ...result, members: result.members.map(toMember) }));
  }

  /** Starts a job that deletes the counters of a vertex and its edges in both directions. See `waitForJob`. */
  deleteVertex(vertex: VertexInput, options?: CallOptions): Promise<VertexJob> {
    return this.#write(graphRpc.deleteVertex, { vertex, ...options }).then(toJob);
  }

  /** Starts a job that hides the edges of a vertex from all lists and counts. */
  hideVertex(vertex: VertexInput, options?: CallOptions): Promise<VertexJob> {
    return this.#write(graphRpc.hideVertex, { vertex, ...options }).then(toJob);
  }

  /** Starts a job that makes the edges of a hidden vertex visible again. */
  unhideVertex(vertex: VertexInput, options?: CallOptions): Promise<VertexJob> {
    return this.#write(graphRpc.unhideVertex, { vertex, ...options }).then(toJob);
  }

  /** Works like `deleteVertex` for a list. See `hideVertices`. */
  deleteVertices(vertices: readonly VertexInput[], options?: CallOptions): Promise<VertexJob> {
    return callForList(vertices, (batch) => this.#write(graphRpc.deleteVertex, { vertices: batch, ...options }));
  }

  /**
   * Starts one job that hides up to 10,000 vertices of any types, which is much faster than a call for each. If some
   * have a conflicting job, it hides the others and throws a VerticesRejectedError. See `waitForJobs`.
   */
  hideVertices(vertices: readonly VertexInput[], options?: CallOptions): Promise<VertexJob> {
    return callForList(vertices, (batch) => this.#write(graphRpc.hideVertex, { vertices: batch, ...options }));
  }

  /** Works like `unhideVertex` for a list. See `hideVertices`. */
  unhideVertices(vertices: readonly VertexInput[], options?: CallOptions): Promise<VertexJob> {
    return callForList(vertices, (batch) => this.#write(graphRpc.unhideVertex, { vertices: batch, ...options }));
  }

  /** Starts a job that deletes the edges in one list, or only those between `since` (inclusive) and `until`. */
  clearEdges(list: List & Options<jobs.ClearEdgesRequest, keyof List>): Promise<VertexJob> {
    return this.#write(graphRpc.clearEdges, list).then(toJob);
  }

  /** Returns the state of a vertex and the progress of its job. */
  getVertexJob(vertex: VertexInput, options?: JobOptions): Promise<VertexJob> {
    return this.#read(graphRpc.getVertexJob, { vertex, ...options }).then(toJob);
  }

  /** Returns the combined progress of the jobs of up to 10,000 vertices. */
  getVertexJobs(vertices: readonly VertexInput[], options?: JobOptions): Promise<VertexJob> {
    return callForList(vertices, (batch) => this.#read(graphRpc.getVertexJob, { vertices: batch, ...options }));
  }

  /** Polls until the vertex has no running job. `timeoutMs` applies to each poll. */
  waitForJob(vertex: VertexInput, options?: WaitOptions): Promise<VertexJob> {
    return this.#pollJob((pollOptions) => this.getVertexJob(vertex, pollOptions), options);
  }

  /** Works like `waitForJob` for up to 10,000 vertices. The result covers only those that finished last. */
  waitForJobs(vertices: readonly VertexInput[], options?: WaitOptions): Promise<VertexJob> {
    return this.#pollJob((pollOptions, last) => this.getVertexJobs(last?.unfinished ?? vertices, pollOptions), options);
  }

  async #pollJob(
    poll: (options: JobOptions, last?: VertexJob) => Promise<VertexJob>,
    { maxWaitMs = Infinity, ...options }: WaitOptions = {},
  ): Promise<VertexJob> {
    const deadline = performance.now() + maxWaitMs;
    let job: VertexJob | undefined;
    for (let delayMs = 10; ; delayMs = Math.min(2 * delayMs, 1000)) {
      job = await poll(options, job);
      if (!job.clearing && !["VERTEX_DELETING", "VERTEX_HIDING", "VERTEX_UNHIDING"].includes(job.state)) return job;

      const remainingMs = deadline - performance.now();
      if (!(remainingMs > 0)) {
        const message = `the job is still running after ${maxWaitMs} ms; wait for it again`;
        throw new TimeoutError(message, status.DEADLINE_EXCEEDED);
      }
      await this.#connection.sleep(Math.min(delayMs, remainingMs), options.signal);
    }
  }

  /** Returns the running background jobs. */
  async listJobs(options?: CallOptions): Promise<Jobs> {
    const response = await this.#read(graphRpc.listJobs, { ...options });
    return { ...response, vertices: response.vertices.map(toJob) };
  }

  /** Adds `delta` to a counter. */
  async incrBy(
    counter: CounterKey,
    delta: bigint | number = 1n,
    options: Options<counters.Increment & counters.IncrByRequest, "counter" | "delta" | "increment"> = {},
  ): Promise<IncrementResult> {
    const { min, max, expireAt, quota, receipt, receiptTtlSeconds, time, ...rest } = options;
    const increment = { counter, delta, min, max, expireAt, quota, receipt, receiptTtlSeconds, time };
    const response = await this.#write(counterRpc.incrBy, { increment, ...rest });
    return withQuota({ value: response.value, changed: response.changed, quota: response.quota });
  }

  /** Applies up to 10,000 increments. The batch is not atomic: if some items fail, it throws a BatchError. */
  async batchIncrBy(
    increments: readonly Increment[],
    options?: Options<counters.BatchIncrByRequest, "increments">,
  ): Promise<IncrementResult[]> {
    if (increments.length === 0) return [];
    const input = { increments, ...options };
    return this.#connection.write(counterRpc.batchIncrBy, input, this.#tracker, incrementBatch);
  }

  /** Returns the value of a counter, which is 0 if it does not exist. */
  async getCounter(counter: CounterKey, options?: ReadOptions): Promise<bigint> {
    return at(await this.getCounters([counter], options), 0).value;
  }

  /** Returns the states of up to 10,000 counters, in the same order. */
  async getCounters(keys: readonly CounterKey[], options?: ReadOptions): Promise<Counter[]> {
    if (keys.length === 0) return [];
    const response = await this.#read(counterRpc.batchGet, { counters: keys, ...options });
    return response.counters.map(toCounter);
  }

  /** Returns the metrics of a vertex by name: those in `options.metrics`, or by default all. */
  async getMetrics(
    vertex: VertexInput,
    options?: Query<counters.GetCounterRequest, "counter" | "window" | "byPeriod">,
  ): Promise<Record<string, bigint>> {
    const response = await this.#read(counterRpc.get, { counter: { vertex }, ...options });
    return Object.fromEntries(response.counters.map(({ counter, value }) => [counter?.metric, value]));
  }

  /** Returns the sum of a window of a vertex's metric, such as a note's views in the last 7 days. */
  async getMetricWindow(vertex: VertexInput, window: MetricWindow, options?: ReadOptions): Promise<WindowSum> {
    const { value, range } = await this.#sumWindow(vertex, window, options);
    return toWindowSum(value, range);
  }

  /** Works like `getMetricWindow`, but also returns the value of each period, oldest first. */
  async getMetricPeriods(
    vertex: VertexInput,
    window: MetricWindow,
    options?: ReadOptions,
  ): Promise<WindowSum & { periods: bigint[] }> {
    const { value, range, periods } = await this.#sumWindow(vertex, window, { ...options, byPeriod: true });
    return { ...toWindowSum(value, range), periods };
  }

  async #sumWindow(vertex: VertexInput, window: MetricWindow, options?: ReadOptions & { byPeriod?: boolean }) {
    const { metric, ...rest } = resolveWindow(window);
    const response = await this.#read(counterRpc.get, { counter: { vertex, metric }, ...rest, ...options });
    return at(response.counters, 0);
  }

  /** Sets the value of a counter. Without `expireAt`, the counter no longer expires. */
  async setCounter(
    counter: CounterKey,
    value: bigint | number,
    options?: Options<counters.SetCounterRequest, "counter" | "value">,
  ): Promise<void> {
    await this.#write(counterRpc.set, { counter, value, ...options });
  }

  /** Deletes a counter and reports whether it existed. */
  async deleteCounter(
    counter: CounterKey,
    options?: Options<counters.DeleteCounterRequest, "counter">,
  ): Promise<boolean> {
    return (await this.#write(counterRpc.delete, { counter, ...options })).changed;
  }

  /**
   * Iterates over batches of committed changes. Delivery is at least once. The first batch and the heartbeats are
   * empty. Store a batch's `resumeToken` after you have processed its changes. The time limit applies only until the
   * first batch. From then on, the watch resumes after failures until you leave the loop or abort the signal.
   *
   * The reads of a Session include the effects of all changes that its watch has reported. Other reads can miss a
   * change at its destination vertex, even if they are linearizable.
   */
  async *watch(query: Options<WatchRequest> = {}): AsyncGenerator<WatchResponse, void> {
    let token = "";
    for await (const batch of this.#connection.watch(changesRpc.watch, query)) {
      // Only the first message of a stream has the token. A read replaces it with one that covers only the earlier
      // changes, so each batch adds it to the session again.
      token = batch.token || token;
      if (token && batch.changes.length > 0) this.#tracker?.add(token);
      yield { ...batch, token, changes: batch.changes.map(toChange) };
    }
  }
}

/** Returns the fields that a delete sends. It keeps unknown ones, so that a misspelled `labels` is rejected. */
function forDelete<Item extends EdgeInput>({ time, properties, expireAt, ...rest }: Item) {
  return { ...rest, edgeTime: time };
}

/** Replaces `lastMs` with a time. The result always has a window, because a request without one returns the total. */
function resolveWindow({ lastMs, window = {}, ...rest }: MetricWindow): Input<graph.MetricWindow> {
  if (lastMs === undefined) return { ...rest, window };
  if (!(lastMs > 0) || window.since) throw invalid("lastMs", "must be positive, and excludes window.since");
  return { ...rest, window: { ...window, since: new Date(Date.now() - lastMs) } };
}

/** Returns one element per lookup. The server sends details only for the edges that exist. */
function detailsByRow({ exists, details }: graph.HasEdgesResponse): (EdgeDetails | undefined)[] {
  let next = 0;
  return exists.map((found) => (found ? toEdgeDetails(at(details, next++)) : undefined));
}

/** Makes a job call for a list of vertices, which the response names by their indexes. */
async function callForList(
  vertices: readonly VertexInput[],
  call: (batch: Input<VertexBatch>) => Promise<jobs.VertexJob>,
): Promise<VertexJob> {
  const list = vertices.map(({ type, id }) => vertex(type, id));
  const job = list.length === 0 ? jobs.VertexJob.fromPartial({}) : await call(vertexBatch(list));
  const result = {
    ...toJob(job),
    unfinished: job.unfinished.map((index) => at(list, index)),
    rejected: job.rejected.map(({ index, reason }) => ({ vertex: at(list, index), reason })),
  };
  if (result.rejected.length > 0) throw new VerticesRejectedError(result);
  return result;
}

function vertexBatch(vertices: readonly VertexInput[]): { types: string[]; ids: Id[] } {
  const first = vertices[0]?.type;
  const oneType = first !== undefined && vertices.every(({ type }) => type === first);
  return { types: oneType ? [first] : vertices.map(({ type }) => type), ids: vertices.map(({ id }) => id) };
}
