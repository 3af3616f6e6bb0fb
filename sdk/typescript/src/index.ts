/// <reference lib="esnext.disposable" preserve="true" />

export { Bytes, type Data } from "./bytes.js";
export type { CallOptions, TraceContext, WriteOptions } from "./call.js";
export { Client, type Effects } from "./client.js";
export type { ClientOptions } from "./core.js";
export type { TokenFunction } from "./credentials.js";
export { type ErrorCode, type Outcome, RingfortError } from "./errors.js";
export type { Change } from "./lines.js";
export type { RangeOptions, ScanOptions } from "./listings.js";
export type { LocalCopy } from "./local-copy.js";
export type { LockOptions } from "./lock/acquire.js";
export type { Lock } from "./lock/lock.js";
export type {
  Check,
  Condition,
  Effect,
  Expiry,
  IncrementSettings,
  Item,
  Operation,
  PutSettings,
} from "./operations.js";
export type { GetOptions } from "./stale.js";
export type {
  ClaimOptions,
  ConsumeOptions,
  Delivery,
  Message,
  Page,
  ReadOptions,
  Stream,
  StreamInfo,
} from "./stream.js";
export type { Transaction, Updater } from "./transaction.js";
export type { Fetch } from "./transport.js";
export type { SubscribeOptions, Watch, WatchEvent, WatchOptions } from "./watch.js";
