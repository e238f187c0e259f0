// This example watches the likes of a note and resumes after a disconnect. See docs/changes.md.
//
//   node changes.js [ADDR]
"use strict";

const path = require("node:path");
const grpc = require("@grpc/grpc-js");
const loader = require("@grpc/proto-loader");

const definition = loader.loadSync(["liana/v1/graph.proto", "liana/v1/changes.proto"], {
  includeDirs: [path.join(__dirname, "../../../proto")],
  keepCase: true,
  longs: String,
  enums: String,
  defaults: true,
});
const { Graph, Changes } = grpc.loadPackageDefinition(definition).liana.v1;

const address = process.argv[2] || "127.0.0.1:7400";
const graph = new Graph(address, grpc.credentials.createInsecure());
const changes = new Changes(address, grpc.credentials.createInsecure());

// index is a local copy of the likes. A real consumer should store the data and the resume token
// in one transaction, so that a crash cannot lose changes.
const index = { likes: new Set(), token: "" };

// apply updates the index. It must be idempotent, because a change can be delivered twice.
function apply(message) {
  for (const { kind, edge } of message.changes) {
    if (kind === "EDGE_DELETED") index.likes.delete(edge.src.id);
    else index.likes.add(edge.src.id);
    console.log("change:", kind, "user", edge.src.id);
  }
  // Only the last message of a batch has a token.
  if (message.resume_token !== "") index.token = message.resume_token;
}

// followOnce resolves when done() returns true, and rejects if the stream ends first.
function followOnce(done) {
  return new Promise((resolve, reject) => {
    const stream = changes.Watch({ resume_token: index.token, edge_types: ["like"], vertex: { type: "note", id: "12" } });
    stream.on("data", (message) => {
      apply(message);
      if (!done()) return;
      resolve();
      stream.cancel();
    });
    stream.on("error", reject); // This has no effect after resolve().
    stream.on("end", () => reject(new Error("the stream ended")));
  });
}

// A watch can resume after these codes. After CHANGES_TRIMMED or OLD_TIMELINE, rebuild the index.
const retryableCodes = new Set([grpc.status.UNAVAILABLE, grpc.status.ABORTED, grpc.status.UNKNOWN]);

async function follow(done) {
  for (;;) {
    try {
      return await followOnce(done);
    } catch (err) {
      if (!retryableCodes.has(err.code)) throw err;
      await new Promise((resolve) => setTimeout(resolve, 200));
    }
  }
}

function call(method, request) {
  return new Promise((resolve, reject) => {
    graph[method](request, { deadline: Date.now() + 5000 }, (err, response) => (err ? reject(err) : resolve(response)));
  });
}

async function main() {
  const src = { type: "user", id: "299" };
  const dst = { type: "note", id: "12" };
  // The first message contains only the initial resume token.
  await follow(() => index.token !== "");
  await call("AddEdge", { edge: { src, type: "like", dst } }); // No watch is open at this point.
  await follow(() => index.likes.size === 1);
  await call("DeleteEdge", { src, type: "like", dst });
  await follow(() => index.likes.size === 0);
}

main()
  .catch((err) => {
    console.error(err.message);
    process.exitCode = 1;
  })
  .finally(() => {
    graph.close();
    changes.close();
  });
