// This example likes notes, reads a feed page and watches changes. To install the client, see
// clients/typescript/README.md.
//
//   node quickstart.mjs [HOST:PORT ...]
import { Client, vertex } from "@lianadb/client";

const addresses = process.argv.slice(2);
const liana = new Client({ addresses: addresses.length > 0 ? addresses : ["127.0.0.1:7400"] });

// The reads of a session include its writes, on any node.
const session = liana.session();
const user = vertex("user", 201);
const notes = [vertex("note", 11), vertex("note", 18446744073709551614n)];

for (const note of notes) {
  const { changed, count } = await session.addEdge({ src: user, type: "like", dst: note }, { returnCount: true });
  console.log(`like of note ${note.id}: new=${changed} likes=${count}`);
  await session.incrBy({ vertex: note, metric: "views" });
}

const page = await session.getVertices(notes, {
  counts: [{ type: "like", direction: "IN" }],
  metrics: ["views"],
  viewer: user,
  viewerEdges: ["like"],
});
for (const [i, { counts, metrics, viewerEdges }] of page.entries()) {
  console.log(`note ${notes[i].id}: liked=${viewerEdges[0]} likes=${counts[0]} views=${metrics[0]}`);
}

for await (const like of session.edges({ vertex: user, type: "like" })) {
  console.log(`my like: ${like.dst.id}`);
}

// Without untilCaughtUp, the loop waits for new changes. To resume after a restart, store each batch's resumeToken.
const myLikes = { vertex: user, edgeTypes: ["like"] };
for await (const batch of liana.watch({ ...myLikes, start: "WATCH_START_OLDEST", untilCaughtUp: true })) {
  for (const { kind, edge } of batch.changes) console.log(`change: ${kind} note ${edge?.dst?.id}`);
}

liana.close();
