// Reads lists with Liana's client and with node-postgres, for lianabench. The type ListDriver in internal/target
// describes the arguments, the input and the output.

import { readFileSync } from "node:fs";
import { createInterface } from "node:readline";
import { Client, vertex } from "@lianadb/client";
import pg from "pg";

/** Formats the edges of a page. It is a function, so that only a check pays for the conversion. */
type Page = () => string[];

const [address = "", port = ""] = process.argv.slice(2);
const caFile = process.env.LIANA_CA;

const liana = new Client({
  addresses: [address],
  tls: caFile ? { ca: readFileSync(caFile) } : false,
  apiKey: process.env.LIANA_KEY || undefined,
});
const postgres = new pg.Client({ host: "127.0.0.1", port: Number(port), user: "bench", database: "postgres" });
await postgres.connect();

function formatEdge(id: string, time: Date): string {
  return `${id} ${Math.floor(time.getTime() / 1000)}`;
}

async function readLiana(id: string, [vertexType = "", type = "", size]: string[]): Promise<Page> {
  const query = { vertex: vertex(vertexType, id), type, direction: "IN", pageSize: Number(size) } as const;
  const { edges } = await liana.listEdges(query);
  return () => edges.map((edge) => formatEdge(edge.src.id, edge.time));
}

// A driver serves one cell, so it prepares only one statement.
async function readPostgres(id: string, [text = ""]: string[]): Promise<Page> {
  const { rows } = await postgres.query<[string, Date]>({ name: "list", text, values: [id], rowMode: "array" });
  return () => rows.map((row) => formatEdge(...row));
}

let page: Page = () => [];
for await (const line of createInterface({ input: process.stdin })) {
  const [request, ids = "", ...fields] = line.split("\t");
  if (request === "print") {
    console.log(page().join(","));
    continue;
  }

  const read = request === "liana" ? readLiana : readPostgres;
  for (const id of ids.split(",")) {
    page = await read(id, fields);
  }
  console.log();
}

liana.close();
await postgres.end();
