// Scripted nodes in virtual time, for what the conformance suite cannot see: timing, and what is
// particular to JavaScript.
import assert from "node:assert/strict";
import { getEventListeners } from "node:events";
import test from "node:test";
import { setImmediate } from "node:timers/promises";
import { Client, InvalidArgumentError, LockLostError, OutcomeUnknownError, SiblingsError } from "rondodb";

// Runs a test whose clock jumps to the next timer whenever it has nothing else to do.
function virtual(name, body) {
  test(name, async (t) => {
    let now = 0;
    const timers = new Set();
    t.mock.method(Math, "random", () => 0);
    t.mock.method(performance, "now", () => now);
    t.mock.method(Date, "now", () => Date.UTC(2027, 0) + Math.floor(now));
    t.mock.method(globalThis, "clearTimeout", (timer) => timers.delete(timer));
    t.mock.method(globalThis, "setTimeout", (fire, ms) => {
      const timer = { fire, at: now + ms };
      timers.add(timer);
      return timer;
    });
    const finished = body().then(() => true);
    while (!(await Promise.race([finished, setImmediate(false)]))) {
      const [next] = [...timers].sort((a, b) => a.at - b.at);
      assert.ok(next?.at < 3_600_000, "the test is stuck");
      timers.delete(next);
      now = next.at;
      next.fire();
    }
    assert.equal(timers.size, 0, "a timer would keep the process alive");
  });
}

// Returns a client whose requests get these responses in turn. The last one repeats.
function scripted(responses, nodes = ["a", "b", "c"]) {
  const requests = [];
  const fetch = async (url, init) => {
    requests.push({ ...init, url: new URL(url), at: performance.now() });
    return responses[Math.min(requests.length, responses.length) - 1](init);
  };
  return { db: new Client(nodes, { fetch }), requests, hosts: () => requests.map(({ url }) => url.hostname).join("") };
}

const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));
const json = (body, status = 200) => () => new Response(JSON.stringify(body), { status });
const ok = json({ context: "9007199254740993" });
const unavailable = json({ code: "quorum_unavailable", outcome: "not_applied" }, 503);
const silent = ({ signal }) => new Promise((_, reject) => signal.addEventListener("abort", () => reject(signal.reason)));
const failure = (cause) => () => Promise.reject(new TypeError("fetch failed", { cause }));
const entry = (key, ...values) => ({
  key,
  context: String(values),
  values: values.map((value) => ({ value, content_type: "application/json" })),
});

// Sends one chunk a second.
function stream(chunks, { close }) {
  const start = async (controller) => {
    for (const chunk of chunks) {
      await sleep(1000);
      controller.enqueue(new TextEncoder().encode(chunk));
    }
    if (close) controller.close();
  };
  return () => new Response(new ReadableStream({ start }));
}

virtual("a transaction is not resent after a suspension", async () => {
  const suspended = () => {
    Date.now.mock.mockImplementation(() => Date.UTC(2027, 1));
    return json({ code: "quorum_timeout", outcome: "unknown" }, 504)();
  };
  const { db, requests } = scripted([suspended]);
  await assert.rejects(db.commit([{ bucket: "b", delete: "k" }]), OutcomeUnknownError);
  assert.equal(requests.length, 1);
});

virtual("a read is hedged, and the slow node can still win", async () => {
  const { db, requests } = scripted([() => sleep(3000).then(ok), silent]);
  await db.get("b", "k");
  assert.deepEqual(requests.map(({ at }) => at), [0, 2000]);
  assert.ok(requests[1].signal.aborted);
});

virtual("a slow response is not silence", async () => {
  const { db, hosts } = scripted([stream([...'{"a":1}'], { close: true })]);
  await db.get("b", "k");
  assert.equal(hosts(), "a");
});

virtual("a 503 does not lead back to a silent node", async () => {
  const { db, hosts } = scripted([silent, unavailable, ok, unavailable, ok]);
  await db.get("b", "k");
  await db.get("b", "k");
  assert.equal(hosts(), "abccb");
});

virtual("an unsafe write waits for one node until the time limit", async () => {
  const { db, hosts } = scripted([silent]);
  await assert.rejects(db.put("b", "k", 1), OutcomeUnknownError);
  assert.equal(hosts(), "a");
  assert.equal(performance.now(), 15_000);
});

virtual("an idempotent write leaves a silent node for another round", async () => {
  const { db, requests } = scripted([silent, unavailable, unavailable, ok]);
  await db.put("b", "k", 1, { once: true });
  assert.ok(performance.now() < 5000);
  assert.equal(new Set(requests.map(({ headers }) => headers["Idempotency-Key"])).size, 1);
});

virtual("concurrent writes have different senders, whose keys increase", async () => {
  const { db, requests } = scripted([ok]);
  const put = () => db.put("b", "k", 1, { once: true });
  await put();
  Math.random.mock.restore();
  await Promise.all([put(), put()]);
  const [first, second, third] = requests.map(({ headers }) => headers["Idempotency-Key"].split("/"));
  assert.equal(first[0], second[0]);
  assert.ok(first[1].slice(0, 18) < second[1].slice(0, 18));
  assert.notEqual(second[0], third[0]);
});

