import { targetOf } from "./encoding.js";
import { Entry, EXISTS, type Key, KeyState, NO_CONTEXT, type WireEntry } from "./entry.js";
import { invalidArgument, NotAppliedError, ResultExpiredError, type RondoError } from "./errors.js";
import { sendOnce } from "./idempotency.js";
import type { Call } from "./limiter.js";
import type { StoredNumbers } from "./numbers.js";
import { type OperationFields, PreparedOperation } from "./operation.js";
import { checkOptions, type CommitOptions, queryOf, type ValueOptions } from "./options.js";
import { networkError } from "./request.js";
import type { Session } from "./session.js";
import type { Transport } from "./transport.js";

export interface TxnReceipt {
  keys: number;
  /** How many times the keys were locked. */
  attempts: number;
  ring: number;
  coordinator: string;
  region: string;
}

export interface TxnResult<T = unknown> {
  /** The new revision of all written keys, if there are any. */
  revision: string | undefined;
  /** An earlier attempt had committed the transaction. */
  replayed: boolean;
  /** One for each operation. That of a get is an Entry. */
  results: KeyState<T>[];
  receipt: TxnReceipt;
}

interface WireTxn {
  revision?: string;
  replayed?: boolean;
  results?: WireEntry[];
  receipt: TxnReceipt;
}

/** @internal */
export async function commit<T>(
  transport: Transport,
  call: Call,
  session: Session | undefined,
  operations: PreparedOperation[],
  options: CommitOptions,
  numbers?: StoredNumbers,
): Promise<TxnResult<T>> {
  const writes = operations.filter((operation) => operation.isWrite);
  for (const write of writes) write.context ??= session?.context(write.target, write.action);
  const request = {
    method: "POST",
    target: `/v1/txn?${queryOf(options)}`,
    readOnly: writes.length === 0,
    body: `[${operations.map((operation) => `{"bucket":"${operation.bucket}",${operation.encode()}}`).join(",")}]`,
    conditions: operations.map((operation) => operation.context),
  };
  const sending = request.readOnly ? transport.send<WireTxn>(request, call) : sendOnce<WireTxn>(transport, request, call);
  const { node, body, source } = await sending;
  source.numbers = numbers;

  const { revision, replayed = false, receipt } = body;
  const wires = replayed ? operations.map((operation) => replayedResult(operation, revision)) : body.results;
  if (wires?.length !== operations.length) {
    throw networkError(request, node.url, new Error("the results do not match the operations"));
  }
  const results = wires.map((wire, i) => {
    const { action, bucket, key, target, context } = operations[i]!;
    const state = action === "get" ? new Entry<T>(bucket, key, wire, source) : new KeyState<T>(bucket, key, wire, source);
    if (state.context) session?.remember(target, action, state, context);
    return state;
  });
  const result = { revision, replayed, results, receipt };
  const wantsValues = options.returnValue || operations.some((operation) => operation.action === "get");
  if (replayed && wantsValues) throw new ResultExpiredError(result);
  return result;
}

/** Returns what follows from a commit, so that callers need no special case for a rare failover. */
function replayedResult(operation: PreparedOperation, revision: string | undefined): WireEntry {
  if (operation.action === "delete") return { context: NO_CONTEXT };
  if (!operation.isWrite && operation.context === EXISTS) return { context: "" }; // the revision is unknown
  return { context: (operation.isWrite ? revision : operation.context) ?? "" };
}

/**
 * Holds what Client.transact has read, and buffers writes. Any key can be written, but only once, and
 * cannot be read afterwards. A call that breaks these rules throws InvalidArgumentError.
 */
export class Txn {
  readonly #reads = new Map<string, Entry>();
  /** By target. The keys that were read come first, as checks unless they are written. */
  readonly #operations = new Map<string, PreparedOperation>();
  readonly #numbers: StoredNumbers;
  #ended = false;

  /** @internal */
  constructor(reads: Entry[], numbers: StoredNumbers) {
    this.#numbers = numbers;
    for (const entry of reads) {
      const check = new PreparedOperation(entry.bucket, { check: entry.key, context: entry.context });
      this.#reads.set(check.target, entry);
      this.#operations.set(check.target, check);
    }
  }

  /** Returns one of the keys that were passed to Client.transact. */
  get<T = unknown>(bucket: string, key: Key): Entry<T> {
    const target = targetOf(bucket, key);
    const entry = this.#reads.get(target);
    if (!entry) throw misuse(bucket, key, "was not read: add it to the keys of transact");
    if (this.#operations.get(target)?.isWrite) throw misuse(bucket, key, "is read after it was written: call get first");
    return entry as Entry<T>;
  }

  /** Like Client.put, it replaces the expiry and the content type. */
  put(bucket: string, key: Key, value: unknown, options: ValueOptions = {}): void {
    checkOptions(options, ["ttlMs", "contentType"]);
    this.#write(bucket, { ...options, put: key, value });
  }

  patch(bucket: string, key: Key, patch: object, options: Pick<ValueOptions, "ttlMs"> = {}): void {
    checkOptions(options, ["ttlMs"]);
    this.#write(bucket, { ...options, patch: key, value: patch });
  }

  delete(bucket: string, key: Key): void {
    this.#write(bucket, { delete: key });
  }

  #write(bucket: string, fields: OperationFields): void {
    const write = new PreparedOperation(bucket, fields, this.#numbers);
    if (this.#ended) throw misuse(bucket, write.key, "is written after the function has returned: add an await");
    const earlier = this.#operations.get(write.target);
    // If the last write won, a transfer from an account to itself would create money.
    if (earlier?.isWrite) throw misuse(bucket, write.key, "is written twice: combine the changes in one write");
    write.context = earlier?.context;
    this.#operations.set(write.target, write);
  }

  /** @internal Returns the operations to commit. */
  end(): PreparedOperation[] {
    this.#ended = true;
    return [...this.#operations.values()];
  }

  /** @internal Only a key that was read counts. A session's condition on another would fail again. */
  isConflict(error: RondoError): boolean {
    if (!(error instanceof NotAppliedError)) return false;
    const failed = error.problem.failed ?? [];
    return failed.some(({ index, code }) => code === "precondition_failed" && index < this.#reads.size);
  }
}

function misuse(bucket: string, key: Key, reason: string): RondoError {
  return invalidArgument(`key "${key}" in bucket ${bucket} ${reason}`);
}
