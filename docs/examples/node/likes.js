// This example demonstrates edges, pagination, consistency tokens, counters and retries over gRPC.
// See docs/clients.md.
//
//   node likes.js [ADDR]
"use strict";

const crypto = require("node:crypto");
const path = require("node:path");
const grpc = require("@grpc/grpc-js");
const loader = require("@grpc/proto-loader");

// In your own service, use a copy of Liana's proto directory.
const protos = path.join(__dirname, "../../../proto");

const definition = loader.loadSync(["liana/v1/graph.proto", "liana/v1/counters.proto"], {
  includeDirs: [protos],
  keepCase: true, // Use page_size instead of pageSize.
  longs: String, // JavaScript numbers cannot represent all 64-bit integers.
  enums: String,
  defaults: true,
});
const { Graph, Counters } = grpc.loadPackageDefinition(definition).liana.v1;

const address = process.argv[2] || "127.0.0.1:7400";
const graph = new Graph(address, grpc.credentials.createInsecure());
const counters = new Counters(address, grpc.credentials.createInsecure());

// call sends a unary request with a deadline and returns a promise.
function call(client, method, request) {
  return new Promise((resolve, reject) => {
    client[method](request, { deadline: Date.now() + 5000 }, (err, response) => (err ? reject(err) : resolve(response)));
  });
}

// These codes include unknown outcomes, so retry only idempotent requests: reads, edge writes and
// increments with a request ID.
const retryableCodes = new Set([
  grpc.status.UNAVAILABLE, grpc.status.UNKNOWN, grpc.status.ABORTED, grpc.status.RESOURCE_EXHAUSTED,
]);

async function retry(attempt, maxAttempts = 10) {
  for (let i = 1; ; i++) {
    try {
      return await attempt();
    } catch (err) {
      if (!retryableCodes.has(err.code) || i === maxAttempts) throw err;
      // Jitter keeps clients from retrying in lockstep.
      await new Promise((resolve) => setTimeout(resolve, 50 * 2 ** Math.min(i, 6) * (0.5 + Math.random())));
    }
  }
}

// IDs are strings in the API, even if the vertex type has integer IDs.
const user = (id) => ({ type: "user", id: String(id) });
const note = (id) => ({ type: "note", id: String(id) });

async function addAndReadLikes() {
  let token = ""; // Each write extends this consistency token.
  for (let id = 201; id <= 205; id++) {
    const added = await retry(() => call(graph, "AddEdge", { edge: { src: user(id), type: "like", dst: note(11) }, token }));
    token = added.token;
  }
  // A read with this token sees all five writes on any node.
  const consistency = { token };

  const has = await call(graph, "HasEdges", { type: "like", src_ids: ["205"], dst_ids: ["11", "12"], consistency });
  console.log("user 205 likes notes 11 and 12:", has.exists.join(" "));

  const likes = { vertex: note(11), type: "like", direction: "IN", consistency };
  const { count } = await call(graph, "CountEdges", likes);
  console.log("likes of note 11:", count);

  let page_token = "";
  do {
    const page = await call(graph, "ListEdges", { ...likes, order: "OLDEST_FIRST", page_size: 2, page_token });
    console.log("page of users:", page.edges.map((e) => e.src.id).join(" "));
    page_token = page.next_page_token;
  } while (page_token !== "");

  // Pass large IDs as strings to preserve their precision.
  const maxId = "18446744073709551614";
  const added = await retry(() => call(graph, "AddEdge", { edge: { src: user(maxId), type: "like", dst: note(11) } }));
  const got = await call(graph, "GetEdge", {
    src: user(maxId), type: "like", dst: note(11), consistency: { token: added.token },
  });
  console.log("liked by user", got.edge.src.id);
}

async function incrementCounter() {
  // An increment with a request ID is applied only once.
  const request_id = crypto.randomUUID();
  const increment = { counter: { key: "example:" + request_id }, delta: 3 };
  for (let i = 0; i < 2; i++) { // The second iteration simulates a retry.
    const sum = await retry(() => call(counters, "IncrBy", { increment, request_id }));
    console.log("counter:", sum.value);
  }
}

addAndReadLikes()
  .then(incrementCounter)
  .catch((err) => {
    console.error(err.message);
    process.exitCode = 1;
  })
  .finally(() => {
    graph.close();
    counters.close();
  });