virtual("only a failure to connect proves that nothing was sent", async () => {
  for (const [cause, outcome] of [
    [{ code: "ENOTFOUND", syscall: "getaddrinfo" }, "not_applied"],
    [{ errors: [{ syscall: "connect" }, { syscall: "connect" }] }, "not_applied"],
    [{ code: "UND_ERR_CONNECT_TIMEOUT" }, "not_applied"],
    [{ code: "EHOSTUNREACH", syscall: "read" }, "unknown"],
    [undefined, "unknown"],
  ]) {
    await assert.rejects(scripted([failure(cause)]).db.put("b", "k", 1), { outcome });
  }
});

virtual("an aborted write is unknown once it was sent", async () => {
  const { db, hosts } = scripted([silent]);
  const controller = new AbortController();
  const put = () => db.put("b", "k", 1, { once: true, signal: controller.signal });
  setTimeout(() => controller.abort("enough"), 100);
  await assert.rejects(put(), { code: "aborted", outcome: "unknown", cause: "enough" });
  await assert.rejects(put(), { code: "aborted", outcome: "not_applied" });
  assert.equal(hosts(), "a");
  assert.deepEqual(getEventListeners(controller.signal, "abort"), []);
});

virtual("connections to a load balancer are replaced at most once a second", async () => {
  const { db, requests } = scripted([unavailable], ["balancer"]);
  for (let i = 0; i < 4; i++) await assert.rejects(db.get("b", "k"));
  assert.deepEqual(requests.map(({ headers }) => headers.Connection), [undefined, "close", "close", undefined]);
});

virtual("arguments that would silently change their meaning are refused", async () => {
  const { db, hosts } = scripted([ok]);
  for (const call of [
    () => db.get("b", undefined),
    () => db.get("b", "\ud800"),
    () => db.put("b", "k", undefined),
    () => db.put("b", "k", { items: new Set([1]) }),
    () => db.put("b", "k", new ArrayBuffer(1)),
    () => db.put("b", "k", 1n),
    () => db.put("b", "k", 1, { ifMatch: undefined }),
    () => db.put("b", "k", 1, { ifabsent: true }),
    () => db.put("b", "k", 1, { contentType: "a\nb" }),
    () => db.put("b", "k", 1, { ttlMs: 0 }),
    () => db.patch("b", "k", { total: NaN }),
    () => db.patch("b", "k", { due: new Date("never") }),
    () => db.put("b", "k", { photo: new Uint8Array(1) }),
    () => db.list("b", undefined).next(),
    () => db.find("b", "email", { is: undefined }).next(),
    () => db.batch("b", [{ put: "k", value: 1, ifAbsent: true }]),
    () => db.commit([{ bucket: "b", delete: "k", context: "" }]),
    () => db.transact([], (txn) => txn.get("b", "k")),
    () => db.transact([], (txn) => ["é", Buffer.from("é")].forEach((key) => txn.put("b", key, 1))),
    () => db.transact([], (txn) => txn).then((txn) => txn.delete("b", "k")),
    async () => new Client([]),
    async () => new Client("a,b"),
    async () => new Client("https://ann:secret@a"),
    async () => new Client("127.0.0.1.example.org", { password: "secret" }),
    async () => new Client("localhost", { user: "ann", password: "secret\n" }),
  ]) {
    await assert.rejects(call, InvalidArgumentError, String(call));
  }
  assert.equal(hosts(), "");
});

virtual("every call sends its consistency levels", async () => {
  const read = { r: "all", sloppy: false };
  const write = { w: "all", dw: 0, sloppy: false };
  const reads = /r=all&sloppy=false/;
  const writes = /w=all&dw=0&sloppy=false/;
  for (const [call, ...queries] of [
    [(db) => db.get("b", "k", read), reads],
    [(db) => db.getAll("b", ["k"], read), reads],
    [(db) => db.list("b", "", read).next(), reads],
    [(db) => db.group("b", "g/", read).next(), reads],
    [(db) => db.find("b", "year", read).next(), reads],
    [(db) => db.put("b", "k", 1, write), writes],
    [(db) => db.patch("b", "k", {}, write), writes],
    [(db) => db.delete("b", "k", write), writes],
    [(db) => db.batch("b", [{ delete: "k" }], { ...read, ...write }), /r=all&w=all&dw=0&sloppy=false/],
    [(db) => db.update("b", "k", () => 1, { ...read, ...write }), reads, writes],
  ]) {
    const { db, requests } = scripted([json({ context: "7", keys: [], receipt: {}, results: [{ status: 200 }] })]);
    await call(db);
    for (const [i, query] of queries.entries()) assert.match(requests[i].url.search, query, String(call));
  }
});

