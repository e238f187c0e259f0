// These calls set every request field through the typed API. The suite compares what arrives and what is returned with
// the protobuf descriptors.

import { inspect } from "node:util";
import * as liana from "../src";

const user = liana.vertex("user", 1);
const note = liana.vertex("note", 2);
const vertices = [user, note, liana.vertex("user", 3)];
const time = liana.toDate(1_700_000_000_000_001n);
const expireAt = liana.toDate(4_000_000_000_000_001n);
const edge = { src: user, type: "like", dst: note, time, expireAt, properties: { k: "v" }, labels: ["label"] };
const quota = { name: "quota", limit: 5, periodSeconds: 60, utcOffsetSeconds: 3600, timeZone: "Europe/Berlin" };
const conditions = [{ type: "block", reverse: true, absent: true }];
const requestId = "request";
const updateMask = ["TIME"] as const;
const imported = { requestId, cause: "IMPORT" } as const;
const batchWrite = { wait: "FORWARD", requestId, allow1970: true } as const;
const write = { ...batchWrite, returnCount: true, conditions };
const window = { since: time, until: expireAt, allow1970: true };
const weeks = { step: "WEEK", timeZone: "UTC", utcOffsetSeconds: 3600, weekStart: "sunday" } as const;
const kind = { type: "like", direction: "IN", neighborType: "user" } as const;
const labeled = { ...kind, label: "label" };
const list = { vertex: note, ...kind, window };
const page = { pageSize: 5, pageToken: "page" };
const listQuery = { ...list, ...page, label: "label", order: "OLDEST_FIRST", skip: 1, omitDetails: true } as const;
const setQuery = { op: "UNION", a: list, b: list, maxEdges: 9, ...page } as const;
const top = [{ list: labeled, limit: 3 }];
const counters = [{ vertex: note, metric: "views" }, { key: "key" }, { binaryKey: Uint8Array.of(0xff) }];
const increment = { min: 1, max: 9, expireAt, quota, receipt: "receipt", receiptTtlSeconds: 3600, time };
const metricWindow = { metric: "views", window };
const metricWindows = [metricWindow, { metric: "views", lastMs: 3_600_000 }];

async function first<T>(items: AsyncIterable<T>, wanted = (_: T) => true): Promise<T | undefined> {
  for await (const item of items) if (wanted(item)) return item;
  return undefined;
}

