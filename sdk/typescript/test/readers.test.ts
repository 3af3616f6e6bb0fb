import assert from "node:assert/strict";
import { test } from "node:test";
import { mock, refuse } from "./mock.js";

const GONE = { code: "history_gone", message: /after: 0.*generation/ };

/** A server on which every stream has this generation and these values. A page has one message. */
function streams() {
  const state = { generation: 7, values: ["a", "b", "c"] };
  const server = mock(({ url: { searchParams } }) => {
    const { generation, values } = state;
    const after = Number(searchParams.get("after"));
    const isOther = Number(searchParams.get("generation") ?? generation) !== generation;
    if (isOther || after > values.length) return refuse("history_gone", 410);
    const items = values.map((it, at) => ({ id: at + 1, value_b64: btoa(it) }));
    const page = { first_id: 1, last_id: values.length, generation };
    return Response.json({ ...page, items: items.slice(after, after + 1) });
  });
  return { ...server, state };
}

for (const keepsObject of [true, false]) {
  const reader = keepsObject ? "a stream object" : "a client";
  const open = () => {
    const { client, state } = streams();
    const kept = client.stream("s");
    return { state, stream: () => (keepsObject ? kept : client.stream("s")) };
  };

  test(`${reader} notices a restore until it starts again`, async () => {
    for (const restart of [{ after: 0 }, { after: 1, generation: 8 }]) {
      const { stream, state } = open();
      // An empty page has a generation too.
      await stream().read({ after: 3 });
      state.generation = 8;
      for (const after of [3, 3, 1]) await assert.rejects(stream().read({ after }), GONE);
      await stream().read(restart);
      assert.equal((await stream().read({ after: 2 })).generation, 8);
    }
  });

  test(`${reader} looks up a message in any generation, and still notices a restore`, async () => {
    const { stream, state } = open();
    await stream().read({ after: 1, generation: 0 });
    state.generation = 8;
    assert.equal((await stream().read({ after: 2, generation: 0 })).generation, 8);
    await assert.rejects(stream().read({ after: 2 }), GONE);
  });

  test(`${reader} keeps refusing a position that was beyond the end`, async () => {
    const { stream, state } = open();
    await assert.rejects(stream().read({ after: 4 }), GONE);
    state.values = [..."abcde"];
    await assert.rejects(stream().read({ after: 4 }), GONE);
    for (const after of [0, 4]) await stream().read({ after });
  });

  test(`${reader} notices disks that were put back`, async () => {
    const { stream, state } = open();
    await stream().read({ after: 2 });
    await stream().read({ after: 3 });
    for (const values of ["ab", "abxy", "abxyz"]) {
      state.values = [...values];
      await assert.rejects(stream().read({ after: 3 }), GONE);
    }
  });
}

test("a reader that starts again does not hide the restore from another stream object", async () => {
  const { client, state } = streams();
  const [early, late] = [client.stream("s"), client.stream("s")];
  await early.read();
  state.generation = 8;
  await assert.rejects(late.read({ after: 1 }), GONE);
  await client.stream("s").read();
  for (const stream of [early, late]) await assert.rejects(stream.read({ after: 1 }), GONE);
});

test("a client remembers the 1,024 streams that it has read last", async () => {
  const { client, state } = streams();
  for (const name of [...Array(1024).keys(), 0, 1024]) await client.stream(`${name}`).read();
  state.generation = 8;
  for (const name of ["0", "2"]) await assert.rejects(client.stream(name).read({ after: 1 }), GONE);
  await client.stream("1").read({ after: 1 });
});

test("a position that is missing by accident does not read from the beginning", async () => {
  const stream = streams().client.stream("s");
  for (const after of [undefined, null as never]) {
    await assert.rejects(stream.read({ after }), { code: "invalid_argument", message: /after: 0/ });
  }
});

test("a refused reader does not make another stream object forget its own refusal", async () => {
  const { client, state } = streams();
  await client.stream("s").read();
  const [first, second] = [client.stream("s"), client.stream("s")];
  await assert.rejects(first.read({ after: 4 }), GONE);
  await assert.rejects(second.read({ after: 5 }), GONE);
  state.values = [..."abcdef"];
  await assert.rejects(first.read({ after: 4 }), GONE);
});
