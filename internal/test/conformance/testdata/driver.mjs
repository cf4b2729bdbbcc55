// The driver of the TypeScript client. ../README.md describes the protocol.
import { isUtf8 } from "node:buffer";
import { once } from "node:events";
import { createInterface } from "node:readline";
import { Client, RondoError } from "rondodb";

let db, watch, lock;

const bytes = (encoded) => Buffer.from(encoded ?? "", "base64");
const base64 = (data) => Buffer.from(data).toString("base64");

// Applications mostly use strings, so the driver does wherever it can.
const keyOf = (encoded) => (isUtf8(bytes(encoded)) ? bytes(encoded).toString() : bytes(encoded));

// Drops absent fields, and converts the names of the others to camel case.
function optionsOf(fields) {
  const present = Object.entries(fields ?? {}).filter(([, value]) => value !== undefined);
  return Object.fromEntries(present.map(([name, value]) => [name.replace(/_(.)/g, (_, c) => c.toUpperCase()), value]));
}

function operationOf({ action, bucket, key, value, context }) {
  const hasValue = action === "put" || action === "patch";
  return optionsOf({ [action]: keyOf(key), bucket, context, value: hasValue ? bytes(value) : undefined });
}

function encode(result) {
  if (result instanceof RondoError) {
    return { error: { code: result.code, outcome: result.outcome, message: result.message } };
  }
  return {
    key: base64(result.key),
    context: result.context,
    values: result.versions.map((version) => base64(version.data)),
    content_types: result.versions.map((version) => version.contentType),
    receipt: result.receipt,
  };
}

async function collect(iterator, convert = encode) {
  const objects = [];
  for await (const element of iterator) objects.push(convert(element));
  return { objects };
}

function append(entry, value) {
  return Buffer.concat([...entry.versions.map((version) => version.data).sort(Buffer.compare), bytes(value)]);
}

const commands = {
  async open({ nodes, timeout_ms, user, password, session }) {
    await watch?.return();
    db = new Client(nodes, { timeoutMs: timeout_ms, user, password });
    if (session) db = db.session();
  },
  get: (c) => db.get(c.bucket, keyOf(c.key), optionsOf(c.options)).then(encode),
  delete: (c) => db.delete(c.bucket, keyOf(c.key), optionsOf(c.options)).then(encode),
  put: (c) => db.put(c.bucket, keyOf(c.key), bytes(c.value), optionsOf(c.options)).then(encode),
  patch: (c) => db.patch(c.bucket, keyOf(c.key), bytes(c.value), optionsOf(c.options)).then(encode),
  update(c, reply) {
    const merge = (current) => {
      reply.calls++;
      return append(current, c.value);
    };
    return db.update(c.bucket, keyOf(c.key), merge, optionsOf(c.options)).then(encode);
  },
  list: (c) => collect(db.list(c.bucket, keyOf(c.prefix)), (key) => ({ key: base64(key) })),
  group: ({ bucket, prefix, from, to, reverse, limit }) =>
    collect(db.group(bucket, keyOf(prefix), { from, to, reverse, limit })),
  find: ({ bucket, by, is = [], from, to, reverse, limit }) =>
    collect(db.find(bucket, by, { is, from, to, reverse, limit })),
  batch: (c) => db.batch(c.bucket, c.operations.map(operationOf), optionsOf(c.options)).then(collect),
  async commit(c) {
    const { results, replayed } = await db.commit(c.operations.map(operationOf));
    return { objects: results.map(encode), replayed };
  },
  transact(c, reply) {
    const keys = c.keys.map((key) => [c.bucket, keyOf(key)]);
    return db.transact(keys, (txn) => {
      reply.calls++;
      for (const [bucket, key] of keys) txn.put(bucket, key, append(txn.get(bucket, key), c.value));
    });
  },
  watch(c) {
    watch = db.watch(c.bucket, keyOf(c.prefix));
  },
  next: async () => encode((await watch.next()).value),
  async lock(c) {
    lock = await db.lock(c.bucket, keyOf(c.key), bytes(c.value), optionsOf(c.options));
    return { token: String(lock.token) };
  },
  async await_lost() {
    if (!lock.signal.aborted) await once(lock.signal, "abort");
  },
  unlock: () => lock.unlock(),
};

// A lock or a watch would keep the process alive.
const input = createInterface({ input: process.stdin }).on("close", () => process.exit());
for await (const line of input) {
  const command = JSON.parse(line);
  const reply = { calls: 0 };
  try {
    Object.assign(reply, await commands[command.op](command, reply));
  } catch (error) {
    if (!(error instanceof RondoError)) throw error;
    Object.assign(reply, encode(error));
  }
  console.log(JSON.stringify(reply));
}
