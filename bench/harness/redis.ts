/** Starts a real Redis server to compare with. */
import { spawn, spawnSync } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync } from "node:fs";
import { createInterface } from "node:readline";
import { freePorts } from "../../src/host/network/node-free-ports.ts";
import { findPeer } from "../../test/support/postgres.ts";

const PROGRAM = findPeer("REDIS_SERVER", "redis") ?? "redis-server";

export interface RedisServer {
  /** On 127.0.0.1. */
  readonly port: number;
  readonly pid: number;
  close(): Promise<void>;
}

/** Returns the installed version, such as "8.8.0", or undefined if Redis is not installed. */
export function redisVersion(): string | undefined {
  return /v=(\S+)/.exec(spawnSync(PROGRAM, ["--version"], { encoding: "utf8" }).stdout ?? "")?.[1];
}

/**
 * With "always", Redis syncs before it acknowledges a write, as d-engine does. With "defaults", it only saves a snapshot now
 * and then, and with "none" it stores nothing. With the setting `replicaof`, resolves after the full synchronization.
 */
export async function startRedis(
  directoryPrefix: string,
  appendfsync: "always" | "everysec" | "defaults" | "none",
  env: Readonly<Record<string, string>> = {},
  overrides: Readonly<Record<string, string>> = {},
): Promise<RedisServer> {
  const port = (await freePorts(1))[0]!;
  const log = appendfsync === "none" ? { appendonly: "no" } : { appendonly: "yes", appendfsync };
  const persistence = appendfsync === "defaults" ? {} : { save: "", ...log };
  const settings = { bind: "127.0.0.1", port, dir: mkdtempSync(directoryPrefix), ...persistence, ...overrides };
  const readyText = "replicaof" in overrides ? "sync: Finished with success" : "Ready to accept connections";
  const flags = Object.entries(settings).flatMap(([name, value]) => [`--${name}`, String(value)]);
  const server = spawn(PROGRAM, flags, { stdio: ["ignore", "pipe", "inherit"], env: { ...process.env, ...env } });
  const exited = once(server, "exit");
  const close = async (): Promise<void> => {
    server.kill("SIGKILL");
    await exited;
  };
  await new Promise<void>((resolve, reject) => {
    createInterface(server.stdout).on("line", (line) => line.includes(readyText) && resolve());
    exited.then(() => reject(new Error("Redis exited during startup")), reject);
  });
  return { port, pid: server.pid!, close };
}
