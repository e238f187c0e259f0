import assert from "node:assert/strict";
import { test } from "node:test";
import { Client, InvalidArgumentError, vertex } from "../src";
import { startServer } from "../src/testing";

test("a delete accepts a stored edge, and rejects a field that it does not know", async (t) => {
  const server = await startServer();
  t.after(() => server.stop());
  const client = new Client({ addresses: [server.address] });
  t.after(() => client.close());

  const session = client.session();
  const like = { src: vertex("user", 1), type: "like", dst: vertex("note", 1) };
  const store = async () => {
    await session.addEdge({ ...like, properties: { k: "v" }, expireAt: new Date(Date.now() + 3_600_000) });
    return session.getEdge(like);
  };

  const misspelled = { ...(await store()), label: "heart" };
  await assert.rejects(session.deleteEdge(misspelled), InvalidArgumentError);

  assert.equal((await session.deleteEdge(await store())).changed, true);
  const [result] = await session.mutateEdges([{ op: "DELETE", ...(await store()) }]);
  assert.equal(result?.changed, true);
});
