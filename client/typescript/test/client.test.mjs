// Scripted nodes in virtual time, for what the conformance suite cannot see: timing, and what is
// particular to JavaScript.
import assert from "node:assert/strict";
import { getEventListeners } from "node:events";
import { readFileSync } from "node:fs";
import test from "node:test";
import { setImmediate } from "node:timers/promises";
import { Client, InexactNumberError, InvalidArgumentError, LockHeldError, LockLostError, OutcomeUnknownError, SiblingsError } from "rondodb";
import { Limiter } from "../dist/limiter.js";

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
    await setImmediate(); // lets a probe get its response
    assert.equal(timers.size, 0, "a timer would keep the process alive");
  });
}

// Returns a client whose requests get these responses in turn. The last one repeats. Probes succeed.
function scripted(responses, nodes = ["a", "b", "c"], config = {}) {
  const requests = [];
  const fetch = async (url, init) => {
    if (new URL(url).pathname === "/livez") return ok();
    requests.push({ ...init, url: new URL(url), at: performance.now() });
    return responses[Math.min(requests.length, responses.length) - 1](init);
  };
  return { db: new Client(nodes, { ...config, fetch }), requests, hosts: () => requests.map(({ url }) => url.hostname).join("") };
}

const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));
const json = (body, status = 200) => () => new Response(JSON.stringify(body), { status });
const ok = json({ context: "9007199254740993" });
const unavailable = json({ code: "quorum_unavailable", outcome: "not_applied" }, 503);
const conflict = json({ code: "precondition_failed", outcome: "not_applied" }, 412);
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

virtual("all pages have the filter with which the listing began", async () => {
  const { db, requests } = scripted([json({ keys: ["a"], cursor: "c" }), json({ keys: [], cursor: "d" }), json({ keys: ["b"] })]);
  const where = { n: 1 };
  const keys = [];
  for await (const key of db.list("b", "", { where })) where.n = keys.push(key) + 1;
  assert.deepEqual(keys, ["a", "b"]);
  assert.deepEqual(requests.map(({ url }) => url.searchParams.get("where")), Array(3).fill('{"n":1}'));
});

virtual("fields are paths without commas, and a session refuses them", async () => {
  const { db } = scripted([ok]);
  for (const fields of ["name", ["name,price"], ["name", undefined]]) await assert.rejects(db.get("b", "k", { fields }), InvalidArgumentError);
  const options = { fields: ["name"] };
  await assert.rejects(db.session().get("b", "k", options), InvalidArgumentError);
  await assert.rejects(db.session().getAll("b", ["k"], options), InvalidArgumentError);
  await assert.rejects(db.session().batch("b", [{ get: "k" }], options), InvalidArgumentError);
});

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

// Starts a call at each interval for 6 s, and returns the longest time in which none succeeds.
async function longestOutage(call, intervalMs) {
  const successes = [performance.now()];
  const calls = [];
  for (let at = 0; at < 6000; at += intervalMs) {
    calls.push(call().then(() => successes.push(performance.now()), (error) => assert.equal(error.outcome, "unknown")));
    await sleep(intervalMs);
  }
  successes.push(performance.now());
  await Promise.all(calls);
  return Math.max(...successes.slice(1).map((at, i) => at - successes[i]));
}

for (const [name, size, intervalMs, config] of [
  ["writes", 1, 20, {}],
  ["uploads", 4 << 20, 500, {}],
  ["writes with a short timeout", 1, 100, { timeoutMs: 100 }],
]) {
  virtual(`a frozen node does not stop ${name}`, async () => {
    let writes = 0;
    let isFrozen = false;
    const fetch = async (url, init) => {
      if (init.method === "PUT") writes++;
      return isFrozen && new URL(url).hostname === "a" ? silent(init) : ok();
    };
    const db = new Client("a,b", { ...config, fetch });
    const value = new Uint8Array(size);
    if (name === "uploads") await db.put("b", "k", value); // earns credit
    isFrozen = true;
    writes = 0;
    assert.ok((await longestOutage(() => db.put("b", "k", value), intervalMs)) <= 3000);
    assert.equal(writes, 6000 / intervalMs);
  });
}

virtual("a frozen node behind a load balancer does not stop writes", async () => {
  let requests = 0;
  const { db } = scripted([(init) => (++requests % 3 === 0 ? silent(init) : ok())], "balancer", { maxInFlight: 4 });
  assert.ok((await longestOutage(() => db.put("b", "k", 1), 100)) <= 3000);
});

virtual("a slow cluster gets no flood of requests", async () => {
  const { db, requests } = scripted([() => sleep(10_000).then(ok)], "a", { maxInFlight: 1 });
  await Promise.all([1, 2, 3, 4].map((value) => db.put("b", "k", value)));
  assert.deepEqual(requests.map(({ at }) => at), [0, 2000, 12_000, 22_000]);
});

virtual("only fast uploads earn credit", async () => {
  for (const [latencyMs, writtenOff] of [[10, 10], [1000, 0]]) {
    const { db, requests } = scripted([...Array(20).fill(() => sleep(latencyMs).then(ok)), silent], "a");
    const upload = () => db.put("b", "k", new Uint8Array(1 << 20));
    for (let i = 0; i < 20; i++) await upload();
    const stuck = Array.from({ length: 30 }, () => assert.rejects(upload()));
    await sleep(3000);
    assert.equal(requests.length, 20 + 10 + writtenOff);
    await Promise.all(stuck);
  }
});

