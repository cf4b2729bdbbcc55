// The driver of the TypeScript client. ../README.md describes the protocol.
import { isUtf8 } from "node:buffer";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createInterface } from "node:readline";
import { Client, RondoError } from "rondodb";

let db, watch, isReady, lock, cancellation;
process.on("SIGUSR2", () => cancellation.abort());

const bytes = (encoded) => Buffer.from(encoded ?? "", "base64");
const base64 = (data) => Buffer.from(data).toString("base64");

// Applications mostly use strings, so the driver does wherever it can.
const keyOf = (encoded) => (isUtf8(bytes(encoded)) ? bytes(encoded).toString() : bytes(encoded));

// A key that is not UTF-8 is returned with a surrogate for each such byte.
const keyBytes = (key) => Buffer.concat([...key].map((c) => (/\p{Surrogate}/u.test(c) ? Buffer.of(c.charCodeAt(0) & 0xff) : Buffer.from(c))));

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
    key: base64(keyBytes(result.key)),
    context: result.context,
    values: result.versions.map((version) => base64(version.data)),
    content_types: result.versions.map((version) => version.contentType),
    receipt: result.receipt,
  };
}

const encodePage = ({ entries, cursor, examined }) => ({ objects: entries.map(encode), cursor, examined });

async function acquire(method, c) {
  const options = { ...optionsOf(c.options), value: bytes(c.value), signal: cancellation.signal };
  lock = await db[method](c.bucket, keyOf(c.key), options);
  return { token: String(lock.token) };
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
    cancellation = new AbortController();
    const ca = nodes[0].startsWith("https:") ? readFileSync(process.env.RONDO_CA) : undefined;
    db = new Client(nodes, { timeoutMs: timeout_ms, user, password, ca });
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
  rewrite: (c) => db.update(c.bucket, keyOf(c.key), (current) => current.value).then(encode),
  async burst(c) {
    const key = (i) => `${keyOf(c.key)}/${i}`;
    const call = (_, i) => (i % 10 === 0 ? db.put(c.bucket, key(i), bytes(c.value)) : db.get(c.bucket, key(i)));
    return { calls: (await Promise.all(Array.from({ length: c.calls }, call))).length };
  },
  async upload(c) {
    const chunk = bytes(c.value);
    const put = (_, i) => db.put(c.bucket, `${keyOf(c.key)}/${i}`, chunk);
    return { calls: (await Promise.all(Array.from({ length: c.calls }, put))).length };
  },
  async configure_bucket(c) {
    await db.configureBucket(c.bucket, optionsOf(c.settings));
  },
  drop_index: (c) => db.dropIndex(c.bucket, c.by),
  drop_bucket: (c) => db.dropBucket(c.bucket),
  delete_prefix: async (c) => ({ deleted: await db.deletePrefix(c.bucket, keyOf(c.prefix)) }),
  async count({ bucket, prefix, by, is, from, to, options }) {
    return { count: await db.count(bucket, optionsOf({ prefix: keyOf(prefix), by, is, from, to, ...options })) };
  },
  list_page: ({ bucket, prefix, limit, cursor, options }) => db.listPage(bucket, keyOf(prefix), { limit, cursor, ...options }).then(encodePage),
  group_page: ({ bucket, prefix, limit, cursor }) => db.groupPage(bucket, keyOf(prefix), { limit, cursor }).then(encodePage),
  find_page: ({ bucket, by, is, prefix, limit, cursor }) =>
    db.findPage(bucket, by, { is, prefix: keyOf(prefix), limit, cursor }).then(encodePage),
  list: (c) => collect(db.list(c.bucket, keyOf(c.prefix), optionsOf(c.options)), (key) => ({ key: base64(keyBytes(key)) })),
  list_changed: ({ bucket, prefix, since }) => collect(db.listChanged(bucket, keyOf(prefix), { since }), (key) => ({ key: base64(keyBytes(key)) })),
  async history(c) {
    const states = [];
    for await (const version of db.history(c.bucket, keyOf(c.key))) states.push(version, await db.get(c.bucket, keyOf(c.key), { at: version.modified }));
    return collect(states);
  },
  erase: (c) => db.erase(c.bucket, keyOf(c.key)).then(encode),
  undo: async ({ bucket, key, since }) => ({ count: (await db.undo(bucket, { since, keys: [keyOf(key)] })).progress.restored }),
  scan: (c) => collect(db.scan(c.bucket, keyOf(c.prefix), optionsOf(c.options))),
  group: ({ bucket, prefix, from, to, reverse, limit, options }) =>
    collect(db.group(bucket, keyOf(prefix), { from, to, reverse, limit, ...options })),
  find: ({ bucket, by, is, prefix, from, to, reverse, limit, options }) =>
    collect(db.find(bucket, by, optionsOf({ is, prefix: keyOf(prefix), from, to, reverse, limit, ...options }))),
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
    isReady = false;
    const onReady = () => {
      isReady = true;
    };
    watch = db.watch(c.bucket, keyOf(c.prefix), { onReady, signal: cancellation.signal });
  },
  async changes(c) {
    const objects = [];
    const resets = [];
    for await (const page of db.changes(c.bucket, keyOf(c.prefix), { since: c.since, onReset: (reason) => resets.push(reason) })) {
      objects.push(...page.changes.map(encode));
      if (!page.more) return { objects, token: page.token, resets };
    }
  },
  async next() {
    const { done, value } = await watch.next();
    return done ? { error: { message: "the watch has ended" } } : { ...encode(value), ready: isReady };
  },
  lock: (c) => acquire("lock", c),
  try_lock: (c) => acquire("tryLock", c),
  async await_lost() {
    if (!lock.signal.aborted) await once(lock.signal, "abort");
  },
  async unlock() {
    const error = await lock.unlock();
    if (error) throw error;
  },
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
