/** The contents of docs/performance.json, and the benchmarks that fill it. */
import type { Series } from "../report.ts";

export interface Recording {
  readonly version: string;
  /** The hash of the shipped code, which all parts must share. */
  readonly source: string;
  readonly commit: string;
  readonly date: string;
  readonly machine: string;
  /** The versions of the software that d-engine is compared with. */
  readonly peers: Readonly<Record<"hashicorp/raft" | "etcd" | "Redis" | "BullMQ", string>>;
  /** Keyed by the arguments in PARTS. */
  readonly parts: Readonly<Record<string, Series>>;
}

/** Each is a script of package.json, and its arguments. */
export const PARTS: readonly string[] = [
  ...[
    "zones",
    "loopback",
    "application,follower",
    "bullmq",
    "cache",
    "open,footprint",
    "redis,signal,waits",
    "queues",
    "groups",
    "sessions",
    "channels",
    "one,three",
    "keys,steady",
    "disaster",
    "pair",
    "failover",
    "takeover",
    "logins",
  ].map((names) => `bench --only ${names}`),
  "bench --quick --only thin,distant,fetch",
  ...["put1,put3,paced,puts,gets,watchers", "start,new,memory,kubernetes", "snapshot"].map((rows) => `bench etcd --only ${rows}`),
];
