// Compares the CPU time of the client with that of bare fetch: node benchmark.mjs [URL] [ROUNDS]
// It writes one key of the bucket "benchmark".
import { Client } from "rondodb";

const [node = "http://127.0.0.1:7070", rounds = 100] = process.argv.slice(2);
const CALLS_PER_ROUND = 100;
const WARM_UP_ROUNDS = 10;

const db = new Client(node);
const url = `${node}/v1/kv/benchmark/typescript`;
const value = { text: "x".repeat(1000) };
const headers = { "Content-Type": "application/json" };

async function bare(url, init) {
  const response = await fetch(url, init);
  if (!response.ok) throw new Error(await response.text());
  return response.json();
}

// The client always has a timeout, and fetch does more work for a request that can be aborted.
function timed(url, init) {
  const controller = new AbortController();
  const timer = setTimeout(() => controller.abort(), 15_000);
  return bare(url, { ...init, signal: controller.signal }).finally(() => clearTimeout(timer));
}

const put = (send) => () => send(`${url}?dw=0`, { method: "PUT", headers, body: JSON.stringify(value) });
const get = (send) => async () => (await send(url)).values[0].value;
const workloads = {
  put: [put(bare), put(timed), () => db.put("benchmark", "typescript", value, { dw: 0 })],
  get: [get(bare), get(timed), async () => (await db.get("benchmark", "typescript")).value],
};

async function microsecondsPerCall(call) {
  const before = process.cpuUsage();
  for (let i = 0; i < CALLS_PER_ROUND; i++) await call();
  const { user, system } = process.cpuUsage(before);
  return (user + system) / CALLS_PER_ROUND;
}

console.log("| Call | Bare fetch, µs | With a timeout, µs | Client, µs | Client / bare |\n| --- | --- | --- | --- | --- |");
for (const [name, sides] of Object.entries(workloads)) {
  // Means, because medians would leave out the garbage collector.
  const means = [0, 0, 0];
  for (let round = -WARM_UP_ROUNDS; round < rounds; round++) {
    for (const [side, call] of sides.entries()) {
      const cost = await microsecondsPerCall(call);
      if (round >= 0) means[side] += cost / rounds;
    }
  }
  console.log(`| ${name} | ${means.map(Math.round).join(" | ")} | ${(means[2] / means[0]).toFixed(2)} |`);
}
