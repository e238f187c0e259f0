// The driver of the conformance suite in tests/conformance. It reads one JSON request per line, handles the
// requests concurrently, and writes one JSON response per line.

import { readFileSync } from "node:fs";
import { createInterface } from "node:readline";
import * as liana from "../src";
import { exercise, methodNames } from "./exercise";

interface Request {
  id: number;
  op: string;
  client: string;
  session?: string;
  linearizable?: boolean;
  timeout_ms?: number;
  max_wait_ms?: number;
  max_staleness_ms?: number;
  addrs: string[];
  ca_file?: string;
  api_key?: string;
  max_waiting_calls?: number;
  traceparent?: string;
  method: string;
  token?: string;
  src: string;
  type: string;
  dst: string;
  labels?: string[];
  properties?: Record<string, string>;
  update_mask?: Exclude<liana.EdgeField, "UNRECOGNIZED">[];
  as_import?: boolean;
  return_count?: boolean;
  quota?: { name: string; limit: number; period_seconds: number };
  vertex: string;
  vertices?: string[];
  since?: string;
  until?: string;
  time?: string;
  last_seconds?: number;
  by_period?: boolean;
  step: liana.Calendar["step"];
  time_zone?: string;
  max_edges?: number;
  in?: boolean;
  page_size?: number;
  viewer?: string;
  vertex_type: string;
  ids?: string[];
  metric: string;
  mutations?: Pick<Request, "op" | "type" | "src" | "dst" | "time" | "properties" | "update_mask">[];
  delta?: string;
  from_oldest?: boolean;
}

async function describeBatch(call: Promise<readonly { changed: boolean }[]>) {
  const describe = (result: { changed: boolean } | liana.LianaError) =>
    result instanceof liana.LianaError ? result.reason : result.changed ? "CHANGED" : "UNCHANGED";
  try {
    return { results: (await call).map(describe) };
  } catch (error) {
    if (!(error instanceof liana.BatchError)) throw error;
    return { results: error.results.map(describe), failed: true };
  }
}

const errorKinds = Object.entries({
  invalid: liana.InvalidArgumentError,
  not_found: liana.NotFoundError,
  quota_exceeded: liana.QuotaExceededError,
  condition_failed: liana.ConditionFailedError,
  list_full: liana.ListFullError,
  label_limit: liana.LabelLimitError,
  write_too_old: liana.WriteTooOldError,
  vertex_inactive: liana.VertexInactiveError,
  vertex_busy: liana.VertexBusyError,
  changes_trimmed: liana.ChangesTrimmedError,
  unauthorized: liana.UnauthorizedError,
  unavailable: liana.UnavailableError,
  outcome_unknown: liana.OutcomeUnknownError,
  inverse_pending: liana.InversePendingError,
  wrong_cluster: liana.WrongClusterError,
});

const clients = new Map<string, liana.Client>();
const sessions = new Map<string, liana.Session>();
const observedCalls = new Map<string, number>();

function find<T>(values: Map<string, T>, name: string): T {
  const value = values.get(name);
  if (!value) throw new Error(`unknown client or session ${name}`);
  return value;
}

function parseVertex(text = ""): liana.Vertex {
  const [type = "", ...id] = text.split(":");
  return liana.vertex(type, id.join(":"));
}

function parseEdge({ src, type, dst }: Pick<Request, "src" | "type" | "dst">): liana.EdgeKey {
  return { src: parseVertex(src), type, dst: parseVertex(dst) };
}

function parseTime(text: string | undefined): Date | undefined {
  return text ? new Date(text) : undefined;
}

function parseWindow({ metric, since, until, last_seconds }: Request): liana.MetricWindow {
  const window = since || until ? { since: parseTime(since), until: parseTime(until) } : undefined;
  return { metric, window, lastMs: last_seconds && 1000 * last_seconds };
}

function describeEdge({ src, type, dst, time, labels, properties, expireAt }: liana.StoredEdge) {
  return {
    src: `${src.type}:${src.id}`,
    type,
    dst: `${dst.type}:${dst.id}`,
    time: Number(liana.toMicros(time)),
    labels,
    properties,
    expire_at: expireAt && Number(liana.toMicros(expireAt)),
  };
}

function describeRange({ since, until, stepMs }: liana.PeriodRange) {
  return { since, until, step_seconds: stepMs / 1000 };
}

function describeQuota(quota: Pick<liana.QuotaExceededError, "remaining" | "resetAt"> | undefined) {
  return quota && { remaining: Number(quota.remaining), reset_at: quota.resetAt };
}

function respond(id: number, fields: object): void {
  console.log(JSON.stringify({ id, ...fields }, (_, value) => (typeof value === "bigint" ? String(value) : value)));
}