virtual("a slow link earns no credit for large bodies", async () => {
  for (const [size, limit] of [[150_000, 64], [8 << 20, 1]]) {
    const slow = (init) => sleep(init.body.length / 1250).then(ok); // half of 20 Mbit/s
    const { db, requests } = scripted([slow, slow, slow, slow, silent], "a");
    const put = (bytes) => db.put("b", "k", new Uint8Array(bytes));
    await Promise.all([8 << 20, 200_000, 150_000, 1].map(put));
    const stuck = Array.from({ length: limit + 1 }, () => assert.rejects(put(size)));
    await sleep(3000);
    assert.equal(requests.length, 4 + limit);
    await Promise.all(stuck);
  }
});

virtual("a caller's lack of time is not held against a node", async () => {
  const timedOut = { status: 504, outcome: "unknown" };
  const busy = json({ code: "contention", outcome: "unknown" }, 503);
  const responses = [silent, json(timedOut, 504), busy, json({ results: [timedOut] }), ok];
  const { db, hosts } = scripted(responses, "a,b,c,d,e", { timeoutMs: 100 });
  for (let i = 0; i < 3; i++) await assert.rejects(db.put("b", "k", 1), OutcomeUnknownError);
  await db.batch("b", [{ delete: "k" }]);
  await sleep(5000);
  await db.put("b", "k", 1);
  assert.equal(hosts(), "aaaaa");
});

virtual("a node that keeps timing out is left", async () => {
  const timedOut = json({ status: 504, outcome: "unknown" }, 504);
  const { db, hosts } = scripted([timedOut, timedOut, ok], "a,b,c", { timeoutMs: 1000 });
  await assert.rejects(db.put("b", "k", 1), OutcomeUnknownError);
  await sleep(2500);
  await assert.rejects(db.put("b", "k", 1), OutcomeUnknownError);
  await db.put("b", "k", 1);
  assert.equal(hosts(), "aab");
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
    [{ code: "ECONNRESET", host: "a" }, "not_applied"], // during the TLS handshake
    [{ code: "ECONNRESET", syscall: "read" }, "unknown"],
    [{ code: "ERR_SSL_WRONG_VERSION_NUMBER" }, "unknown"], // a proxy may have broken an established connection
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
    () => db.put("b", "k", { salt: Buffer.from([1]) }),
    () => db.put("b", "k", { due: new Date() }),
    () => db.put("b", "k", { name: undefined }),
    () => db.put("b", "k", new (class Account {})()),
    () => db.put("b", "k", "text", { contentType: "image/png" }),
    () => db.put("b", "k", "1", { contentType: "text/plain;charset=UTF-8" }),
    () => db.get("b", "\udcc3\udca9"), // another spelling of "é"
    () => db.lock("b", "k", "me"),
    () => db.get("b", "k", AbortSignal.abort()),
    () => db.get("b", "k", { signal: new AbortController() }),
    () => db.deletePrefix("b", ""),
    () => db.configureBucket("b", { w: NaN }),
    () => db.configureBucket("b", { ttlMs: undefined }),
    () => db.configureBucket("b", { ttl: "1h" }),
    () => db.find("b", "email", { is: [] }).next(),
    () => db.find("b", "score", { to: Infinity }).next(),
    () => db.list("b", undefined).next(),
    () => db.find("b", "email", { is: undefined }).next(),
    () => db.batch("b", [{ put: "k", value: 1, ifAbsent: true }]),
    () => db.commit([{ bucket: "b", delete: "k", context: "" }]),
    () => db.transact([], (txn) => txn.get("b", "k")),
    () => db.transact([], (txn) => ["é", Buffer.from("é")].forEach((key) => txn.put("b", key, 1))),
    () => db.transact([], (txn) => txn).then((txn) => txn.delete("b", "k")),
    async () => new Client([]),
    async () => new Client("a,"),
    async () => new Client("a", { maxInFlight: 0 }),
    async () => new Client("a", { ca: "ca.pem" }),
    async () => new Client("http://a", { ca: "-----BEGIN CERTIFICATE-----" }),
    async () => new Client("a", { ca: "-----BEGIN CERTIFICATE-----", fetch }),
    async () => new Client("https://ann:secret@a"),
    async () => new Client("127.0.0.1.example.org", { password: "secret" }),
    async () => new Client("localhost", { user: "ann", password: "secret\n" }),
  ]) {
    await assert.rejects(call, InvalidArgumentError, String(call));
  }
  assert.equal(hosts(), "");
});

