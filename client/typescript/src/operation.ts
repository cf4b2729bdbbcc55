// The operations of batches and transactions.

import { keyBytes, LONE_SURROGATE, targetOf, toBase64 } from "./encoding.js";
import type { Key } from "./entry.js";
import { invalidArgument } from "./errors.js";
import type { StoredNumbers } from "./numbers.js";
import { checkOptions, encodeTtl, type ValueOptions } from "./options.js";
import { encodeValue, JSON_TYPE } from "./values.js";

type Write =
  | ({ put: Key; value: unknown; context?: string } & ValueOptions)
  | { patch: Key; value: object; context?: string; ttlMs?: number }
  | { delete: Key; context?: string };

/** An operation of a batch. Its fields are like the arguments and options of the call of the same name. */
export type Operation = Write | { get: Key; context?: string };

/** An operation of a transaction. `context` is a condition: the key's revision, EXISTS or NO_CONTEXT. */
export type TxnOperation = { bucket: string } & (Write | { get: Key } | { check: Key; context: string });

const FIELDS = {
  get: ["get", "context"],
  check: ["check", "context"],
  put: ["put", "context", "value", "ttlMs", "contentType"],
  patch: ["patch", "context", "value", "ttlMs"],
  delete: ["delete", "context"],
};

type Action = keyof typeof FIELDS;
export type OperationFields = Partial<Record<Action, Key>> & ValueOptions & { value?: unknown; context?: string };

/** A validated operation with its encoded value, which the application can no longer change. */
export class PreparedOperation {
  readonly action: Action;
  readonly key: Key;
  readonly target: string;
  context: string | undefined;
  /** Further JSON fields, each preceded by a comma. */
  readonly #valueFields: string = "";

  constructor(readonly bucket: string, fields: OperationFields, numbers?: StoredNumbers) {
    const action = (Object.keys(FIELDS) as Action[]).find((name) => name in fields);
    if (!action) throw invalidArgument('an operation names its action and key, as in { get: "alice" }');
    checkOptions(fields, FIELDS[action]);
    this.action = action;
    this.key = fields[action]!;
    this.target = targetOf(bucket, this.key);
    this.context = fields.context;
    if (action !== "put" && action !== "patch") return;

    const { body, contentType } = encodeValue(fields.value, action === "patch" ? JSON_TYPE : fields.contentType, numbers?.writerFor(this.target));
    this.#valueFields = typeof body === "string" ? `,"value":${body}` : `,"base64":"${toBase64(body)}"`;
    if (action === "put") this.#valueFields += `,"content_type":${JSON.stringify(contentType)}`;
    if (fields.ttlMs !== undefined) this.#valueFields += `,"ttl":"${encodeTtl(fields.ttlMs)}"`;
  }

  get isWrite(): boolean {
    return this.action !== "get" && this.action !== "check";
  }

  /** Returns the JSON fields, without the bucket and without the enclosing braces. */
  encode(): string {
    const isText = typeof this.key === "string" && !LONE_SURROGATE.test(this.key);
    const key = isText ? this.key : { base64: toBase64(keyBytes(this.key)) };
    return JSON.stringify({ [this.action]: key, context: this.context }).slice(1, -1) + this.#valueFields;
  }
}
