export { Client } from "./client.js";
export { Entry, EXISTS, NO_CONTEXT, Version } from "./entry.js";
export type { Key, Receipt, ReplicaReceipt, Result, WriteResult } from "./entry.js";
export {
  InvalidArgumentError,
  LockLostError,
  NotAppliedError,
  OutcomeUnknownError,
  OutOfBoundsError,
  PreconditionFailedError,
  ResultExpiredError,
  RondoError,
  SiblingsError,
} from "./errors.js";
export type { Problem } from "./errors.js";
export type { Lock } from "./lock.js";
export type { Operation, TxnOperation } from "./operation.js";
export type {
  BatchOptions,
  CallOptions,
  CommitOptions,
  Config,
  DeleteOptions,
  FindOptions,
  GetAllOptions,
  GetOptions,
  GroupOptions,
  IndexValue,
  Level,
  LockOptions,
  PatchOptions,
  PutOptions,
  ReadOptions,
  UpdateOptions,
  ValueOptions,
  WatchOptions,
} from "./options.js";
export type { Txn, TxnReceipt, TxnResult } from "./txn.js";
