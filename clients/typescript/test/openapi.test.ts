// This test generates types from the server's OpenAPI document with openapi-typescript, and calls the server with them.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { promisify } from "node:util";
import { startServer } from "../src/testing";

const schema = "{vertices: [{name: user}, {name: tag, ids: string}], edges: [{name: like, from: user, to: tag}]}";

const program = `
import createClient from "openapi-fetch";
import type { components, paths } from "./liana.js";

const client = createClient<paths>({ baseUrl: "BASE_URL" });
const tag = "a/b%20c:exists";
const edge = { src: { type: "user", id: 42 }, type: "like", dst: { type: "tag", id: tag } };

// @ts-expect-error The request needs an edge.
const incomplete: components["schemas"]["AddEdgeRequest"] = {};
const rejected = await client.POST("/v1/edges", { body: incomplete });

const added = await client.POST("/v1/edges", { body: { edge } });
if (added.error) throw new Error(added.error.message);

const page = await client.GET("/v1/vertices/{vertex_type}/{vertex_id}/edges/{type}", {
  params: {
    path: { vertex_type: "tag", vertex_id: tag, type: "like" },
    query: { direction: "IN", "consistency.token": added.data.token },
  },
});
if (page.error) throw new Error(page.error.message);
const ids: string[] = page.data.edges.flatMap((e) => [e.src.id, e.dst.id]);

const deleted = await client.DELETE("/v1/vertices/{src_type}/{src_id}/edges/{type}/{dst_type}/{dst_id}", {
  params: { path: { src_type: "user", src_id: "42", type: "like", dst_type: "tag", dst_id: tag } },
});

console.log(JSON.stringify({ reason: rejected.error?.details[0]?.reason, ids, deleted: deleted.data?.changed }));
`;

test("a program with generated types compiles and calls the server", async (t) => {
  const server = await startServer({ schema });
  t.after(() => server.stop());
  const url = `http://${server.httpAddress}`;

  const app = mkdtempSync(join(tmpdir(), "liana-openapi-"));
  t.after(() => rmSync(app, { recursive: true }));
  const run = async (file: string, ...args: string[]): Promise<string> =>
    (await promisify(execFile)(file, args, { cwd: app, timeout: 300_000 })).stdout;

  // The generator needs an older version of TypeScript than this package has, so it is installed separately.
  writeFileSync(join(app, "package.json"), "{}");
  const install = "install --prefer-offline --ignore-scripts --no-audit --no-fund".split(" ");
  await run("npm", ...install, "openapi-typescript@7.13.0", "openapi-fetch@0.17.0");
  await run(join(app, "node_modules/.bin/openapi-typescript"), `${url}/openapi.json`, "--output", "liana.d.ts");

  writeFileSync(join(app, "main.mts"), program.replace("BASE_URL", url));
  const options = "--noEmit --strict --module nodenext --target esnext".split(" ");
  await run(join(__dirname, "../../node_modules/.bin/tsc"), ...options, "main.mts");

  const output: unknown = JSON.parse(await run(process.execPath, "main.mts"));
  assert.deepEqual(output, { reason: "INVALID_FIELD", ids: ["42", "a/b%20c:exists"], deleted: true });
});
