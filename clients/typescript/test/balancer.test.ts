import assert from "node:assert/strict";
import { test } from "node:test";
import { Balancer, type Member } from "../src/balancer";
import { HedgePolicy } from "../src/hedge-policy";

function threeNodes() {
  const nodes = Array.from({ length: 3 }, () => ({ load: 0, avoidUntil: 0 }));
  const balancer = new Balancer<Member>();
  return { nodes, balancer, read: (now = 0) => balancer.pick(nodes, true, () => true, now)! };
}

test("reads share turns and even out the load of writes", () => {
  const { nodes, balancer, read } = threeNodes();
  const picks = Array.from({ length: 32_000 }, (_, i) => {
    if (i % 20 === 0) balancer.countWrite(nodes[0]!);
    return read();
  });
  assert.equal(Math.round(picks.filter((node) => node === nodes[0]).length / 320), 23);
  assert.ok(picks.filter((node, i) => node !== picks[i - 1]).length <= 1000);
});

test("a minority of slow nodes is avoided for a while", () => {
  const { nodes, balancer, read } = threeNodes();
  const nodesInUse = (now: number) => new Set(Array.from({ length: 200 }, () => read(now))).size;
  balancer.avoid(read(), 0);
  assert.equal(nodesInUse(0), 2);
  assert.equal(nodesInUse(1000), 3);
  for (const node of nodes.slice(1)) balancer.avoid(node, 1000);
  assert.equal(nodesInUse(1000), 3);
});

test("the hedge delay follows the latency, and reads earn hedges", () => {
  const policy = new HedgePolicy();
  const hedges = () => Array.from({ length: 100 }, () => policy.spend()).filter(Boolean).length;
  assert.equal(hedges(), 64);
  for (let i = 0; i < 400; i++) policy.observe("slow", 100);
  assert.deepEqual([policy.delayMs("slow"), policy.delayMs("other"), hedges()], [300, 90, 20]);
});