function connect(r: Request): liana.Client {
  observedCalls.set(r.client, 0);
  const end = () => observedCalls.set(r.client, observedCalls.get(r.client)! + 1);
  return new liana.Client({
    addresses: r.addrs,
    maxStalenessMs: r.max_staleness_ms,
    tls: r.ca_file ? { ca: readFileSync(r.ca_file) } : false,
    apiKey: r.api_key,
    maxWaitingCalls: r.max_waiting_calls || undefined,
    observer: r.traceparent ? () => ({ traceparent: r.traceparent, end }) : undefined,
  });
}

async function handle(r: Request): Promise<object> {
  if (r.op === "connect") {
    clients.set(r.client, connect(r));
    return {};
  }
  if (r.op === "methods") return { ids: methodNames() };
  if (r.op === "observed") return { calls: observedCalls.get(r.client) };

  const client = find(clients, r.client);
  const sessionName = `${r.client}/${r.session}`;
  if (r.op === "close") {
    client.close();
    return {};
  }
  if (r.op === "session") {
    sessions.set(sessionName, client.session(r.token));
    return {};
  }
  if (r.op === "token") return { token: find(sessions, sessionName).token };

  return call(r.session ? find(sessions, sessionName) : client, r);
}

async function call(api: liana.Api, r: Request): Promise<object> {
  const timeoutMs = r.timeout_ms || 5000;
  const read = { timeoutMs, linearizable: r.linearizable, maxStalenessMs: r.max_staleness_ms };
  const write = { timeoutMs, returnCount: r.return_count };
  const edge = { ...parseEdge(r), labels: r.labels, properties: r.properties, time: parseTime(r.time) };
  const quota = r.quota && { name: r.quota.name, limit: r.quota.limit, periodSeconds: r.quota.period_seconds };
  const list = { vertex: parseVertex(r.vertex), type: r.type, direction: r.in ? "IN" : "OUT", ...read } as const;
  const counter = { vertex: list.vertex, metric: r.metric };

  switch (r.op) {
    case "exercise":
      return { dump: await exercise(api, r.method, read) };
    case "add": {
      const result = await api.addEdge(edge, { ...write, quota });
      return { changed: result.changed, count: result.count, quota: describeQuota(result.quota) };
    }
    case "update":
      return { changed: (await api.updateEdge(edge, { timeoutMs, updateMask: r.update_mask })).changed };
    case "delete": {
      const { changed, count } = await api.deleteEdge(edge, write);
      return { changed, count };
    }
    case "toggle": {
      const result = await api.toggleEdge(edge, { ...write, quota });
      return { exists: result.exists, count: result.count, quota: describeQuota(result.quota) };
    }
    case "has":
      return { exists: await api.hasEdge(edge, read) };
    case "count":
      return { count: await api.countEdges(list) };
    case "series": {
      const { window } = parseWindow(r);
      const periods = await api.countEdgesByPeriod({ ...list, window }, { step: r.step, timeZone: r.time_zone });
      return { periods: periods.map((p) => `${p.since.getTime() / 1000} ${p.until.getTime() / 1000} ${p.count}`) };
    }
    case "list": {
      const ids = [];
      for await (const { src, dst } of api.edges({ ...list, pageSize: r.page_size })) ids.push((r.in ? src : dst).id);
      return { ids };
    }
    case "edges":
      return { edges: (await api.listEdges(list)).edges.map(describeEdge) };
    case "feed": {
      const vertices = (r.ids ?? []).map((id) => liana.vertex(r.vertex_type, id));
      const viewer = r.viewer ? parseVertex(r.viewer) : undefined;
      const rows = await api.getVertices(vertices, { ...feedQuery(viewer, r.type, r.metric), ...read });
      return {
        counts: rows.flatMap((row) => row.counts),
        exists: rows.flatMap((row) => row.viewerEdges),
        metrics: rows.flatMap((row) => row.metrics),
      };
    }
    case "mutate": {
      const batch = (r.mutations ?? []).map((m) => ({
        ...parseEdge(m),
        op: m.op.toUpperCase() as liana.Mutation["op"],
        time: parseTime(m.time),
        properties: m.properties,
        updateMask: m.update_mask,
      }));
      const cause = r.as_import ? "IMPORT" : undefined;
      return describeBatch(api.mutateEdges(batch, { timeoutMs, cause }));
    }
    case "incr_batch": {
      const delta = BigInt(r.delta ?? 0);
      const batch = (r.vertices ?? []).map((v) => ({ counter: { vertex: parseVertex(v), metric: r.metric }, delta }));
      return describeBatch(api.batchIncrBy(batch, { timeoutMs }));
    }
    case "incr": {
      const result = await api.incrBy(counter, BigInt(r.delta ?? 0), { timeoutMs, quota, time: parseTime(r.time) });
      return { value: result.value, quota: describeQuota(result.quota) };
    }
    case "get":
      return { value: await api.getCounter(counter, read) };
    case "window": {
      const sum = await api[r.by_period ? "getMetricPeriods" : "getMetricWindow"](list.vertex, parseWindow(r), read);
      return { ...sum, range: describeRange(sum.range) };
    }
    case "feed_window": {
      const vertices = (r.ids ?? []).map((id) => liana.vertex(r.vertex_type, id));
      const rows = await api.getVertices(vertices, { metricWindows: [parseWindow(r)], ...read });
      const sums = rows.flatMap((row) => row.metricWindows);
      return { metrics: sums.map(({ value }) => value), range: describeRange(sums[0]!.range) };
    }
    case "totals": {
      const { edges, metrics } = await api.getTotals({ timeoutMs });
      return {
        counts: edges.map(({ type, dstType, count }) => `${type} ${dstType} ${count}`),
        metrics: metrics.map(({ vertexType, metric, sum }) => `${vertexType} ${metric} ${sum}`),
      };
    }
    case "count_members": {
      const [a, b] = (r.vertices ?? []).map((v) => ({ vertex: parseVertex(v), type: r.type }));
      const op = r.method === "difference" ? "DIFFERENCE" : "INTERSECTION";
      const n = await api.countMembers({ op, a, b, maxEdges: r.max_edges, pageToken: r.token, ...read });
      return { value: n.count, limit_reached: n.limitReached, token: n.nextPageToken };
    }
    case "job": {
      const start = `${r.method as "hide" | "unhide" | "delete"}Vertices` as const;
      let failed = false;
      const job = await api[start]((r.vertices ?? []).map(parseVertex), { timeoutMs }).catch((error: unknown) => {
        if (!(error instanceof liana.VerticesRejectedError)) throw error;
        failed = true;
        return error.job;
      });
      await api.waitForJobs(job.unfinished, { timeoutMs });
      return { results: job.rejected.map(({ vertex, reason }) => `${vertex.type}:${vertex.id} ${reason}`), failed };
    }
    case "clear": {
      const { vertex, type, direction } = list;
      await api.clearEdges({
        vertex,
        type,
        direction,
        since: parseTime(r.since),
        until: parseTime(r.until),
        timeoutMs,
      });
      await api.waitForJob(vertex, { timeoutMs });
      return {};
    }
    case "wait":
      await api.waitForJob(list.vertex, { timeoutMs, maxWaitMs: r.max_wait_ms });
      return {};
    case "watch": {
      let started = false;
      const query = {
        edgeTypes: r.type ? [r.type] : [],
        start: r.from_oldest ? "WATCH_START_OLDEST" : "WATCH_START_NOW",
      } as const;
      for await (const { changes, token, resumeToken } of api.watch(query)) {
        if (!started) respond(r.id, { started: (started = true) });
        for (const { kind, cause, edge } of changes) {
          const [src, dst] = [edge?.src, edge?.dst].map((v) => v && `${v.type}:${v.id}`);
          respond(r.id, { change: { kind, cause, src, dst }, token, resume_token: resumeToken });
        }
      }
      throw new Error("the watch ended");
    }
  }

  throw new Error(`unknown op ${r.op}`);
}

function feedQuery(viewer: liana.Vertex | undefined, type: string, metric: string) {
  return { counts: [{ type, direction: "IN" as const }], metrics: metric ? [metric] : [], viewer, viewerEdges: [type] };
}

function describeError(error: Error): object {
  const kind = errorKinds.find(([, errorClass]) => error instanceof errorClass)?.[0] ?? "other";
  const { reason, metadata } = error instanceof liana.LianaError ? error : { reason: "", metadata: {} };
  const quota = error instanceof liana.QuotaExceededError ? describeQuota(error) : undefined;
  return { kind, reason, message: error.message, metadata, quota };
}

const inFlight = new Set<Promise<unknown>>();
createInterface(process.stdin)
  .on("line", (line) => {
    const request: Request = JSON.parse(line);
    const done = handle(request)
      .catch((error: Error) => ({ error: describeError(error) }))
      .then((response) => respond(request.id, response))
      .finally(() => inFlight.delete(done));
    if (request.op !== "watch") inFlight.add(done);
  })
  .on("close", async () => {
    await Promise.all(inFlight);
    for (const client of clients.values()) client.close();
  });
