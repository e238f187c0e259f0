import assert from "node:assert/strict";
import dns from "node:dns";
import { getEventListeners } from "node:events";
import { IncomingMessage, ServerResponse } from "node:http";
import { Socket } from "node:net";
import { after, before, test } from "node:test";
import { Client as GrpcClient } from "@grpc/grpc-js";
import * as liana from "../src";
import { startServer, type TestServer } from "../src/testing";

const schema = `
vertices: [{name: user}, {name: note, metrics: [{name: views}]}, {name: tag, ids: string}]
edges:
  - {name: like, from: user, to: note}
  - {name: follow, from: user, to: user}
  - {name: react, from: user, to: note, labels: one}
  - {name: tagged, from: note, to: tag}
rankings: [{name: top, count: like}]`;

const user = (id: liana.Id) => liana.vertex("user", id);
const note = (id: liana.Id) => liana.vertex("note", id);
const like = (src: liana.Id, dst: liana.Id) => ({ src: user(src), type: "like", dst: note(dst) });

async function collect<T>(items: AsyncIterable<T>): Promise<T[]> {
  const all = [];
  for await (const item of items) all.push(item);
  return all;
}

let server: TestServer;
before(async () => (server = await startServer({ schema })));
after(() => server.stop());

test("an empty batch returns nothing", async () => {
  const { client } = server;
  const likes = { type: "like", direction: "IN" } as const;
  const results = await Promise.all([
    client.mutateEdges([]),
    client.batchIncrBy([]),
    client.hasEdges([]),
    client.getCounters([]),
    client.batchCountEdges([], { lists: [likes] }),
    client.getVertices([], { counts: [likes] }),
    client.intersectMany([], { a: { vertex: user(1), type: "follow" }, ...likes }),
  ]);
  for (const result of results) assert.deepEqual(result, []);
});

test("edges keep their IDs, times, labels and properties", async () => {
  const session = server.client.session();
  const edge = { src: { type: "user", id: 2n ** 64n - 2n }, type: "react", dst: { type: "note", id: 1 } };
  const time = new Date("2024-01-02T03:04:05.678Z");
  await session.addEdge({ ...edge, time, labels: ["😀"], properties: { id: "x" } });
  const stored = await session.getEdge(edge);
  assert.deepEqual(
    [stored.src.id, stored.time, stored.labels, stored.properties],
    ["18446744073709551614", time, ["😀"], { id: "x" }],
  );
  assert.equal((await session.updateEdge({ ...stored, labels: ["wow"] })).previousLabel, "😀");
  const reactions = { type: "react", direction: "IN" } as const;
  const labels = { top: [{ label: "wow", count: 1n }], other: 0n };
  assert.deepEqual(await session.topLabels({ vertex: note(1), ...reactions }, 3), labels);
  const top = [{ list: reactions, limit: 1 }];
  const query = {
    viewer: edge.src,
    viewerEdges: ["react"],
    includeDetails: true,
    topLabels: top,
    newestNeighbors: top,
  };
  const [, row] = await session.getVertices([user(1), note(1)], query);
  assert.deepEqual(
    [row?.edgeDetails[0]?.labels, row?.topLabels, row?.newestNeighbors],
    [["wow"], [labels], [[stored.src]]],
  );
  await assert.rejects(session.updateEdge(edge, { updateMask: [] }), liana.InvalidArgumentError);
  const conditions = [{ type: "like" }];
  await assert.rejects(session.deleteEdge(stored, { conditions }), liana.ConditionFailedError);
  assert.equal((await session.deleteEdge(edge, { requestId: "delete" })).changed, true);
  assert.equal((await session.deleteEdge(edge, { requestId: "delete" })).changed, true);
  await assert.rejects(session.getEdge(edge), liana.NotFoundError);
  const lowercase = { vertex: note(1), type: "like", direction: "in" as never };
  await assert.rejects(session.countEdges(lowercase), liana.InvalidArgumentError);
});

test("a Date from a result keeps its microseconds", async () => {
  const session = server.client.session();
  const micros = 1_700_000_000_000_123n;
  await session.addEdge({ ...like(2, 2), time: liana.toDate(micros), properties: { time: "noon" } });
  const stored = await session.getEdge(like(2, 2));
  assert.deepEqual([liana.toMicros(stored.time), stored.expireAt], [micros, undefined]);
  assert.equal((await session.updateEdge(stored)).changed, false);
  const [missing, found] = await session.hasEdges([like(2, 3), like(2, 2)], { includeDetails: true });
  assert.deepEqual([missing, found?.time], [undefined, stored.time]);
  assert.equal(liana.toMicros(liana.toDate(-1n)), -1n);
});

