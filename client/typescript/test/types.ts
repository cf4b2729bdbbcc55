// Uses the package's declarations as an application does. It is compiled, but not run.
import { Client, NotAppliedError, PreconditionFailedError, RondoError } from "rondodb";

declare function expectType<T>(value: T): void;

interface Account {
  balance: number;
}

const db = new Client(["n1", "n2"], { fetch, timeoutMs: 1000 });
const account = await db.get<Account>("accounts", "ann", { r: "all" });
expectType<Account[]>(account.values);
expectType<number>(account.receipt.required);
expectType<bigint>((await db.lock("locks", "job", { value: "me" })).token);
expectType<boolean>(await db.transact([["accounts", "ann"]], (txn) => txn.get("accounts", "ann").exists));
await db.update<string[]>("lists", "ann", ({ values }) => values.flat());
for await (const entry of db.watch<Account>("accounts")) expectType<Account | undefined>(entry.value);
for await (const key of db.list("accounts")) expectType<string>(key);
expectType<Account | undefined>({ ...account }.value);
expectType<string | undefined>((await db.listPage<Account>("accounts", "a", { cursor: undefined })).cursor);

for (const result of await db.batch<Account>("accounts", [{ get: "ann" }, { put: "bob", value: 1 }])) {
  if (result instanceof PreconditionFailedError) expectType<string | undefined>(result.problem.context);
  else if (result instanceof NotAppliedError) expectType<boolean>(result.temporary);
  else if (!(result instanceof RondoError)) expectType<Account[]>(result.values);
  // @ts-expect-error: the operation may have failed
  result.values;
}

// @ts-expect-error: the key may not exist
account.value.balance;
// @ts-expect-error: a write does not say whether the key exists
(await db.put("accounts", "ann", 1)).exists;
// @ts-expect-error: the value of a lock is an option
await db.lock("locks", "job", "me");
// @ts-expect-error: there is no such level
await db.get("accounts", "ann", { r: "most" });
// @ts-expect-error: a batch has no conditions as a whole
await db.batch("accounts", [], { ifAbsent: true });
// @ts-expect-error: a check needs a context
await db.commit([{ bucket: "accounts", check: "ann" }]);
// @ts-expect-error: the function must return the new value
await db.update<Account>("accounts", "ann", () => {});
