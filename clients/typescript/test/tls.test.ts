import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { once } from "node:events";
import { mkdtempDisposableSync, readFileSync } from "node:fs";
import { type AddressInfo, connect } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { pipeline } from "node:stream";
import { test } from "node:test";
import { createServer } from "node:tls";
import * as liana from "../src";
import { startServer } from "../src/testing";

/** Returns a self-signed certificate for one name, such as "IP:127.0.0.1", and its key. */
function certificateFor(name: string) {
  using dir = mkdtempDisposableSync(join(tmpdir(), "liana-tls-"));
  const request = "req -x509 -newkey ed25519 -nodes -subj /CN=test -keyout key -out cert".split(" ");
  execFileSync("openssl", [...request, "-addext", `subjectAltName=${name}`], { cwd: dir.path, stdio: "pipe" });
  return { cert: readFileSync(join(dir.path, "cert")), key: readFileSync(join(dir.path, "key")) };
}

test("TLS verifies a certificate against the IP address that the user gave", async (t) => {
  const server = await startServer();
  t.after(() => server.stop());
  const serverPort = Number(server.address.split(":")[1]);

  const hasEdgeBehindProxy = async (certifiedName: string, timeoutMs: number) => {
    const certificate = certificateFor(certifiedName);
    const proxy = createServer({ ...certificate, ALPNProtocols: ["h2"] }, (socket) => {
      pipeline(socket, connect(serverPort, "127.0.0.1"), socket, () => socket.destroy());
    });
    await once(proxy.listen(0, "127.0.0.1"), "listening");

    const addresses = [`127.0.0.1:${(proxy.address() as AddressInfo).port}`];
    const client = new liana.Client({ addresses, tls: { ca: certificate.cert }, timeoutMs });
    try {
      return await client.hasEdge({ src: { type: "user", id: "1" }, type: "like", dst: { type: "note", id: "1" } });
    } finally {
      client.close();
      proxy.close();
    }
  };

  assert.equal(await hasEdgeBehindProxy("IP:127.0.0.1", 30_000), false);
  for (const other of ["IP:127.0.0.2", "DNS:localhost", "DNS:unnamed.invalid"]) {
    await assert.rejects(hasEdgeBehindProxy(other, 500), liana.UnavailableError);
  }
});
