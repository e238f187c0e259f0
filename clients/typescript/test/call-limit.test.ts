import assert from "node:assert/strict";
import { test } from "node:test";
import { CallLimit } from "../src/call-limit";

const tooMany = { name: "UnavailableError", reason: "TOO_MANY_WAITING_CALLS", message: /limit of 2 .*maxWaitingCalls/ };

test("the limit applies only while the client is stalled", () => {
  const limit = new CallLimit(2);
  limit.addPending(1);
  limit.addPending(1);
  for (let i = 0; i < 7; i++) limit.tick();
  assert.doesNotThrow(() => limit.check());

  limit.tick();
  assert.throws(() => limit.check(), tooMany);

  limit.answered();
  assert.doesNotThrow(() => limit.check());
});
