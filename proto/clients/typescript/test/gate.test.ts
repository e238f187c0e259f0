import assert from "node:assert/strict";
import { test } from "node:test";
import { setImmediate } from "node:timers/promises";
import { Call } from "../src/call";
import { unavailable } from "../src/errors";
import { Gate } from "../src/gate";

const tooMany = { name: "UnavailableError", reason: "TOO_MANY_WAITING_CALLS", message: /limit of 2 .*maxWaitingCalls/ };

function stall(gate: Gate): void {
  for (let i = 0; i < 8; i++) gate.tick(false, false);
}

test("only a stalled client limits its calls", () => {
  const gate = new Gate(2);
  gate.addPending(1);
  gate.addPending(1);
  gate.tick(false, false);
  assert.doesNotThrow(() => gate.checkLimit(), "the client is still connecting");
  stall(gate);
  assert.throws(() => gate.checkLimit(), tooMany);
  for (let i = 0; i < 8; i++) gate.tick(true, true);
  assert.doesNotThrow(() => gate.checkLimit(), "one call per second may try another shard");
  assert.throws(() => gate.checkLimit(), tooMany);
  gate.answered();
  assert.doesNotThrow(() => gate.checkLimit());
});

test("one scout tries per tick, and an answer releases all", async () => {
  const gate = new Gate(10);
  const events: string[] = [];
  const calls = [500, 300_000, 300_000, 300_000].map((timeoutMs) => new Call("read", timeoutMs));
  for (const [i, call] of calls.entries()) {
    call.release();
    gate.addPending(1);
    void gate.wait(call).then((retry) => events.push(`${i} ${retry ? "retries" : "ends"}`));
  }
  const newEvents = () => setImmediate().then(() => events.splice(0));
  stall(gate);
  assert.deepEqual(await newEvents(), []);
  gate.tick(true, false);
  assert.deepEqual(await newEvents(), ["1 retries"]);
  calls[2]!.end(unavailable("ended"));
  gate.answered();
  assert.deepEqual(await newEvents(), ["2 ends", "0 retries", "3 retries"]);
});