test("a feed page needs no viewer", async () => {
  const [row] = await server.client.getVertices([note(1)], { viewerEdges: ["like"], includeDetails: true });
  assert.deepEqual([row?.viewerEdges, row?.edgeDetails], [[false], [undefined]]);
});

test("queries and jobs", async () => {
  const session = server.client.session();
  const follow = { src: user(10), type: "follow", dst: user(11) };
  await session.mutateEdges([follow, like(11, 10), like(11, 11), like(12, 10)].map((e) => ({ op: "ADD", ...e })));
  const [follows, likes] = [
    { vertex: user(10), type: "follow" },
    { type: "like", direction: "IN" },
  ] as const;
  assert.deepEqual(await session.hasEdges([like(12, 10), like(12, 11)]), [true, false]);
  assert.deepEqual(await session.batchCountEdges([note(10), note(11)], { lists: [likes] }), [[2n], [1n]]);
  const union = session.members({ op: "UNION", a: follows, b: { vertex: note(10), ...likes }, pageSize: 1 });
  assert.equal((await collect(union)).map(({ id }) => id).join(), "11,12");
  assert.equal((await session.intersectMany([note(10)], { a: follows, ...likes }))[0]?.members[0]?.id, "11");
  assert.equal((await collect(session.edges({ vertex: user(11), type: "like", skip: 1, pageSize: 1 }))).length, 1);
  const timeline = await session.listEdgesVia({ vertex: user(10), via: { type: "follow" }, type: "like" });
  assert.deepEqual([timeline.edges.map(({ src }) => src.id), timeline.limitReached], [["11", "11"], false]);
  const reached = await session.traverse({ start: user(10), steps: [{ type: "follow" }, { type: "like" }] });
  assert.deepEqual([reached.vertices.map(({ depth }) => depth), reached.truncations], [[1, 2, 2], []]);
  assert.equal((await session.getRanking("top", { limit: 1 })).since, undefined);

  await session.hideVertex(user(12));
  assert.equal((await session.waitForJob(user(12))).state, "VERTEX_HIDDEN");
  await session.unhideVertex(user(12));
  await session.deleteVertex(user(10));
  await session.clearEdges({ vertex: user(11), type: "like" });
  for (const id of [10, 11, 12]) await session.waitForJob(user(id));
  assert.deepEqual((await session.listJobs()).vertices, []);
  assert.deepEqual(await session.hasEdges([like(11, 10), like(12, 10)], { linearizable: true }), [false, true]);
});

test("counters have 64 bits, and a batch reports each item", async () => {
  const session = server.client.session();
  const views = { vertex: note(20), metric: "views" };
  const max = 2n ** 63n - 1n;
  await session.setCounter(views, max - 1n);
  assert.deepEqual(await session.incrBy(views), { value: max, changed: true });
  assert.deepEqual(await session.incrBy(views, -5, { min: max }), { value: max, changed: false });
  assert.deepEqual(await session.getMetrics(note(20)), { views: max });
  const key = { binaryKey: Uint8Array.of(0xff) };
  const item = { counter: key, delta: 1, quota: { name: "q", limit: 1, periodSeconds: 366 * 86400 } };
  await assert.rejects(session.batchIncrBy([item, { ...item, delta: 2 }]), (error) => {
    assert.ok(error instanceof liana.BatchError && error.results[1] instanceof liana.QuotaExceededError);
    const { remaining, resetAt, metadata } = error.results[1];
    assert.deepEqual([remaining, metadata.limit], [0n, "1"]);
    assert.deepEqual(error.results[0], { value: 1n, changed: true, quota: { remaining, resetAt } });
    return true;
  });
  assert.equal(await session.deleteCounter(key), true);
  assert.equal(await session.getCounter(key), 0n);
});

test("a busy client multiplexes small calls and sends large ones separately", async (t) => {
  const unary = t.mock.method(GrpcClient.prototype, "makeUnaryRequest");
  const unaryWrites = () => unary.mock.calls.filter((call) => call.arguments[0].endsWith("/IncrBy")).length;
  const session = server.client.session();
  const { signal } = new AbortController();
  const increment = () => session.incrBy({ key: "busy" }, 1, { signal });
  const notFound = () => assert.rejects(session.getEdge(like(30, 30)), liana.NotFoundError);
  const large = () => session.getCounters(Array(100).fill({ key: "k".repeat(500) }));
  let calls = 0;
  do {
    // The calls need several frames, and exceed the capacity of a stream.
    await Promise.all([notFound(), large(), ...Array.from({ length: 600 }, increment)]);
    calls += 600;
    assert.ok(calls < 20_000, "no call was multiplexed");
  } while (unaryWrites() === calls);
  assert.equal(await session.getCounter({ key: "busy" }), BigInt(calls));
  assert.deepEqual(getEventListeners(signal, "abort"), []);
  const oversized = Array(10_000).fill({ counter: { key: "k".repeat(500) }, delta: 1 });
  await assert.rejects(session.batchIncrBy(oversized), liana.InvalidArgumentError);
});

