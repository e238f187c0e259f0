import assert from "node:assert/strict";
import { test } from "node:test";
import { LianaError, toMicros } from "../src";
import { GetVerticesResponse } from "../src/gen/liana/v1/graph";
import { readPage, type Shape } from "../src/page";

const hex = (...parts: string[]) => Buffer.from(parts.join("").replaceAll(" ", ""), "hex");

const noColumns: Shape = {
  rows: 2,
  counts: 0,
  metrics: 0,
  metricWindows: 0,
  viewerEdges: 0,
  topLabels: 0,
  newestNeighbors: 0,
  includeDetails: false,
};
const shape = {
  ...noColumns,
  counts: 1,
  metrics: 1,
  metricWindows: 1,
  viewerEdges: 2,
  topLabels: 1,
  includeDetails: true,
};
const sample = hex(
  "04",
  "01000000 02000000 03000000 ffffffff 05000000 06000000", // values
  "00 02", // edges
  "07000000 0161 0162 026364", // names
  "00000000 02000000 02000000 07000000 00000000", // offsets and other
  "02000000 09000000 00000000 08000000", // pairs
  "00000000 00000000 00000000", // the details of the first column
  "00000000 00000000 0a000000 0b00000000000000 200c",
);

function read(dense: Uint8Array) {
  return readPage(GetVerticesResponse.fromPartial({ dense, metricWindows: [{ range: {} }] }), shape);
}

test("a page has every column", () => {
  const rows = read(sample).map((row) => [
    [...row.counts, ...row.metrics, row.metricWindows[0]?.value],
    row.viewerEdges,
    row.edgeDetails.map((edge) => edge && [toMicros(edge.time), toMicros(edge.expireAt!)]),
    row.topLabels.map(({ top, other }) => [top.map(({ label, count }) => label + count).join(), other]),
  ]);
  assert.deepEqual(rows, [
    [[1n, 3n, 5n], [false, false], [undefined, undefined], [["cd9,a8", 7n]]],
    [[2n, 2n ** 32n - 1n, 6n], [false, true], [undefined, [11n, 12n]], [["", 0n]]],
  ]);
});

test("wide cells are signed", () => {
  const response = GetVerticesResponse.fromPartial({ dense: hex("08 feffffffffffffff 0000000001000000") });
  const metrics = readPage(response, { ...noColumns, metrics: 1 }).flatMap((row) => row.metrics);
  assert.deepEqual(metrics, [-2n, 2n ** 32n]);
});

test("bits continue in the next byte", () => {
  const response = GetVerticesResponse.fromPartial({ dense: hex("04 8102") });
  const rows = readPage(response, { ...noColumns, rows: 10, viewerEdges: 1 });
  assert.equal(rows.map((row) => Number(row.viewerEdges[0])).join(""), "1000000101");
});

test("an old server is named", () => {
  assert.throws(() => read(hex()), /upgrade the servers/);
});

test("a page of another size or shape is rejected", () => {
  for (let size = 1; size < sample.length; size++) assert.throws(() => read(sample.subarray(0, size)), /malformed/);
  assert.throws(() => read(Buffer.concat([sample, hex("00")])), /malformed/);
  assert.throws(() => readPage(GetVerticesResponse.fromPartial({ dense: sample }), shape), /malformed/);

  const noNeighbors = GetVerticesResponse.fromPartial({ dense: hex("04"), newestNeighbors: [{}] });
  assert.throws(() => readPage(noNeighbors, { ...noColumns, newestNeighbors: 1 }), /malformed/);
});

test("a damaged page is rejected or complete", () => {
  let state = 1;
  const random = (limit: number) => (state = (state * 48271) % (2 ** 31 - 1)) % limit;

  const rounds = 5000;
  let rejected = 0;
  for (let round = 0; round < rounds; round++) {
    const dense = Buffer.from(sample);
    for (let changes = 1 + random(3); changes > 0; changes--) {
      dense[random(dense.length)] = [0, 1, 2, 8, 0x80, 0xff][random(7)] ?? random(256);
    }

    try {
      for (const { viewerEdges, edgeDetails, topLabels } of read(dense)) {
        assert.deepEqual(edgeDetails.map(Boolean), viewerEdges);
        assert.equal(topLabels.length, 1);
      }
    } catch (error) {
      if (!(error instanceof LianaError)) throw error;
      rejected++;
    }
  }
  assert.ok(rejected > 0 && rejected < rounds, `${rejected} pages were rejected`);
});
