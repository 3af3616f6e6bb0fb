/// <reference lib="esnext.disposable" preserve="true" />

export { BatchError } from "./batches.js";
export { Bytes, type Data } from "./bytes.js";
export type { CallOptions, CallReport, TraceContext, WriteOptions } from "./call.js";
export { Client, type Effects } from "./client.js";
export type { ClientOptions } from "./core.js";
export type { TokenFunction } from "./credentials.js";
export { type ErrorCode, type Outcome, RingfortError } from "./errors.js";
export type { KeptKey } from "./keep-alive.js";
export type { Change } from "./lines.js";
export type { ItemPage, PageOptions, RangeOptions, ScanOptions } from "./listings.js";
export type { LocalCopy, LocalCopyOptions } from "./local-copy.js";
export type { LockOptions } from "./lock/acquire.js";
export type { Lock } from "./lock/lock.js";
export type { Entries } from "./many.js";
export type {
  AppendSettings,
  Check,
  Condition,
  EachStrict,
  Effect,
  Expiry,
  IncrementSettings,
  Item,
  Operation,
  PutSettings,
  Strict,
} from "./operations.js";
export type { GetOptions } from "./stale.js";
export type { ConsumeOptions, Job } from "./stream/consumer.js";
export type {
  ClaimOptions,
  ClaimResult,
  ConfiguredGroup,
  DeadMessage,
  DelayedMessage,
  Delivery,
  GroupSettings,
  ListedMessage,
  PendingMessage,
  ReleaseOptions,
  WaitingMessage,
} from "./stream/group.js";
export { NO_LIMIT } from "./stream/group.js";
export type { GroupInfo, ListedStream, Retention, StreamInfo } from "./stream/info.js";
export type { Message, Page, ReadOptions } from "./stream/messages.js";
export type { ConsumerWarning } from "./stream/reporter.js";
export type { Stream, Trimmed } from "./stream/stream.js";
export { DELETE, type Deletion, type Transaction, type Updater } from "./transaction.js";
export type { Fetch } from "./transport.js";
export type { SubscribeOptions, Watch, WatchEvent, WatchOptions } from "./watch.js";
