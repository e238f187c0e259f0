// These tests use the tarball that "npm pack" has built, as an application would.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { copyFileSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { promisify } from "node:util";
import { startServer } from "../src/testing";

const root = join(__dirname, "../..");
const app = mkdtempSync(join(tmpdir(), "liana-app-"));

async function run(program: string, ...args: string[]): Promise<string> {
  return (await promisify(execFile)(program, args, { cwd: app, timeout: 120_000 })).stdout;
}

before(async () => {
  writeFileSync(join(app, "package.json"), "{}");
  const tarball = join(root, "lianadb-client-0.1.0-dev.tgz");
  await run("npm", "install", "--prefer-offline", "--ignore-scripts", "--no-audit", "--no-fund", tarball);
});
after(() => rmSync(app, { recursive: true }));

test("the quick start has valid types and runs as an ES module", async (t) => {
  const server = await startServer();
  t.after(() => server.stop());
  copyFileSync(join(root, "../../examples/node/quickstart.mjs"), join(app, "quickstart.mjs"));
  const options = "--noEmit --strict --skipLibCheck --allowJs --checkJs --module node16 --types node".split(" ");
  await run(join(root, "node_modules/.bin/tsc"), ...options, "quickstart.mjs");
  const output = await run(process.execPath, "quickstart.mjs", server.address);
  assert.match(output, /^note 11: liked=true likes=1 views=1$/m);
  assert.match(output, /^my like: 18446744073709551614$/m);
  assert.match(output, /^change: EDGE_ADDED note 11$/m);
});

test("a CommonJS program exits without closing its busy client", async (t) => {
  const server = await startServer();
  t.after(() => server.stop());
  const program = `
    require("@lianadb/client/testing");
    const client = new (require("@lianadb/client").Client)({ addresses: ["${server.address}"] });
    (async () => {
      for (let i = 0; i < 10; i++) await Promise.all(Array.from({ length: 20 }, () => client.incrBy({ key: "k" })));
      console.log(await client.getCounter({ key: "k" }, { linearizable: true }));
    })();`;
  assert.equal(await run(process.execPath, "--eval", program), "200n\n");
});
