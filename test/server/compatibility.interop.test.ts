/**
 * Compares this server with a real etcd, row by row, which verifies the matrix in docs/reference/etcd-calls.md. Without an
 * etcd, it only checks that everything listed as served works.
 */
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { test } from "node:test";
import { isDeepStrictEqual } from "node:util";
import { ROWS, type Row } from "../../src/server/test/compatibility-rows.ts";
import { methodRows } from "../../src/wire/schema/services.ts";
import { startEtcd } from "../../src/server/test/servers.ts";
import { isInstalled, startServed, WireClient } from "../../src/server/test/wire.ts";

/** The rows declare their differences from this version. */
const HAS_ETCD =
  isInstalled("etcd") && spawnSync("etcd", ["--version"], { encoding: "utf8" }).stdout.includes("etcd Version: 3.4.");

/** Returns how the responses contradict the row's declaration, if they do. */
async function findContradiction(row: Row, ours: WireClient, theirs: WireClient | undefined): Promise<string | undefined> {
  const etcdOutcome = theirs !== undefined && row.skipEtcdReason === undefined ? row.run(theirs) : undefined;
  const [actual, expected] = await Promise.all([row.run(ours), etcdOutcome]);
  const errorText = typeof actual === "string" ? actual : Array.isArray(actual) ? String(actual.at(-1)) : "";
  if (errorText.startsWith("12 ") !== (row.differs?.startsWith("UNIMPLEMENTED") === true)) return JSON.stringify(actual);
  if (etcdOutcome === undefined || isDeepStrictEqual(actual, expected) === (row.differs === undefined)) return undefined;
  return `${JSON.stringify(actual)}, and etcd ${JSON.stringify(expected)}`;
}

/** @guarantee etcd-clients */
void test("each row of the matrix differs from etcd exactly if it says so", { timeout: 60_000 }, async (context) => {
  const theirs = HAS_ETCD ? new WireClient(context, await startEtcd(context)) : undefined;
  const { client: ours } = await startServed(context);
  const failures: string[] = [];
  for (const row of ROWS) {
    const contradiction = await findContradiction(row, ours, theirs);
    if (contradiction !== undefined) failures.push(`${row.method}, ${row.option}: ${contradiction}`);
  }
  assert.deepEqual(failures, []);
  if (!HAS_ETCD) context.diagnostic("etcd 3.4 is not installed, so only the services were checked");
});

void test("every RPC of etcd has a row in the matrix", () => {
  const listed = new Set(ROWS.filter(({ option }) => !option.startsWith("for ")).map((row) => `${row.service}.${row.method}`));
  const names = methodRows().map(([service, method]) => `${service}.${method}`);
  assert.deepEqual(
    names.filter((name) => /^etcdserverpb|^v3|^grpc\.health/.test(name) && !listed.has(name)),
    [],
  );
});