test("a client opens up to four streams when they are full, and replaces a broken one", async (t) => {
  const opened = t.mock.method(GrpcClient.prototype, "makeBidiStreamRequest");
  const client = new liana.Client({ addresses: [server.address], maxWaitingCalls: 10_000 });
  t.after(() => client.close());
  let calls = 0;
  const burst = (size: number) => {
    calls += size;
    return Promise.all(Array.from({ length: size }, () => client.incrBy({ key: "streams" }, 1)));
  };
  const growTo = async (streams: number) => {
    for (let round = 0; opened.mock.callCount() < streams; round++) {
      assert.ok(round < 50, `the client has opened ${opened.mock.callCount()} streams, want ${streams}`);
      await burst(512 * Math.min(opened.mock.callCount(), 3) + 50);
    }
  };

  await growTo(4);
  for (const end = performance.now() + 600; performance.now() < end;) await burst(2100);
  assert.equal(opened.mock.callCount(), 4);

  const interrupted = burst(1000);
  opened.mock.calls[0]?.result?.cancel();
  await interrupted;
  await growTo(5);
  assert.equal(await client.getCounter({ key: "streams" }, { linearizable: true }), BigInt(calls));
});

test("multiplexing can be turned off", async (t) => {
  const streams = t.mock.method(GrpcClient.prototype, "makeBidiStreamRequest");
  const client = new liana.Client({ addresses: [server.address], multiplexing: false });
  t.after(() => client.close());
  await Promise.all(Array.from({ length: 50 }, () => client.hasEdge(like(30, 30))));
  assert.equal(streams.mock.callCount(), 0);
});

test("a signal, a deadline and close end the calls to a paused node", async (t) => {
  const client = new liana.Client({ addresses: [server.address] });
  const controller = new AbortController();
  const { signal } = controller;
  const watch = client.watch({ signal });
  await watch.next();
  process.kill(server.pid, "SIGSTOP");
  t.after(() => process.kill(server.pid, "SIGCONT"));
  const ended = Promise.all([
    assert.rejects(client.hasEdge(like(40, 40), { signal }), { name: "AbortError", cause: "reason" }),
    assert.rejects(client.toggleEdge(like(40, 40), { signal }), liana.OutcomeUnknownError),
    assert.rejects(collect(watch), liana.AbortError),
  ]);
  controller.abort("reason");
  await ended;
  await assert.rejects(client.toggleEdge(like(40, 40), { signal }), liana.AbortError);

  await assert.rejects(client.hasEdge(like(40, 40), { timeoutMs: 20 }), liana.TimeoutError);
  const pending = client.hasEdge(like(40, 40));
  client.close();
  await assert.rejects(pending, { name: "AbortError", message: "the client is closed" });
});

test("an HTTP session keeps its token in a cookie and replaces a damaged one", async () => {
  const request = new IncomingMessage(new Socket());
  request.headers.cookie = "theme=dark; liana_session=damaged";
  const response = new ServerResponse(request).setHeader("set-cookie", "theme=light");
  const session = server.client.httpSession(request, response, { secure: true });
  assert.equal(session.token, "damaged");
  for (const id of [50, 51]) await session.addEdge(like(50, id));
  const cookie = `liana_session=${session.token}; Path=/; HttpOnly; SameSite=Lax; Secure`;
  assert.deepEqual(response.getHeader("set-cookie"), ["theme=light", cookie]);
  assert.equal(await server.client.session("damaged").hasEdge(like(50, 52)), false);
});

test("a name is resolved again after a failure, and an API key stays on this machine", async (t) => {
  let address = "192.0.2.1";
  t.mock.method(dns, "lookup", (_host: string, _options: object, done: (error: null, found: object[]) => void) => {
    done(null, [{ address, family: 4 }]);
  });
  const addresses = [server.address.replace("127.0.0.1", "localhost")];
  const withKey = new liana.Client({ addresses, apiKey: "key", timeoutMs: 200 });
  const client = new liana.Client({ addresses });
  t.after(() => [withKey, client].forEach((c) => c.close()));
  await assert.rejects(withKey.hasEdge(like(60, 60)), /without TLS/);
  address = "127.0.0.2"; // No node listens here.
  await assert.rejects(client.hasEdge(like(60, 60), { timeoutMs: 100 }), liana.UnavailableError);
  address = "127.0.0.1";
  assert.equal(await client.hasEdge(like(60, 60)), false);
});

test("startServer explains why a node cannot start", async () => {
  await assert.rejects(startServer({ lianad: "/missing/lianad" }), /ENOENT.*LIANAD/);
  await assert.rejects(startServer({ schema: "vertexes: []" }), /vertexes/);
});