const calls: Record<keyof liana.Api, (api: liana.Api, read: liana.ReadOptions) => Promise<unknown>[]> = {
  addEdge: (api) => [api.addEdge(edge, { ...write, quota, upsert: true, allowOld: true })],
  updateEdge: (api) => [api.updateEdge(edge, { ...write, updateMask })],
  toggleEdge: (api) => [api.toggleEdge(edge, { ...write, quota })],
  deleteEdge: (api) => [api.deleteEdge(edge, { ...write, time, allowOld: true })],
  mutateEdges: (api) => [
    api.mutateEdges([{ op: "ADD", ...edge, quota, conditions, updateMask }], {
      ...batchWrite,
      ...imported,
      allowOld: true,
    }),
    api.mutateEdges([{ op: "DELETE", ...edge }]),
  ],
  getEdge: (api, read) => [api.getEdge(edge, read)],
  hasEdge: (api, read) => [api.hasEdge(edge, read)],
  hasEdges: (api, read) => [api.hasEdges([edge], read), api.hasEdges([edge], { includeDetails: true })],
  listEdges: (api, read) => [api.listEdges({ ...listQuery, includeHidden: true, ...read })],
  listEdgesVia: (api, read) => [
    api.listEdgesVia({ ...list, via: { ...labeled, limit: 3, extraTypes: ["like"] }, ...read }),
  ],
  edges: (api, read) => [first(api.edges({ ...listQuery, ...read }))],
  countEdges: (api, read) => [api.countEdges({ ...list, label: "label", ...read })],
  countEdgesByPeriod: (api, read) => [api.countEdgesByPeriod({ ...list, ...read }, weeks)],
  batchCountEdges: (api, read) => [api.batchCountEdges([note], { lists: [labeled], window, ...read })],
  topLabels: (api, read) => [api.topLabels({ ...list, ...read }, 3)],
  getVertices: (api, read) => [
    api.getVertices([note], {
      counts: [labeled],
      metrics: ["views"],
      metricWindows,
      viewer: user,
      viewerEdges: ["like"],
      includeDetails: true,
      topLabels: top,
      newestNeighbors: top,
      ...read,
    }),
  ],
  getRanking: (api) => [api.getRanking("top", { limit: 3 })],
  getTotals: (api) => [api.getTotals()],
  traverse(api, read) {
    const step = { ...kind, order: "OLDEST_FIRST", window, limit: 3 } as const;
    return [api.traverse({ start: note, steps: [step], depth: 2, limit: 5, maxEdges: 9, ...read })];
  },
  combineLists: (api, read) => [api.combineLists({ ...setQuery, ...read })],
  members: (api, read) => [first(api.members({ ...setQuery, ...read }))],
  countMembers: (api, read) => [api.countMembers({ ...setQuery, ...read })],
  intersectMany: (api, read) => [
    api.intersectMany([note], { a: list, type: "like", direction: "IN", window, limit: 3, maxEdges: 9, ...read }),
    api.intersectMany([note], { a: list, type: "like", includeCounts: true, ...read }),
  ],
  deleteVertex: (api) => [api.deleteVertex(user)],
  hideVertex: (api) => [api.hideVertex(user)],
  unhideVertex: (api) => [api.unhideVertex(user)],
  deleteVertices: (api) => [api.deleteVertices(vertices)],
  hideVertices: (api) => [api.hideVertices(vertices)],
  unhideVertices: (api) => [api.unhideVertices(vertices)],
  clearEdges: (api) => [api.clearEdges({ vertex: note, type: "like", direction: "IN", since: time, until: expireAt })],
  getVertexJob: (api) => [api.getVertexJob(user, { type: "like" })],
  waitForJob: (api) => [api.waitForJob(user, { type: "like" })],
  getVertexJobs: (api) => [api.getVertexJobs(vertices)],
  waitForJobs: (api) => [api.waitForJobs(vertices)],
  listJobs: (api) => [api.listJobs()],
  incrBy: (api) => counters.map((counter) => api.incrBy(counter, 2, { ...increment, requestId })),
  batchIncrBy: (api) => counters.map((counter) => api.batchIncrBy([{ counter, delta: 2, ...increment }], imported)),
  getCounter: (api, read) => counters.map((counter) => api.getCounter(counter, read)),
  getCounters: (api, read) => [api.getCounters(counters, read)],
  getMetrics: (api, read) => [api.getMetrics(note, { metrics: ["views"], ...read })],
  getMetricWindow: (api, read) => [api.getMetricWindow(note, metricWindow, read)],
  getMetricPeriods: (api, read) => [api.getMetricPeriods(note, metricWindow, read)],
  setCounter: (api) => counters.map((counter) => api.setCounter(counter, 2, { expireAt, ...imported })),
  deleteCounter: (api) => counters.map((counter) => api.deleteCounter(counter, imported)),
  watch(api) {
    const filter = { kinds: ["EDGE_ADDED"], edgeTypes: ["like"], vertexTypes: ["note"], vertex: note } as const;
    const watches = [
      api.watch({
        ...filter,
        start: "WATCH_START_OLDEST",
        heartbeatMs: 1000,
        untilCaughtUp: true,
        completeAfter: time,
      }),
      api.watch({ resumeToken: "resume" }),
    ];
    return watches.map((watch) => first(watch, ({ changes }) => changes.length > 0));
  },
};

/** Drops the stack of a typed error, which is not deterministic. */
function withoutStack(value: unknown): unknown {
  if (value instanceof liana.BatchError) return value.results.map(withoutStack);
  if (value instanceof liana.VerticesRejectedError) return value.job;
  if (value instanceof liana.LianaError) return { ...value, message: value.message };
  if (value instanceof Error) throw value;
  return value;
}

/** Calls a method and returns its complete results as text. */
export async function exercise(api: liana.Api, method: string, read: liana.ReadOptions): Promise<string> {
  const started = calls[method as keyof liana.Api](api, read);
  const results = await Promise.all(started.map((call) => call.catch(withoutStack)));
  return inspect(results, { depth: null, sorted: true });
}

/** Returns the names of the methods that clients and sessions share. */
export function methodNames(): string[] {
  const names = Object.getOwnPropertyNames(Object.getPrototypeOf(liana.Client.prototype));
  return names.filter((name) => name !== "constructor");
}
