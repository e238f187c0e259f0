// This module reads a feed page in the dense form, which GetVerticesResponse.dense in graph.proto describes.

import { status } from "@grpc/grpc-js";
import { malformed, newError } from "./errors";
import * as graph from "./gen/liana/v1/graph";
import type { LabelCounts, PeriodRange } from "./gen/liana/v1/types";
import { type EdgeDetails, toEdgeDetails, type VertexData, type WindowSum } from "./results";
import { toDate } from "./time";

const narrowBytes = 4;
const wideBytes = 8;
const timeBytes = 8;
const utf8 = new TextDecoder("utf-8", { ignoreBOM: true });

/** The numbers of rows and columns that a request asks for. */
export type Shape = Record<
  "rows" | "counts" | "metrics" | "metricWindows" | "viewerEdges" | "topLabels" | "newestNeighbors",
  number
> & { includeDetails: boolean };

/** Returns the rows of a response. It throws a LianaError if the response is damaged or has another shape. */
export function readPage(response: graph.GetVerticesResponse, shape: Shape): VertexData[] {
  const { dense, metricWindows, newestNeighbors } = response;
  if (dense.length === 0) {
    throw newError(
      "the server is too old for this client's getVertices; upgrade the servers first",
      status.UNIMPLEMENTED,
    );
  }
  check(metricWindows.length === shape.metricWindows && newestNeighbors.length === shape.newestNeighbors);

  const rows: VertexData[] = [];
  for (let i = 0; i < shape.rows; i++) {
    rows.push({
      counts: [],
      metrics: [],
      metricWindows: [],
      viewerEdges: [],
      edgeDetails: [],
      topLabels: [],
      newestNeighbors: [],
    });
  }

  const reader = new Reader(dense);
  for (let column = 0; column < shape.counts; column++) {
    for (const row of rows) row.counts.push(reader.cell());
  }
  for (let column = 0; column < shape.metrics; column++) {
    for (const row of rows) row.metrics.push(reader.cell());
  }
  for (const { range } of metricWindows) {
    for (const row of rows) row.metricWindows.push(toWindowSum(reader.cell(), range));
  }

  for (let column = 0; column < shape.viewerEdges; column++) readEdges(reader, rows);
  for (let column = 0; column < shape.topLabels; column++) readLabels(reader, rows);
  for (let column = 0; shape.includeDetails && column < shape.viewerEdges; column++) readDetails(reader, rows, column);
  check(reader.position === dense.length);

  for (const { values } of newestNeighbors) {
    check(values.length === rows.length);
    rows.forEach((row, i) => row.newestNeighbors.push(values[i]!.vertices));
  }
  return rows;
}

export function toWindowSum(value: bigint, range: PeriodRange | undefined): WindowSum {
  if (!range) throw malformed();
  return {
    value,
    range: { since: toDate(range.since), until: toDate(range.until), stepMs: Number(range.step) / 1000 },
  };
}

function readEdges(reader: Reader, rows: VertexData[]): void {
  let bits = 0;
  rows.forEach((row, i) => {
    bits = i % 8 === 0 ? reader.byte() : bits >> 1;
    row.viewerEdges.push((bits & 1) === 1);
  });
}

function readLabels(reader: Reader, rows: VertexData[]): void {
  const names: string[] = [];
  const namesEnd = reader.number(narrowBytes) + reader.position;
  while (reader.position < namesEnd) names.push(utf8.decode(reader.bytes(reader.byte())));
  check(reader.position === namesEnd);

  const sizes = reader.rowSizes(rows.length, reader.cellBytes);
  const column = rows.map((): LabelCounts => ({ top: [], other: reader.cell() }));
  column.forEach((labels, i) => {
    for (let pair = 0; pair < sizes[i]!; pair++) {
      const label = names[reader.number(reader.cellBytes)];
      check(label !== undefined);
      labels.top.push({ label, count: reader.cell() });
    }
    rows[i]!.topLabels.push(labels);
  });
}

function readDetails(reader: Reader, rows: VertexData[], column: number): void {
  const sizes = reader.rowSizes(rows.length, narrowBytes);
  rows.forEach((row, i) => {
    const size = sizes[i]!;
    check(row.viewerEdges[column] ? size >= timeBytes : size === 0);
    row.edgeDetails.push(size === 0 ? undefined : decodeDetails(reader.int64(), reader.bytes(size - timeBytes)));
  });
}

function decodeDetails(time: bigint, message: Uint8Array): EdgeDetails {
  try {
    return toEdgeDetails({ ...graph.EdgeDetails.decode(message), time });
  } catch {
    throw malformed();
  }
}

function check(condition: boolean): asserts condition {
  if (!condition) throw malformed();
}

/** Reads the fields of a dense page in order. Each method throws if the page ends too early. */
class Reader {
  readonly cellBytes: number;
  position = 0;
  readonly #data: Uint8Array;
  readonly #view: DataView;

  constructor(data: Uint8Array) {
    this.#data = data;
    this.#view = new DataView(data.buffer, data.byteOffset, data.length);
    this.cellBytes = this.byte();
    check(this.cellBytes === narrowBytes || this.cellBytes === wideBytes);
  }

  byte(): number {
    return this.#view.getUint8(this.#skip(1));
  }

  bytes(size: number): Uint8Array {
    return this.#data.subarray(this.#skip(size), this.position);
  }

  int64(): bigint {
    return this.#view.getBigInt64(this.#skip(wideBytes), true);
  }

  cell(): bigint {
    return this.cellBytes === wideBytes ? this.int64() : BigInt(this.number(narrowBytes));
  }

  /** Reads an index or an offset of the given size. */
  number(size: number): number {
    return size === wideBytes ? Number(this.int64()) : this.#view.getUint32(this.#skip(narrowBytes), true);
  }

  /** Reads the start of each row in an array and then the end of the last, and returns the size of each row. */
  rowSizes(rows: number, offsetBytes: number): number[] {
    let start = this.number(offsetBytes);
    check(start === 0);

    const sizes = [];
    for (let i = 0; i < rows; i++) {
      const end = this.number(offsetBytes);
      check(end >= start);
      sizes.push(end - start);
      start = end;
    }
    return sizes;
  }

  /** Moves past a field, and returns where it starts. */
  #skip(size: number): number {
    const start = this.position;
    this.position += size;
    check(this.position <= this.#data.length);
    return start;
  }
}
