// This example uses counters over the Redis protocol with ioredis. See docs/resp.md.
//
//   node counters.js [HOST:PORT]
"use strict";

const Redis = require("ioredis");

const liana = new Redis("redis://" + (process.argv[2] || "127.0.0.1:7402"));

async function main() {
  await liana.del("visits", "note:12");
  await liana.incr("visits"); // a free-form counter
  await liana.hincrby("note:12", "views", 2); // a metric of a vertex

  // Pipelined writes to the same shard share a Raft log entry.
  const pipeline = liana.pipeline();
  for (let i = 0; i < 1000; i++) pipeline.incr("visits");
  const replies = await pipeline.exec();
  const failed = replies.filter(([err]) => err).length;

  // Increment a counter and set its expiration atomically.
  const [[, sent]] = await liana.multi().incr("invites:42").expire("invites:42", 86400).exec();

  console.log(`visits: ${await liana.get("visits")}, views: ${await liana.hget("note:12", "views")}, failed: ${failed}, invites: ${sent}`);
}

main()
  .catch((err) => {
    console.error(err.message);
    process.exitCode = 1;
  })
  .finally(() => liana.disconnect());
