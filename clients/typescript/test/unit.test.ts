import assert from "node:assert/strict";
import { test } from "node:test";
import { inspect } from "node:util";
import { status } from "@grpc/grpc-js";
import { Client, InvalidArgumentError, LianaError, UnavailableError, vertex } from "../src";
import { Call } from "../src/call";
import { newError } from "../src/errors";
import { Tracker } from "../src/tracker";
import { findRetry, WriteState } from "../src/write-state";

const invalid = (field: string) => (error: unknown) => {
  assert.ok(error instanceof InvalidArgumentError, String(error));
  assert.equal(error.metadata.field, field);
  return true;
};

test("input that would be rounded, dropped or altered is rejected", async () => {
  const client = new Client({ addresses: ["127.0.0.1:1"], timeoutMs: 50 });
  const edge = { src: vertex("user", 1), type: "like", dst: vertex("note", 1) };
  const unsafe = { type: "note", id: 2 ** 53 };
  assert.throws(() => vertex("note", 2 ** 53), invalid("id"));
  const cases: [string, () => Promise<unknown>][] = [
    ["edge.dst.id", () => client.addEdge({ ...edge, dst: unsafe })],
    ["edge.dst.id", () => client.addEdge({ ...edge, dst: { type: "note", id: "\ud800" } })],
    ["edge.time", () => client.addEdge({ ...edge, time: new Date(NaN) })],
    ["until", () => client.clearEdges({ vertex: edge.src, type: "like", until: new Date(0) })],
    ["mutations[0].dstId", () => client.mutateEdges([{ op: "ADD", ...edge, dst: unsafe }])],
    ["vertices.ids[1]", () => client.getVertices([edge.dst, unsafe], {})],
    ["vertices.ids[0]", () => client.getVertices([{ type: "note" } as never], {})],
    ["increment.delta", () => client.incrBy({ key: "k" }, 2 ** 53)],
    ["increment.delta", () => client.incrBy({ key: "k" }, 0.5)],
    ["request", () => client.incrBy({ key: "k" }, 2n ** 63n)],
    ["timeoutMs", () => client.hasEdge(edge, { timeoutMs: 0 })],
    // @ts-expect-error The unit of a number would be unclear.
    ["edge.time", () => client.addEdge({ ...edge, time: Date.now() })],
    // @ts-expect-error The option is misspelled.
    ["returnCounts", () => client.addEdge(edge, { returnCounts: true })],
    // @ts-expect-error A delete has no quota.
    ["quota", () => client.deleteEdge(edge, { quota: { limit: 1 } })],
  ];
  for (const [field, call] of cases) await assert.rejects(call, invalid(field));
  await assert.rejects(client.toggleEdge(edge), UnavailableError, "a write that was never sent has a known outcome");
  client.close();
});

test("an unknown option is rejected", () => {
  const options = { addresses: ["127.0.0.1:7400"], TLS: true };
  assert.throws(() => new Client(options), invalid("TLS"));
});

test("the API key is not exposed", () => {
  const apiKey = "secret-key";
  assert.throws(() => new Client({ addresses: ["192.0.2.1:7400"], apiKey }), invalid("addresses[0]"));
  assert.throws(() => new Client({ addresses: ["127.0.0.1.example:7400"], apiKey }), invalid("addresses[0]"));
  assert.throws(() => new Client({ addresses: ["http://localhost:7400"] }), invalid("addresses[0]"));
  assert.throws(() => new Client({ addresses: ["[::1]:7400"], apiKey: `${apiKey}\n` }), invalid("apiKey"));
  const client = new Client({ addresses: ["192.0.2.1:7400"], apiKey, allowInsecureApiKey: true });
  assert.doesNotMatch(inspect([client, client.session()], { depth: null, showHidden: true }), /secret/);
});

test("a response replaces only the tokens that its call sent", () => {
  const tracker = new Tracker("a");
  const sent = tracker.version;
  tracker.update(sent, "b");
  tracker.update(sent, "c");
  tracker.update(sent, "c");
  assert.equal(tracker.token, "b.c");
  tracker.update(tracker.version, "d");
  assert.equal(tracker.token, "d");
  for (const letter of "efg") tracker.update(0, letter.repeat(1000));
  assert.equal(tracker.token, `${"g".repeat(1000)}.~`);
  assert.equal(new Tracker("a; Path=/").token, "");
});

const failure = (reason: string, metadata = {}) => newError(reason, status.UNKNOWN, reason, metadata);
const lost = newError("lost", status.UNAVAILABLE);
const overloaded = failure("OVERLOADED", { retryable: "true" });

function stateAfter(...results: (LianaError | "OK")[]): WriteState<"OK"> {
  const state = new WriteState<"OK">();
  for (const result of results) state.record(result, true);
  return state;
}

test("the result of a write accounts for all attempts", () => {
  const call = new Call("write", 1000);
  call.release();
  const cases: [string, ...(LianaError | "OK")[]][] = [
    ["OVERLOADED", overloaded],
    ["OUTCOME_UNKNOWN", lost, overloaded],
    ["QUOTA_EXCEEDED", lost, failure("QUOTA_EXCEEDED")],
    ["QUOTA_EXCEEDED", failure("QUOTA_EXCEEDED"), lost],
    ["INVERSE_PENDING", failure("INVERSE_PENDING"), lost],
    ["OK", lost, "OK", lost],
  ];
  for (const [want, ...results] of cases) {
    const result = stateAfter(...results).result(call);
    assert.equal(result instanceof LianaError ? result.reason : result, want);
  }
});

test("a batch is not resent if that could reorder its items", () => {
  const items = [stateAfter(overloaded), stateAfter("OK")];
  assert.equal(findRetry(items, ["a", "b"]), overloaded);
  assert.equal(findRetry(items, ["a", "a"]), undefined);
  assert.equal(findRetry(items.toReversed(), ["a", "a"]), overloaded);
  assert.equal(findRetry([stateAfter(failure("OUTCOME_UNKNOWN", { cause: "call_expired" }))], [""]), undefined);
});
