/** Starts a real Postgres server to compare with. It needs the "libraries" of scripts/install-peers.sh. */
import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { chmodSync, mkdtempSync, rmSync } from "node:fs";
import { createRequire } from "node:module";
import path from "node:path";
import { createInterface } from "node:readline";
import { freePorts } from "../../src/host/network/node-free-ports.ts";

const { MIGRATION_LIBRARIES, POSTGRES_BIN = "" } = process.env;

export const hasLibraries: boolean = MIGRATION_LIBRARIES !== undefined;

/** Loads a library that is not among the development dependencies. */
export function loadLibrary(name: string): unknown {
  assert.ok(MIGRATION_LIBRARIES !== undefined, "run scripts/install-peers.sh libraries");
  return createRequire(path.join(MIGRATION_LIBRARIES, "index.js"))(name);
}

export interface PostgresSession {
  connect(): Promise<void>;
  query(text: string, values?: readonly unknown[]): Promise<{ rows: Record<string, unknown>[]; rowCount: number }>;
  end(): Promise<void>;
}

export async function startPostgres(): Promise<{ connect: () => Promise<PostgresSession>; close: () => Promise<void> }> {
  // Postgres does not run as root, and another user cannot enter the caller's temporary directory.
  const user = process.getuid?.() === 0 ? { uid: 65_534, gid: 65_534 } : {};
  const directory = mkdtempSync("/tmp/d-engine-postgres-");
  chmodSync(directory, 0o777);
  const [port] = await freePorts(1);
  const options = { ...user, cwd: directory };
  execFileSync(path.join(POSTGRES_BIN, "initdb"), ["-D", "data", "-U", "test", "-A", "trust", "--no-sync"], options);
  const server = spawn(path.join(POSTGRES_BIN, "postgres"), ["-D", "data", "-p", String(port), "-k", "", "-N", "200"], options);
  const exited = once(server, "exit");
  await new Promise<void>((resolve, reject) => {
    createInterface(server.stderr).on("line", (line) => line.includes("ready to accept connections") && resolve());
    exited.then(() => reject(new Error("Postgres exited during startup")), reject);
  });
  const { Client } = loadLibrary("pg") as { Client: new (settings: object) => PostgresSession };
  const sessions: PostgresSession[] = [];
  return {
    async connect() {
      const session = new Client({ host: "127.0.0.1", port, user: "test", database: "postgres" });
      sessions.push(session);
      await session.connect();
      return session;
    },
    async close() {
      await Promise.all(sessions.map((session) => session.end()));
      server.kill("SIGQUIT");
      await exited;
      rmSync(directory, { recursive: true });
    },
  };
}
