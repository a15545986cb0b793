/**
 * Compares this server with a real etcd, row by row, and checks the result against the matrix in
 * docs/compatibility.md. Without an etcd, it only checks that everything listed as served works.
 * UPDATE_COMPATIBILITY=1 regenerates the matrix.
 */
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { readFileSync, writeFileSync } from "node:fs";
import { test } from "node:test";
import { isDeepStrictEqual } from "node:util";
import { ROWS, type Row } from "../../src/server/test/compatibility-rows.ts";
import { methodRows } from "../../src/wire/schema/services.ts";
import { startEtcd } from "../../src/server/test/servers.ts";
import { isInstalled, startServed, WireClient } from "../../src/server/test/wire.ts";
import { repoPath } from "../support/paths.ts";

const DOCUMENT = repoPath("docs/compatibility.md");
const BEGIN = "<!-- matrix: written by test/server/compatibility.interop.test.ts -->\n";
const END = "<!-- end of matrix -->";
/** The matrix is generated against this version. */
const HAS_ETCD =
  isInstalled("etcd") && spawnSync("etcd", ["--version"], { encoding: "utf8" }).stdout.includes("etcd Version: 3.4.");

/** Returns what the matrix should say about a row. */
async function verdict(row: Row, ours: WireClient, theirs: WireClient | undefined): Promise<string> {
  const etcdOutcome = theirs !== undefined && row.skipEtcdReason === undefined ? row.run(theirs) : undefined;
  const [actual, expected] = await Promise.all([row.run(ours), etcdOutcome]);
  const errorText = typeof actual === "string" ? actual : Array.isArray(actual) ? String(actual.at(-1)) : "";
  const explanation = row.differs === undefined || row.differs === "" ? "" : `: ${row.differs}`;
  if (errorText.startsWith("12 ") && explanation === "") return "UNIMPLEMENTED";
  if (etcdOutcome === undefined)
    return row.skipEtcdReason === undefined && row.differs === undefined ? "the same" : `differs${explanation}`;
  if (isDeepStrictEqual(actual, expected)) return "the same";
  assert.ok(
    row.differs !== undefined,
    `${row.method}, ${row.option}: ${JSON.stringify(actual)}, and etcd ${JSON.stringify(expected)}`,
  );
  return `differs${explanation}`;
}

void test("the matrix in docs/compatibility.md matches a comparison with etcd", { timeout: 60_000 }, async (context) => {
  const theirs = HAS_ETCD ? new WireClient(context, await startEtcd(context)) : undefined;
  const { client: ours } = await startServed(context);
  /** Each RPC's lines, in service table order. */
  const linesByRpc = new Map<string, string[]>(methodRows().map(([service, name]) => [`${service}.${name}`, []]));
  const failures: string[] = [];
  for (const row of ROWS) {
    try {
      const result = await verdict(row, ours, theirs);
      if (!row.option.startsWith("for ")) linesByRpc.get(`${row.service}.${row.method}`)!.push(`${row.option} | ${result}`);
    } catch (error) {
      failures.push(String((error as Error).message));
    }
  }
  assert.deepEqual(failures, []);
  const uncovered = [...linesByRpc].filter(([name, rows]) => rows.length === 0 && /^etcdserverpb|^v3|^grpc\.health/.test(name));
  assert.deepEqual(uncovered, [], "every etcd RPC must have a row");
  const lines = [...linesByRpc].flatMap(([name, rows]) =>
    rows.map((line, i) => `| ${i === 0 ? name.replace(/^.*\.(?=.*\.)/, "") : ""} | ${line} |`),
  );
  const matrix = `${BEGIN}\n| RPC | request | compared with etcd 3.4.23 |\n| --- | --- | --- |\n${lines.join("\n")}\n\n${END}`;
  const document = readFileSync(DOCUMENT, "utf8");
  const documented = document.slice(document.indexOf(BEGIN), document.indexOf(END) + END.length);
  if (process.env["UPDATE_COMPATIBILITY"] === "1")
    writeFileSync(
      DOCUMENT,
      document.replace(documented, () => matrix),
    );
  else if (HAS_ETCD) assert.equal(documented, matrix);
  else assert.deepEqual(unimplemented(documented), unimplemented(matrix));
  if (!HAS_ETCD) context.diagnostic("etcd 3.4 is not installed, so only the services were checked");
});

function unimplemented(matrix: string): string[] {
  return matrix.split("\n").filter((line) => line.endsWith("| UNIMPLEMENTED |"));
}
