// Tests of what is particular to JavaScript, against the suite's cluster.
import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { connect, createServer } from "node:net";
import test from "node:test";
import { setImmediate } from "node:timers/promises";
import { rootCertificates } from "node:tls";
import { inspect } from "node:util";
import { Client, InvalidArgumentError } from "rondodb";

const [node] = process.env.RONDO_NODE.split(","); // with one address, no request is hedged on a busy machine
const password = process.env.RONDO_PASSWORD;
const config = { ca: readFileSync(process.env.RONDO_CA), password, timeoutMs: 60_000 };
const db = new Client(node, config);

const below = (limit) => Math.floor(Math.random() * limit);
const pick = (choices) => choices[below(choices.length)];
const some = (generate) => Array.from({ length: below(4) }, generate);
const text = () => some(() => pick(["a", "1", '"', "\\", "\n", "\0", "é", "\ufeff", "🍵", "\ud83c", '"value":'])).join("");
const number = () => pick([0, -0, 2 ** 53, 2 ** 64, 1e21, 5e-324, -below(1000), Math.random() * 10 ** below(25)]);
const bytes = () => pick([new TextEncoder().encode(pick(["1", "null", "text"])), Uint8Array.from(some(() => below(256)))]);
const notJson = () => pick([undefined, NaN, 1n, new Date(), new Set(), new Map(), Buffer.of(1), new String("a"), Array(2)]);

function json(depth) {
  const field = () => [pick([text(), "value", "toJSON", "__proto__"]), json(depth + 1)];
  const containers = depth < 3 ? [() => some(() => json(depth + 1)), () => Object.fromEntries(some(field))] : [];
  return pick([text, number, () => pick([null, true, false]), ...containers, ...containers])();
}

test("values come back as they were stored, also after an update with the identity", async () => {
  const key = randomUUID();
  let accepted = 0;
  for (let i = 0; i < 150; i++) {
    const value = pick([bytes, () => ({ nested: [notJson()] }), () => json(0), () => json(0)])();
    const shown = inspect(value, { depth: Infinity });
    const refusal = await db.put("expiring", key, value, { ttlMs: pick([undefined, 3_600_000, Infinity]) }).catch((error) => error);
    if (refusal instanceof InvalidArgumentError) {
      assert.equal(refusal.problem.request_id, undefined, `only the client may refuse ${shown}`);
      continue;
    }
    if (refusal instanceof Error) throw refusal;
    accepted++;

    const [before] = (await db.get("expiring", key)).versions;
    assert.deepEqual(before.value, value, shown);
    await db.update("expiring", key, (current) => current.value);
    const [after] = (await db.get("expiring", key)).versions;
    assert.deepEqual(after.value, value, shown);
    assert.equal(after.contentType, before.contentType, shown);
    assert.deepEqual(after.expires, before.expires, shown);
  }
  assert.ok(accepted > 50, `only ${accepted} values were accepted`);
});

test("long text stays text", async () => {
  const key = randomUUID();
  const value = "\ufeff" + "\x01".repeat(20_000); // nodes send it in base64
  await db.put("siblings", key, value, { contentType: "text/plain" });
  assert.equal((await db.get("siblings", key)).value, value);
});

test("only the client with the setting ca trusts the cluster", async () => {
  await db.get("siblings", "k");
  await assert.rejects(new Client(node, { password }).get("siblings", "k"), { code: "unreachable", temporary: false });
});

test("a TLS error after the handshake leaves the outcome unknown", async (t) => {
  const { hostname, port } = new URL(node);
  let isBroken = false;
  const proxy = createServer((client) => {
    const server = connect(port, hostname);
    for (const socket of [client, server]) {
      socket.on("error", () => {}); // either side may reset its connection
      t.after(() => socket.destroy());
    }
    client.pipe(server);
    server.on("data", (data) => client.write(isBroken ? "HTTP/1.1 502 Bad Gateway\r\n\r\n" : data));
  });
  await once(proxy.listen(0, hostname), "listening");
  t.after(() => proxy.close());

  const proxied = new Client(`${hostname}:${proxy.address().port}`, config);
  await proxied.get("siblings", "k");
  await setImmediate(); // frees the connection for the put
  isBroken = true;
  await assert.rejects(proxied.put("siblings", randomUUID(), 1), { code: "no_answer", outcome: "unknown" });
});

test("the environment cannot turn off the check against ca", async (t) => {
  process.env.NODE_TLS_REJECT_UNAUTHORIZED = "0";
  t.after(() => delete process.env.NODE_TLS_REJECT_UNAUTHORIZED);
  const other = new Client(node, { ...config, ca: rootCertificates[0] });
  await assert.rejects(other.get("siblings", "k"), { code: "unreachable" });
});
