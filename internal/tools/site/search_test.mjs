// Runs the search worker of the site in bin/site. "make site" calls this.
import assert from "node:assert";
import fs from "node:fs";
import vm from "node:vm";

const workers = "bin/site/assets/javascripts/workers/";
const worker = fs.readdirSync(workers).find((name) => name.endsWith(".min.js"));
let listener;
globalThis.self = globalThis;
globalThis.importScripts = () => {};
globalThis.addEventListener = (_, callback) => (listener = callback);
vm.runInThisContext(fs.readFileSync(workers + worker, "utf8"));

// The types of the theme's messages.
const SETUP = 0;
const QUERY = 2;

function send(type, data) {
  return new Promise((resolve) => {
    globalThis.postMessage = (message) => resolve(message.data);
    listener({ data: { type, data } });
  });
}

const index = JSON.parse(fs.readFileSync("bin/site/search/search_index.json", "utf8"));
await send(SETUP, { ...index, options: { pipeline: ["trimmer", "stopWordFilter"] } });

for (const query of ["--join", "--advertise", "--secret-file", "--auto-remove", "--auto-rem", "replicat", "authenticat", "localhost:7070"]) {
  const { items } = await send(QUERY, query);
  const text = JSON.stringify(items.slice(0, 3)).replace(/<\/?mark.*?>/g, "").toLowerCase();
  assert(text.includes(query), `the first three results for "${query}" do not contain it`);
}

for (const query of ["find records where a field is null", "starts with search on a field", "multi-tenant"]) {
  const { items } = await send(QUERY, query);
  const pages = items.slice(0, 3).map(([best]) => best.location);
  assert(pages.some((page) => page.includes("filter-and-sort")), `the first three results for "${query}" are ${pages}`);
}
