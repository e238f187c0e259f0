// This module reads a page of edges that the server has sent by column. PackedEdges in graph.proto describes that form.

import { malformed } from "./errors";
import type { PackedEdges } from "./gen/liana/v1/graph";
import type { Vertex } from "./gen/liana/v1/types";
import { dateUnlessZero, type StoredEdge } from "./results";
import { toDate } from "./time";

/** Returns the edges of a page of a list of `owner`. It throws a LianaError if the columns do not fit together. */
export function unpackEdges(packed: PackedEdges, owner: Vertex): StoredEdge[] {
  if (!hasWholeColumns(packed) || !hasWholeText(packed)) throw malformed();

  const { type, incoming, neighborType, neighborIds, neighborStringIds } = packed;
  const text = new TextReader(packed);
  return packed.times.map((time, i) => {
    const self = { type: owner.type, id: owner.id };
    const neighbor = { type: neighborType, id: neighborStringIds[i] ?? String(neighborIds[i]) };
    const labels = text.labels(packed.labelCounts[i] ?? 0);
    const properties = text.properties(packed.propertyCounts[i] ?? 0);
    return {
      src: incoming ? neighbor : self,
      type,
      dst: incoming ? self : neighbor,
      time: toDate(time),
      properties,
      labels,
      expireAt: dateUnlessZero(packed.expireAt[i] ?? 0n),
    };
  });
}

function hasWholeColumns(packed: PackedEdges): boolean {
  const { times, neighborIds, neighborStringIds, expireAt, labelCounts, propertyCounts } = packed;
  const columns = [neighborIds, neighborStringIds, expireAt, labelCounts, propertyCounts];
  return (
    neighborIds.length + neighborStringIds.length === times.length &&
    columns.every(({ length }) => length === 0 || length === times.length)
  );
}

function hasWholeText({ labelCounts, propertyCounts, text, textLengths }: PackedEdges): boolean {
  return sum(labelCounts) + 2 * sum(propertyCounts) === textLengths.length && sum(textLengths) === text.length;
}

function sum(column: readonly number[]): number {
  return column.reduce((total, value) => total + value, 0);
}

/** Reads the strings of a page in order. The caller must have checked their number and lengths. */
class TextReader {
  readonly #text: Buffer;
  readonly #lengths: readonly number[];
  #index = 0;
  #offset = 0;

  constructor({ text, textLengths }: PackedEdges) {
    this.#text = Buffer.from(text.buffer, text.byteOffset, text.length);
    this.#lengths = textLengths;
  }

  labels(count: number): string[] {
    const labels = [];
    while (labels.length < count) labels.push(this.#next());
    return labels;
  }

  properties(count: number): Record<string, string> {
    const properties: Record<string, string> = {};
    for (let i = 0; i < count; i++) {
      const name = this.#next();
      properties[name] = this.#next();
    }
    return properties;
  }

  #next(): string {
    const start = this.#offset;
    this.#offset += this.#lengths[this.#index++] ?? 0;
    return this.#text.toString("utf8", start, this.#offset);
  }
}