virtual("options in place of the prefix get advice", async () => {
  const { db } = scripted([ok]);
  for (const call of [() => db.listPage("b", { limit: 1 }), () => db.list("b", {}).next(), () => db.watch("b", {}).next()]) {
    await assert.rejects(call, /the options come after the prefix/, String(call));
  }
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
    [(db) => db.listPage("b", "", read), reads],
    [(db) => db.groupPage("b", "g/", read), reads],
    [(db) => db.findPage("b", "year", read), reads],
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

virtual("a watch reports only a repeated drop between two pages", async () => {
  const reset = stream(['{"reset":true}\n'], { close: false });
  const drop = [reset, json({ keys: [entry("k", 1)], cursor: "c" }), json({ code: "invalid_argument" }, 400)];
  for (const drops of [[drop], [drop, drop]]) {
    const { db } = scripted([...drops.flat(), reset, json({ keys: [] })]);
    const errors = [];
    const existence = [];
    for await (const { exists } of db.watch("b", "", { onError: (error) => errors.push(error) })) {
      existence.push(exists);
      if (!exists) break;
    }
    assert.deepEqual(existence, [true, false]);
    assert.deepEqual(errors.map(({ temporary }) => temporary), drops.length === 1 ? [] : [true]);
  }
});

virtual("a lock is lost before its lease can expire", async () => {
  for (const outage of [silent, unavailable]) {
    const began = performance.now();
    const lock = await scripted([() => sleep(1000).then(ok), outage]).db.lock("b", "k");
    assert.equal(lock.token, 9007199254740993n);
    await new Promise((resolve) => lock.signal.addEventListener("abort", resolve));
    assert.ok(performance.now() - began <= 22_500);
    assert.ok(performance.now() - began > 21_000);
    assert.ok(lock.signal.reason instanceof LockLostError);
    await assert.rejects(lock.unlock(), LockLostError);
  }
});

virtual("a lock is acquired, renewed and released through pauses of writes", async () => {
  const body = JSON.stringify({ code: "writes_paused", outcome: "not_applied" });
  const pause = Array(8).fill(() => new Response(body, { status: 503, headers: { "Retry-After": "1" } }));
  const { db, requests } = scripted([...pause, ok, ...pause, ok, ...pause, ok], ["a"]);
  const lock = await db.lock("b", "k");
  await sleep(25_000);
  assert.equal(lock.signal.aborted, false);
  assert.equal(await lock.unlock(), undefined);
  assert.deepEqual(requests.map(({ method }) => method), [...Array(18).fill("PUT"), ...Array(9).fill("DELETE")]);
});

const refusal = { status: 503, code: "overloaded", outcome: "not_applied" };
const overloaded = json(refusal, 503);

virtual("overload is retried with jitter, while there is time for an answer", async () => {
  Math.random.mock.mockImplementation(() => 0.25);
  for (const options of [{}, { once: true }]) {
    const { db, requests } = scripted([overloaded], ["a"]);
    await assert.rejects(db.put("b", "k", 1, options), { code: "overloaded", outcome: "not_applied" });
    assert.equal(requests[1].at - requests[0].at, 1250);
    assert.equal(requests.length, 12); // another one would have had less than 300 ms
  }
});

virtual("a refused call lends its slot to others", async () => {
  for (const options of [{}, { once: true }]) {
    const { db, requests } = scripted([overloaded, ok], ["a"], { maxInFlight: 1 });
    await Promise.all([db.put("b", "refused", 1, options), db.put("b", "k", 1)]);
    assert.equal(requests[1].at, requests[0].at);
  }
});

virtual("slow refusals leave time for the last round", async () => {
  const { db, requests } = scripted([() => sleep(4500).then(overloaded)], ["a"]);
  await assert.rejects(db.put("b", "k", 1), { code: "overloaded", outcome: "not_applied" });
  assert.equal(requests.length, 2);
});

virtual("a lock survives a refused renewal", async () => {
  const { db } = scripted([ok, overloaded, ok], ["a"]);
  const lock = await db.lock("b", "k", { ttlMs: 3000 });
  await sleep(3500);
  assert.equal(lock.signal.aborted, false);
  await lock.unlock();
});

virtual("a signal ends the wait after overload", async () => {
  const { db, requests } = scripted([overloaded], ["a"]);
  const controller = new AbortController();
  setTimeout(() => controller.abort(), 500);
  await assert.rejects(db.put("b", "k", 1, { signal: controller.signal }), { code: "aborted", outcome: "not_applied" });
  assert.equal(performance.now(), 500);
  assert.equal(requests.length, 1);
});

virtual("a batch keeps its refusals at the time limit", async () => {
  const { db } = scripted([json({ results: [refusal] })]);
  const [result] = await db.batch("b", [{ delete: "k" }]);
  assert.equal(result.code, "overloaded");
  assert.equal(performance.now(), 14_000);
});

virtual("a batch uses its time after whole requests were refused", async () => {
  Math.random.mock.mockImplementation(() => 0.25);
  const replies = [...Array(6).fill(overloaded), json({ results: [refusal] }), json({ results: [{ status: 404, code: "key_not_found" }] })];
  const { db, requests } = scripted(replies, ["a"]);
  await db.batch("b", [{ get: "k" }]);
  assert.equal(requests.length, replies.length);
});

virtual("an update reads again after overload", async () => {
  const missing = json({ status: 404, code: "key_not_found" }, 404);
  const { db, requests } = scripted([missing, overloaded, missing, ok], ["a"]);
  await db.update("b", "k", () => 1);
  assert.deepEqual(requests.map(({ method }) => method), ["GET", "PUT", "GET", "PUT"]);
});

virtual("a signal ends a lock's wait after overload", async () => {
  const { db, requests } = scripted([overloaded], ["a"]);
  const controller = new AbortController();
  setTimeout(() => controller.abort(), 500);
  await assert.rejects(db.lock("b", "k", { ttlMs: 60_000, signal: controller.signal }), { code: "aborted" });
  await sleep(15_000);
  assert.equal(requests.length, 1);
});

virtual("a lock is lost at once after a blocked event loop", async () => {
  const { db, requests } = scripted([ok]);
  const lock = await db.lock("b", "k");
  performance.now.mock.mockImplementation(() => 22_500); // no timer has fired yet
  await assert.rejects(db.put("b", "guarded", 1, { signal: lock.signal }), { code: "aborted" });
  await assert.rejects(lock.unlock(), LockLostError);
  assert.equal(requests.length, 1);
});

virtual("unlock reports a blocked event loop even if the release fails", async () => {
  const { db } = scripted([ok, json({ code: "permission_denied" }, 403)]);
  const lock = await db.lock("b", "k");
  performance.now.mock.mockImplementation(() => 60_000); // no timer has fired yet
  await assert.rejects(lock.unlock(), LockLostError);
});

virtual("unlock does not wait for a failing renewal", async () => {
  for (const outage of [silent, unavailable]) {
    const lock = await scripted([ok, outage], "a", { timeoutMs: 1000 }).db.lock("b", "k", { ttlMs: 300_000 });
    await sleep(100_500);
    const began = performance.now();
    assert.ok((await lock.unlock()).temporary);
    assert.ok(performance.now() - began <= 1000);
  }
});

virtual("unlock finds out the revision of a renewal that it has interrupted", async () => {
  const { db, requests } = scripted([ok, silent, json({ context: "8" })]);
  const lock = await db.lock("b", "k");
  await sleep(10_500);
  assert.equal(await lock.unlock(), undefined);
  assert.equal(requests[2].headers["Idempotency-Key"], requests[1].headers["Idempotency-Key"]);
  assert.equal(requests[3].headers["If-Match"], '"8"');
});

virtual("a lock that may be an old replay is renewed before it is returned", async () => {
  const { db, requests } = scripted([silent, silent, silent, ok], ["a"]);
  const lock = await db.lock("b", "k");
  assert.equal(requests.at(-1).headers["If-Match"], `"${lock.token}"`);
  await lock.unlock();
});

virtual("an aborted attempt to take a lock is finished, and then undone", async () => {
  for (const [response, methods] of [[ok, ["PUT", "DELETE"]], [conflict, ["PUT"]]]) {
    const began = performance.now();
    const { db, requests } = scripted([() => sleep(500).then(response), ok]);
    const controller = new AbortController();
    setTimeout(() => controller.abort(), 100);
    await assert.rejects(db.lock("b", "k", { signal: controller.signal }), { code: "aborted", outcome: "unknown" });
    assert.equal(performance.now() - began, 100);
    await sleep(401);
    assert.deepEqual(requests.map(({ method }) => method), methods);
  }
});

virtual("a refused replay is repeated when a delayed attempt can no longer take the lock", async () => {
  const { db, requests } = scripted([silent, conflict, conflict, ok]);
  await assert.rejects(db.tryLock("b", "k"), LockHeldError);
  await sleep(10_000);
  assert.deepEqual(requests.map(({ method }) => method), ["PUT", "PUT", "PUT", "PUT", "DELETE"]);
  assert.equal(requests[3].headers["Idempotency-Key"], requests[0].headers["Idempotency-Key"]);
  assert.equal(Date.UTC(2027, 0) + requests[3].at, Date.parse(requests[0].url.searchParams.get("deadline")));
});

virtual("tryLock tells a lock that is held from a cluster that is down", async () => {
  await assert.rejects(scripted([conflict]).db.tryLock("b", "k"), LockHeldError);
  await assert.rejects(scripted([failure({ syscall: "connect" })]).db.tryLock("b", "k"), { code: "unreachable" });
});

virtual("a failed release is returned, not thrown", async () => {
  const lock = await scripted([ok, json({ code: "permission_denied" }, 403)]).db.lock("b", "k");
  assert.equal((await lock.unlock()).code, "permission_denied");
});

virtual("the wait for a lock ends with its signal", async () => {
  const unchanged = () => sleep(3000).then(() => new Response(null, { status: 304 }));
  const { db, requests } = scripted([conflict, ok, unchanged, conflict, ok, silent]);
  const controller = new AbortController();
  setTimeout(() => controller.abort(), 4000);
  await assert.rejects(db.lock("b", "k", { signal: controller.signal }), { code: "aborted", outcome: "not_applied" });
  assert.equal(requests[3].at, 3000);
});

virtual("timeoutMs covers a call with all its retries", async () => {
  const alwaysConflict = ({ method }) => (method === "GET" ? ok() : conflict());
  for (const [response, call, outcome] of [
    [silent, (db) => db.update("b", "k", () => 1), "not_applied"],
    [alwaysConflict, (db) => db.update("b", "k", () => 1), "not_applied"],
    [silent, (db) => db.transact([["b", "k"]], () => 1), "not_applied"],
    [silent, (db) => db.put("b", "k", 1, { once: true }), "unknown"],
  ]) {
    const began = performance.now();
    await assert.rejects(call(scripted([response], "a,b,c", { timeoutMs: 1000 }).db), { outcome }, String(call));
    assert.ok(performance.now() - began <= 1000, String(call));
  }
});

virtual("the largest timeoutMs gives a deadline that nodes can parse", async () => {
  const { db, requests } = scripted([ok], "a", { timeoutMs: Number.MAX_SAFE_INTEGER });
  await db.put("b", "k", 1);
  assert.match(requests[0].url.searchParams.get("deadline"), /^\d{4}-/);
});

const slow = () => sleep(1000).then(ok);
const burst = (db, options) => Promise.allSettled(Array.from({ length: 40 }, () => db.put("b", "k", 1, options)));

virtual("a queue that moves does not use up the default time limit", async () => {
  const results = await burst(scripted([slow], "a", { maxInFlight: 1 }).db);
  assert.deepEqual(results.filter(({ status }) => status === "rejected"), []);
  assert.equal(performance.now(), 40_000);
});

virtual("a queue that is stuck uses up the default time limit", async () => {
  const results = await burst(scripted([silent], "a", { maxInFlight: 1 }).db);
  assert.equal(results.at(-1).reason.code, "not_sent");
  assert.equal(performance.now(), 15_000);
});

virtual("timeoutMs includes the queue", async () => {
  const results = await burst(scripted([slow], "a", { maxInFlight: 1, timeoutMs: 3000 }).db);
  assert.equal(results.at(-1).reason.outcome, "not_applied");
  assert.equal(performance.now(), 3000);
});

virtual("impatient callers do not collapse the throughput", async () => {
  const { db } = scripted([() => sleep(100).then(ok)], "a", { maxInFlight: 1, timeoutMs: 1000 });
  const results = [];
  const keepCalling = async (_, caller) => {
    await sleep(31 * caller);
    while (performance.now() < 5000) results.push(await db.put("b", "k", 1).then(() => "ok", ({ code }) => code));
  };
  await Promise.all(Array.from({ length: 30 }, keepCalling));
  assert.deepEqual(new Set(results), new Set(["ok", "not_sent"]));
  assert.ok(results.filter((result) => result === "ok").length >= 50);
});

virtual("calls share one listener of their signal", async () => {
  const controller = new AbortController();
  const results = burst(scripted([silent], "a", { maxInFlight: 20 }).db, { signal: controller.signal });
  await sleep(1);
  assert.equal(getEventListeners(controller.signal, "abort").length, 1);
  controller.abort();
  const outcomes = (await results).map(({ reason }) => reason.outcome);
  assert.deepEqual(outcomes, [...Array(20).fill("unknown"), ...Array(20).fill("not_applied")]);
});

virtual("calls that have started go first, and may make further calls", async () => {
  const { db, requests } = scripted([slow], "a", { maxInFlight: 1 });
  await Promise.all([db.update("b", "updated", () => 1), burst(db)]);
  assert.equal(requests.findLastIndex(({ url }) => url.searchParams.get("key") === "updated"), 2);
  await db.update("b", "k", async () => (await db.get("b", "other")).exists);
});

const mebibytes = (size) => new Uint8Array(size << 20);
const takesASecond = () => sleep(1000).then(ok);
const seconds = () => performance.now() / 1000;

for (const [name, maxInFlight, sizes, ends] of [
  ["small calls pass uploads", 64, [4, 4, 4, 0], [1, 1, 2, 1]],
  ["an upload above the limit runs alone, in its turn", 64, [1, 16, 1, 1], [1, 2, 3, 3]],
  ["uploads and small calls take turns", 1, [1, 1, 1, 0, 0, 0], [1, 3, 5, 2, 4, 6]],
  ["more slots allow more bytes", 128, [8, 8, 8], [1, 1, 2]],
]) {
  virtual(name, async () => {
    const { db } = scripted([takesASecond], "a", { maxInFlight });
    assert.deepEqual(await Promise.all(sizes.map((size) => db.put("b", "k", mebibytes(size)).then(seconds))), ends);
  });
}

virtual("a burst of chunks is sent two at a time", async () => {
  const { db } = scripted([takesASecond], "a");
  await Promise.all(Array.from({ length: 64 }, (_, i) => db.put("b", "k", mebibytes(4), { once: i % 2 === 0 })));
  assert.equal(seconds(), 32);
});

virtual("text counts with its size in UTF-8", async () => {
  const { db } = scripted([takesASecond], "a");
  await Promise.all(["a", "b"].map((key) => db.put("b", key, "€".repeat(2 << 20))));
  assert.equal(seconds(), 2);
});

virtual("an aborted upload makes way for the next", async () => {
  const { db } = scripted([takesASecond], "a");
  const controller = new AbortController();
  const first = db.put("b", "k", mebibytes(4));
  const aborted = db.put("b", "k", mebibytes(8), { signal: controller.signal });
  const next = db.put("b", "k", mebibytes(4));
  await sleep(500);
  controller.abort();
  await assert.rejects(aborted, { outcome: "not_applied" });
  await Promise.all([first, next]);
  assert.equal(seconds(), 1.5);
});

virtual("a started upload overtakes a burst and keeps its time", async () => {
  const limiter = new Limiter(64);
  const calls = [undefined, undefined, undefined, 0, 0].map((started) => ({ until: 10_000, hasDefaultLimit: true, started }));
  const ends = calls.map((call) => limiter.run(call, () => sleep(8000).then(seconds), mebibytes(8)));
  assert.deepEqual(await Promise.all(ends), [8, 24, 40, 16, 32]);
  assert.equal(calls[4].until, 34_000, "with more, conflicts would never end");
});

virtual("started and fresh uploads take turns", async () => {
  const limiter = new Limiter(64);
  const calls = [0, 0, 0, undefined, undefined, undefined].map((started) => ({ until: 60_000, started }));
  const ends = calls.map((call) => limiter.run(call, () => sleep(1000).then(seconds), mebibytes(8)));
  assert.deepEqual(await Promise.all(ends), [1, 3, 5, 2, 4, 6]);
});

for (const [size, until] of [[1, 25_000], [8, 15_000]]) {
  virtual(`small calls extend only uploads that wait for a slot: ${size} MiB`, async () => {
    const limiter = new Limiter(2);
    const call = { until: 15_000, hasDefaultLimit: true };
    await Promise.allSettled([
      limiter.run({ until: 60_000 }, () => sleep(50_000), mebibytes(8)),
      limiter.run({ until: 60_000 }, () => sleep(10_000)),
      limiter.run(call, takesASecond, mebibytes(size)),
    ]);
    assert.equal(call.until, until);
  });
}

virtual("an upload that need not wait needs no reserve", async () => {
  await new Limiter(1).run({ until: 1000, lastRoundMs: 2000 }, takesASecond, mebibytes(1));
});

virtual("a full queue does not cost a lock", async () => {
  const { db } = scripted([slow], "a", { maxInFlight: 1 });
  const lock = await db.lock("b", "k");
  await burst(db);
  assert.equal(await lock.unlock(), undefined);
});

virtual("deletePrefix continues while it makes progress", async () => {
  const lines = Array(30).fill('{"deleted":1}\n');
  const deleteWith = (last, config) => scripted([stream([...lines, last], { close: true })], "a", config).db.deletePrefix("b", "a/");
  assert.equal(await deleteWith('{"deleted":2,"done":true,"ok":true}\n'), 2);
  await assert.rejects(deleteWith('{"done":true,"error":"no quorum"}\n'), { code: "incomplete", outcome: "unknown" });
});

virtual("an integer that a number would round is refused", async () => {
  const respond = (value) => () => new Response(`{"context":"7","values":[{"value":${value},"content_type":"application/json"}]}`);
  const read = await scripted([respond('{"id":1234567890123456789}')]).db.get("b", "k");
  assert.throws(() => read.value, InexactNumberError);
  for (const exact of [2 ** 60, "[1234567890123456789", 0.12345678901234567]) {
    assert.equal((await scripted([respond(JSON.stringify(exact))]).db.get("b", "k")).value, exact);
  }
});

const storedJson = (...texts) => `{"context":"7","values":[${texts.map((text) => `{"value":${text},"content_type":"application/json"}`)}]}`;

// Returns what an update of these siblings writes.
async function rewritten(texts, merge) {
  const { db, requests } = scripted([() => new Response(storedJson(...texts)), ok]);
  await db.update("b", "k", merge);
  return requests[1].body;
}

virtual("an update keeps the digits of numbers", async () => {
  const numbers = ["19.99", "1.10", "1.0", "1E3", "-0", "-0.0", "1e400", "1e-400", "1.234567890123456789", "9007199254740993.0", "-18446744073709551615"];
  for (const number of numbers) {
    const stored = `{"n":${number},"__proto__":[{"s":"\\"1.10","n":${number}}],"name":"old"}`;
    assert.equal(await rewritten([stored], ({ value }) => ({ ...value, name: "new" })), stored.replace("old", "new"));
  }
  const [a, b] = ["0.10000000000000000001", "0.10000000000000000002"];
  const long = '{"n":1.234567890123456789}';
  for (const [stored, merge, want] of [
    [[`[${a},0.1,${b},2.50,3.0]`], ({ value }) => value.reverse(), `[3.0,2.50,${b},0.1,${a}]`],
    [[`{"a":${a},"b":${b},"c":1.10}`], ({ value }) => ({ a: value.b, b: value.a, d: value.c }), `{"a":${b},"b":${a},"d":1.10}`],
    [[`[${a}]`, `[${b},${a}]`], ({ values }) => [...new Set(values.flat())], `[${a},${b}]`],
    [['{"price":1.0,"tiny":1e-400,"n":2}'], ({ value }) => ({ ...value, n: 1, m: 0 }), '{"price":1.0,"tiny":1e-400,"n":1,"m":0}'],
    [["[0]", "[1e-400]"], ({ values }) => values.flat(), "[0,1e-400]"],
    [["[1.0,1]"], ({ value }) => value, "[1.0,1]"],
    [["9007199254740992"], ({ value }) => value + 1n, "9007199254740993"],
    [[a], ({ value }) => value * 2, "0.2"],
    [[long], ({ value }) => structuredClone(value), long],
    [[long], ({ value }) => JSON.parse(JSON.stringify(value)), long],
  ]) {
    assert.equal(await rewritten(stored, merge), want);
  }
});

virtual("get and put keep the digits of long decimals", async () => {
  for (const number of ["1.234567890123456789", "-123456789.123456789", "0.000123456789012345678", "9007199254740993.0", "1e-400", "1E+400"]) {
    for (const stored of [number, `{"__proto__":[${number},2.5],"s":"1e-400","n":${number}}`]) {
      const { db, requests } = scripted([() => new Response(storedJson(stored)), ok]);
      await db.put("b", "k", (await db.get("b", "k")).value);
      assert.equal(requests[1].body, stored);
    }
  }
  const read = async (stored) => (await scripted([() => new Response(storedJson(stored))]).db.get("b", "k")).value;
  assert.deepEqual((await read("[1e-400,0.10000000000000001,1.5000000000000000000,1e100]")).slice(1), [0.1, 1.5, 1e100]);
  assert.equal((await read(`${"[".repeat(9000)}1e-400${"]".repeat(9000)}`)).length, 1);
});

virtual("find keeps the digits of a stored decimal", async () => {
  const { db, requests } = scripted([() => new Response(storedJson("1.234567890123456789")), json({ keys: [] })]);
  await db.find("b", "n", { is: (await db.get("b", "k")).value }).next();
  assert.equal(requests[1].url.searchParams.get("is"), "1.234567890123456789");
});

virtual("an update fails rather than change a number", async () => {
  for (const stored of ["[1e-400]", "[1e400]", "[1.234567890123456789,1.234567890123456788]"]) {
    await assert.rejects(rewritten([stored], ({ value }) => structuredClone(value)), InvalidArgumentError);
  }
  await assert.rejects(rewritten(["9007199254740992"], ({ value }) => value + 1), TypeError);
});

virtual("a transaction keeps the digits of numbers", async () => {
  const stored = '{"id":1234567890123456789,"n":[1.0,1e-400]}';
  const { db, requests } = scripted([() => new Response(`{"results":[${storedJson(stored)}]}`), json({ results: [{}, {}] })]);
  await db.transact([["b", "from"]], (txn) => txn.put("b", "to", txn.get("b", "from").value));
  assert.ok(requests[1].body.includes(stored), requests[1].body);
});

virtual("an update keeps the latest expiry of its siblings", async () => {
  const version = (expires) => ({ value: 1, content_type: "application/json", expires });
  const latest = "2030-01-02T03:04:05.123456789Z";
  for (const [values, name, want] of [
    [[version("2029-01-01T00:00:00Z"), version(latest)], "expires", latest],
    [[version(latest), version()], "ttl", "0"],
  ]) {
    const { db, requests } = scripted([json({ context: "c", values })]);
    await db.update("b", "k", () => 2);
    assert.equal(requests[1].url.searchParams.get(name), want);
  }
});

virtual("value survives spreading, and a write has no field exists", async () => {
  const { db } = scripted([json(entry("k", 1))]);
  assert.equal({ ...(await db.get("b", "k")) }.value, 1);
  assert.equal("exists" in (await db.put("b", "k", 1)), false);
});

virtual("a key that is not UTF-8 is a string that can be passed back", async () => {
  const { db, requests } = scripted([json({ keys: [{ base64: btoa("a\xff\xc3\xa9\xe2\x82") }] })]);
  const { value: key } = await db.list("b~recovered").next();
  assert.equal(key, "a\udcffé\udce2\udc82");
  await db.get("b", key);
  assert.equal(requests[1].url.search, "?key=a%FF%C3%A9%E2%82");
});

virtual("a session forgets the revision of an absent key", async () => {
  for (const context of ["8", "none"]) { // before and after its tombstone is collected
    const { db, requests } = scripted([ok, json({ code: "key_not_found", context }, 404), ok]);
    const session = db.session();
    await session.put("b", "k", 1);
    await session.get("b", "k");
    await session.put("b", "k", 1);
    assert.equal(requests[2].headers["Rondo-Context"], "none");
  }
});

virtual("a patch does not hide an unseen write from a session", async () => {
  const patches = [
    (db, options) => db.patch("b", "k", {}, options),
    (db, options) => db.batch("b", [{ patch: "k", value: {}, ...options }]),
    (db, options) => db.commit([{ bucket: "b", patch: "k", value: {}, ...options }]),
  ];
  for (const [earlier, options, response, want] of [
    ["7", {}, { context: "9" }, "7"],
    ["none", {}, { context: "9" }, "none"],
    ["7", { context: "exists" }, { context: "9" }, "7"],
    ["7", { context: "7" }, { context: "9" }, "9"],
    ["7", {}, entry("k", 9), "9"],
    ["none", {}, { context: "causal" }, "causal"],
  ]) {
    for (const patch of patches) {
      const { db, requests } = scripted([json(entry("k", earlier)), json({ ...response, results: [{ status: 200, ...response }] })]);
      const session = db.session();
      await session.get("b", "k");
      await patch(session, options);
      await session.put("b", "k", 1);
      assert.equal(requests[2].headers["Rondo-Context"], want, String(patch));
    }
  }
});

virtual("count follows cursors, and refuses what it cannot honor", async () => {
  const { db, requests } = scripted([json({ count: 2, cursor: "x" }), json({ count: 0, cursor: "y" }), json({ count: 3 })]);
  assert.equal(await db.count("b", { by: "tags", is: "db" }), 5);
  assert.deepEqual(requests.map(({ url }) => url.searchParams.get("cursor")), [null, "x", "y"]);
  for (const options of ["a/", { limit: 1 }, { prefix: undefined }, { by: undefined }, { by: "tags", is: undefined }]) {
    await assert.rejects(db.count("b", options), InvalidArgumentError);
  }
});

virtual("a session forgets a deleted prefix", async () => {
  for (const [bucket, prefix, key, want] of [
    ["b", "a/", "a/1", undefined],
    ["b", Uint8Array.of(0xc3), "é", undefined],
    ["b", "%", "/", "7"],
    ["other", "a/", "a/1", "7"],
  ]) {
    const { db, requests } = scripted([json(entry(key, 7)), () => new Response('{"deleted":1,"ok":true}\n'), ok]);
    const session = db.session();
    await session.get("b", key);
    await session.deletePrefix(bucket, prefix);
    await session.put("b", key, 1);
    assert.equal(requests[2].headers["Rondo-Context"], want, key);
  }
});

virtual("an error names its key and its caller", async () => {
  async function checkout() {
    await scripted([conflict]).db.put("carts", "ann", 1, { ifAbsent: true });
  }
  await assert.rejects(checkout(), { message: /^put "ann" in bucket carts: /, stack: /checkout/ });
});

virtual("requests name the version, and are never cached", async () => {
  const { version } = JSON.parse(readFileSync(new URL("../package.json", import.meta.url)));
  const { db, requests } = scripted([ok]);
  await db.get("b", "k");
  assert.equal(requests[0].headers["User-Agent"], `rondo-typescript/${version}`);
  assert.equal(requests[0].cache, "no-store");
});

const eventLines = (...events) => () => new Response(events.map((event) => `${JSON.stringify(event)}\n`).join(""));
const lostChanges = { reset: true, reason: "changes_lost", resume_token: "R" };

// Returns the resets, and the size and token of each page, until there is no more.
async function followChanges(db) {
  const seen = [];
  for await (const page of db.changes("b", "", { since: "S", onReset: (reason) => seen.push(reason) })) {
    seen.push(`${page.changes.length}/${page.token}`);
    if (!page.more) return seen;
    await sleep(60_000); // a slow consumer is not a silent node
  }
}

virtual("changes resumes from the last token", async () => {
  const { db, requests } = scripted([eventLines(entry("a"), { resume_token: "M", more: true }, entry("a")), eventLines({ resume_token: "T" })]);
  assert.deepEqual(await followChanges(db), ["1/M", "1/T"]);
  assert.deepEqual(requests.map(({ url }) => url.searchParams.get("since")), ["S", "M"]);
});

virtual("a blocked stream reports its error, and ends if onError throws", async () => {
  const blocked = (token) => ({ resume_token: token, more: true, error: { status: 503, code: "overloaded", detail: token } });
  const { db } = scripted([eventLines(blocked("A"), blocked("B"))]);
  const seen = [];
  const onError = (error) => {
    seen.push(error.code);
    if (seen.includes("B")) throw error;
  };
  const follow = async () => {
    for await (const page of db.changes("b", "", { since: "S", onReset: () => {}, onError })) seen.push(page.token);
  };
  await assert.rejects(follow, { code: "overloaded" });
  assert.deepEqual(seen, ["A", "overloaded", "B", "overloaded"]);
});

virtual("a full page of changes has the previous token", async () => {
  const { db } = scripted([eventLines(entry("a", "x".repeat(16 << 20)), ...Array(5001).fill(entry("a")), { resume_token: "T" })]);
  assert.deepEqual(await followChanges(db), ["1/S", "5000/S", "1/T"]);
});

virtual("changes starts over after a failed listing", async () => {
  const { db, requests } = scripted([
    eventLines(entry("a"), lostChanges),
    json({ keys: Array(5001).fill(entry("a", 1)), cursor: "c" }),
    json({ code: "invalid_argument" }, 400),
    eventLines(lostChanges),
    json({ keys: [entry("a", 1)] }),
  ]);
  assert.deepEqual(await followChanges(db), ["0/", "changes_lost", "5000/", "0/", "changes_lost", "1/R"]);
  for (const { url } of requests) assert.equal(url.searchParams.get("r"), "quorum");
});

virtual("changes needs onReset, and ends with its error", async () => {
  const { db } = scripted([eventLines(lostChanges)]);
  assert.throws(() => db.changes("b"), /onReset/);
  const pages = db.changes("b", "", { onReset: () => Promise.reject(new Error("disk full")) });
  await pages.next();
  await assert.rejects(pages.next(), /disk full/);
});

virtual("local changes list all regions", async () => {
  const { db, requests } = scripted([eventLines(lostChanges), json({ keys: [] })]);
  for await (const page of db.changes("b", "", { r: "local", onReset: () => {} })) {
    if (!page.more) break;
  }
  assert.deepEqual(requests.map(({ url }) => url.searchParams.get("r")), ["local", "each"]);
});

virtual("the time of a version keeps its nanoseconds until it is changed", async () => {
  const modified = "2027-01-05T10:00:00.123456789Z";
  const { db, requests } = scripted([json({ versions: [], cursor: "x" }), json({ versions: [{ modified, deleted: true, values: [] }] }), ok]);
  for await (const version of db.history("b", "k")) {
    assert.ok(version.deleted);
    await db.get("b", "k", { at: version.modified });
    version.modified.setUTCSeconds(1);
    await db.get("b", "k", { at: version.modified });
  }
  assert.equal(requests[1].url.searchParams.get("cursor"), "x");
  assert.deepEqual(requests.map(({ url }) => url.searchParams.get("at")), [null, null, modified, "2027-01-05T10:00:01.123Z"]);
});

virtual("the past is outside a session, and only reads take it", async () => {
  const { db, requests } = scripted([json({ context: "now" }), ok, json({ results: [{ status: 200, context: "7" }] }), ok]);
  const session = db.session();
  const past = { at: new Date(0) };
  await session.get("b", "k");
  await session.get("b", "k", past);
  await session.getAll("b", ["k"], past);
  await session.delete("b", "k");
  assert.equal(requests[2].body, '[{"get":"k"}]');
  assert.deepEqual(requests.map(({ headers }) => headers["Rondo-Context"]), [undefined, undefined, undefined, "now"]);

  for (const at of [undefined, "", 5, new Date(NaN)]) await assert.rejects(db.get("b", "k", { at }), InvalidArgumentError);
  for (const call of [db.update("b", "k", () => 1, past), db.lock("b", "k", past), db.transact([], () => 1, past)]) {
    await assert.rejects(call, InvalidArgumentError);
  }
});

virtual("an undo starts once and is awaited, and one that is not finished may have written", async () => {
  const job = (state) => json({ id: "j", state });
  const { db, requests } = scripted([failure({ code: "ECONNRESET" }), job("running"), job("running"), job("succeeded")], ["a", "b"], { timeoutMs: 3000 });
  for (const name of ["until", "prefix", "keys"]) await assert.rejects(db.undo("b", { since: "20m", [name]: undefined }));
  assert.equal((await db.undo("b", { since: "20m", keys: ["k", Uint8Array.of(255)] })).state, "succeeded");
  assert.deepEqual(requests.map(({ method }) => method), ["POST", "POST", "GET", "GET"]);
  assert.equal(requests[0].headers["Idempotency-Key"], requests[1].headers["Idempotency-Key"]);
  assert.equal(requests[0].body, '{"since":"20m","keys":["k",{"base64":"/w=="}]}');
  assert.equal(requests[2].url.search, "");

  const refusal = json({ code: "job_failed", outcome: "not_applied", job: { id: "j", state: "failed" } }, 409);
  for (const responses of [[job("running"), job("failed")], [job("running"), unavailable], [refusal]]) {
    await assert.rejects(scripted(responses).db.undo("b", { since: "20m" }), (error) => error instanceof OutcomeUnknownError && error.problem.job.id === "j");
  }
});
