// Does the jobs of TestWidth with the TypeScript client, or with node:http.
// Usage: node width.mjs URL COMPILED_CLIENT
import { readFileSync } from "node:fs";
import http from "node:http";
import { createInterface } from "node:readline";

const PAGE = 1000;
const [node, compiledClient] = process.argv.slice(2);
const agent = new http.Agent({ keepAlive: true });
const files = new Map();

/** @param {string} file @returns {{key: string, value: unknown}[]} */
function recordsIn(file) {
  if (!files.has(file)) files.set(file, parseLines(readFileSync(file, "utf8")));
  return files.get(file);
}

/** @param {string} text @returns {any[]} */
function parseLines(text) {
  return text.trimEnd().split("\n").map((line) => JSON.parse(line));
}

/** @param {unknown} reason @returns {never} */
function fail(reason) {
  throw new Error(String(reason));
}

/** @param {{value: unknown}[]} entries @returns {number} */
function countValues(entries) {
  return entries.filter((entry) => entry.value !== undefined).length;
}

/** @param {AsyncIterable<{value: unknown}>} entries @returns {Promise<number>} */
async function countYielded(entries) {
  let count = 0;
  for await (const entry of entries) if (entry.value !== undefined) count++;
  return count;
}

/** @param {any} db @param {any} job @returns {Promise<number>} */
async function client(db, job) {
  const { bucket, keys } = job;
  let count = 0;
  switch (job.operation) {
    case "get":
      return countValues([await db.get(bucket, keys[0])]);
    case "batch":
      return countValues(await db.getAll(bucket, keys));
    case "range":
      return countYielded(db.group(bucket, "g0/"));
    case "index":
      return countYielded(db.find(bucket, "tag", { is: "t0" }));
    case "count":
      return db.count(bucket);
    case "watch":
      for await (const page of db.changes(bucket, "", { since: job.token, onReset: fail, onError: fail })) {
        count += countValues(page.changes);
        if (!page.more) break;
      }
      return count;
    case "put":
      await db.put(bucket, keys[0], recordsIn(job.file)[0].value);
      return 1;
    case "import":
      for (let start = 0; start < job.records; start += PAGE) {
        const puts = recordsIn(job.file).slice(start, start + PAGE).map(({ key, value }) => ({ put: key, value }));
        count += (await db.batch(bucket, puts)).filter((result) => !(result instanceof Error)).length;
      }
      return count;
  }

  const options = job.where ? { limit: PAGE, where: JSON.parse(job.where) } : { limit: PAGE };
  do {
    const page = await db.listPage(bucket, "", options);
    count += countValues(page.entries);
    options.cursor = page.cursor;
  } while (options.cursor);
  return count;
}

/** The number of records that a response or a line has, or reports. @param {any} document @returns {number} */
function recordsOf(document) {
  const parts = document.keys || document.results || [];
  const held = (document.values || []).length + Number("value" in document);
  return parts.reduce((sum, part) => sum + part.values.length, held + (document.count || document.imported || 0));
}

/** @param {any} job @returns {string | undefined} */
function requestBody(job) {
  switch (job.operation) {
    case "batch":
      return JSON.stringify(job.keys.map((key) => ({ get: key })));
    case "put":
      return JSON.stringify(recordsIn(job.file)[0].value);
    case "import":
      return recordsIn(job.file).map((record) => JSON.stringify(record)).join("\n");
  }
}

/** @param {any} job @param {string} path @returns {Promise<string>} */
function send(job, path) {
  const headers = job.operation === "put" ? { "Content-Type": "application/json" } : {};
  return new Promise((resolve, reject) => {
    const request = http.request(node + path, { agent, method: job.method, headers }, (response) => {
      const chunks = [];
      response.on("data", (chunk) => chunks.push(chunk)).on("error", reject);
      response.on("end", () => (response.statusCode === 200 ? resolve : reject)(Buffer.concat(chunks).toString()));
    });
    request.on("error", reject).end(requestBody(job));
  });
}

/** @param {any} job @returns {Promise<number>} */
async function bare(job) {
  let count = Number(job.operation === "put");
  for (let path = job.path; ; ) {
    const text = await send(job, path);
    const documents = ["watch", "export"].includes(job.operation) ? parseLines(text) : [JSON.parse(text)];
    for (const document of documents) count += recordsOf(document);
    const last = documents.at(-1);
    if (last.cursor) path = `${job.path}&cursor=${encodeURIComponent(last.cursor)}`;
    else if (last.more) path = `/v1/watch/${job.bucket}?wait=1ms&since=${encodeURIComponent(last.resume_token)}`;
    else return count;
  }
}

/** @param {{Client: any}} library */
async function serve({ Client }) {
  const db = new Client(node);
  for await (const line of createInterface({ input: process.stdin })) {
    const { side, times, job } = JSON.parse(line);
    let records = 0;
    for (let i = 0; i < times; i++) records += await (side === "client" ? client(db, job) : bare(job));
    process.stdout.write(`${records}\n`);
  }
  agent.destroy();
}

import(compiledClient).then(serve);
