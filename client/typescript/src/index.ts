export type { BatchResult } from "./batch.js";
export type { BucketSettings } from "./buckets.js";
export { Client } from "./client.js";
export { Entry, EXISTS, NO_CONTEXT, Version } from "./entry.js";
export type { Key, KeyState, PastVersion, ReadResult, Receipt, ReplicaReceipt, WriteResult } from "./entry.js";
export {
  InexactNumberError,
  InvalidArgumentError,
  LockHeldError,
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
export type { Job } from "./history.js";
export type { Page } from "./list.js";
export type { Lock } from "./lock.js";
export type { Operation, TxnOperation } from "./operation.js";
export type {
  BatchOptions,
  BucketConfig,
  CallOptions,
  ChangesOptions,
  CommitOptions,
  Config,
  CountOptions,
  DeleteOptions,
  FieldOptions,
  FindOptions,
  GetAllOptions,
  GetOptions,
  GroupOptions,
  HistoryOptions,
  IndexValue,
  IntervalOptions,
  Level,
  ListOptions,
  LockOptions,
  PageOptions,
  PastOptions,
  PatchOptions,
  PutOptions,
  ReadOptions,
  UndoOptions,
  UpdateOptions,
  ValueOptions,
  WatchOptions,
} from "./options.js";
export type { Moment } from "./time.js";
export type { Txn, TxnReceipt, TxnResult } from "./txn.js";
export { VERSION } from "./version.js";
export type { ChangePage } from "./watch.js";