virtual("value does not hide siblings", async () => {
  const found = await scripted([json(entry("k", 1, 2))]).db.get("b", "k");
  assert.deepEqual(found.values, [1, 2]);
  assert.throws(() => found.value, SiblingsError);
});

virtual("update does not retry an error of its function", async () => {
  const { db, hosts } = scripted([ok]);
  const merge = () => scripted([unavailable]).db.get("b", "other");
  await assert.rejects(db.update("b", "k", merge), { code: "quorum_unavailable" });
  assert.equal(hosts(), "a");
});

virtual("getAll asks again for what did not fit", async () => {
  const { db, requests } = scripted([
    json({ results: [{ status: 413, code: "too_large" }, { status: 200, ...entry("y", 2) }] }),
    json({ results: [{ status: 200, ...entry("x", 1) }] }),
  ]);
  assert.deepEqual((await db.getAll("b", ["x", "y"])).map(({ value }) => value), [1, 2]);
  assert.equal(requests[1].body, '[{"get":"x"}]');
});

virtual("a watch leaves a silent stream, and ends with its signal", async () => {
  const { db, requests, hosts } = scripted([
    stream(['{"resume_token":"t1"}\n{"resume_token":"t2"}'], { close: false }),
    stream([JSON.stringify(entry("k", 1)), "\n"], { close: false }),
  ]);
  const controller = new AbortController();
  setTimeout(() => controller.abort(), 30_000);
  const values = [];
  for await (const { value } of db.watch("b", "", { signal: controller.signal })) values.push(value);
  assert.deepEqual(values, [1]);
  assert.equal(hosts(), "ab");
  assert.equal(requests[1].url.search, "?since=t1");
  assert.equal(performance.now(), 30_000);
});

virtual("a watch reports temporary errors, and throws others", async () => {
  const { db } = scripted([unavailable, json({ code: "permission_denied" }, 403)], ["a"]);
  const codes = [];
  await assert.rejects(db.watch("b", "", { onError: ({ code }) => codes.push(code) }).next(), { status: 403 });
  assert.deepEqual(codes, ["quorum_unavailable"]);
});

virtual("a lock is lost before its lease can expire", async () => {
  for (const outage of [silent, unavailable]) {
    const began = performance.now();
    const lock = await scripted([() => sleep(1000).then(ok), outage]).db.lock("b", "k", "me");
    assert.equal(lock.token, 9007199254740993n);
    await new Promise((resolve) => lock.signal.addEventListener("abort", resolve));
    assert.equal(Math.floor(performance.now() - began), 22_500);
    assert.ok(lock.signal.reason instanceof LockLostError);
    await assert.rejects(lock.unlock(), LockLostError);
  }
});

virtual("a lock is lost at once after a blocked event loop", async () => {
  const { db, requests } = scripted([ok]);
  const lock = await db.lock("b", "k", "me");
  performance.now.mock.mockImplementation(() => 22_500); // no timer has fired yet
  await assert.rejects(db.put("b", "guarded", 1, { signal: lock.signal }), { code: "aborted" });
  await assert.rejects(lock.unlock(), LockLostError);
  assert.equal(requests.length, 1);
});

virtual("unlock reports a blocked event loop even if the release fails", async () => {
  const { db } = scripted([ok, json({ code: "permission_denied" }, 403)]);
  const lock = await db.lock("b", "k", "me");
  performance.now.mock.mockImplementation(() => 60_000); // no timer has fired yet
  await assert.rejects(lock.unlock(), LockLostError);
});

virtual("a lock that may be an old replay is renewed before it is returned", async () => {
  const { db, requests } = scripted([silent, silent, silent, ok], ["a"]);
  const lock = await db.lock("b", "k", "me");
  assert.equal(requests.at(-1).headers["If-Match"], `"${lock.token}"`);
  await lock.unlock();
});

virtual("an attempt to take a lock outlasts its signal by a second", async () => {
  const lockBriefly = (responses) => {
    const controller = new AbortController();
    setTimeout(() => controller.abort(), 100);
    return scripted(responses).db.lock("b", "k", "me", { signal: controller.signal });
  };
  await assert.rejects(lockBriefly([silent]), { code: "aborted", outcome: "unknown" });
  assert.equal(performance.now(), 1100);
  const lock = await lockBriefly([(init) => Promise.race([sleep(200).then(ok), silent(init)]), ok]);
  await lock.unlock();
});

virtual("the wait for a lock ends with its signal", async () => {
  const unchanged = () => sleep(3000).then(() => new Response(null, { status: 304 }));
  const held = json({ code: "precondition_failed" }, 412);
  const { db, requests } = scripted([held, ok, unchanged, held, ok, silent]);
  const controller = new AbortController();
  setTimeout(() => controller.abort(), 4000);
  await assert.rejects(db.lock("b", "k", "me", { signal: controller.signal }), { code: "aborted", outcome: "not_applied" });
  assert.equal(requests[3].at, 3000);
});
