/** @guarantee automatic-recovery */
/** Runs a release of examples/two-replicas whose bugs kill both replicas, under an imitation of a hosting platform. */
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { namespacesUnavailableReason } from "../chaos/namespace-network.ts";
import { LinuxNamespace } from "../chaos/namespaces.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";
import type { Outcome } from "./deployments-process.ts";

const skip = (await namespacesUnavailableReason()) ?? false;

test("a request that exhausts memory and a poison job need no operator, and lose nothing", { skip }, async (context) => {
  const router = await LinuxNamespace.open();
  context.after(() => router.close());
  const file = fileURLToPath(new URL("deployments-process.ts", import.meta.url));
  const cwd = temporaryDirectory();
  const [program, ...args] = [...router.launcher, process.execPath, file, "Fly.io", "0", cwd, "0", "bugs"];
  const { stdout } = await promisify(execFile)(program, args, { cwd, maxBuffer: 16 << 20 });
  const { sessions, jobs, complaints } = JSON.parse(stdout) as Outcome;
  assert.ok(sessions > 0 && jobs > 0);
  assert.match(complaints.join("\n"), /heap out of memory/);
  assert.equal(complaints.filter((line) => line.includes("fenced a cluster")).length, 2);
});
