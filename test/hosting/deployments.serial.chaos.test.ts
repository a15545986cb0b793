/** @guarantee pairs */
/** Deploys examples/two-replicas repeatedly, with bad releases and rollbacks, under an imitation of each hosting platform. */
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { namespacesUnavailableReason } from "../chaos/namespace-network.ts";
import { LinuxNamespace } from "../chaos/namespaces.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";
import type { Outcome } from "./deployments-process.ts";
import { PLATFORMS } from "./platforms.ts";
import { IS_SHORT, scaled } from "../support/depth.ts";

const DEPLOYMENTS = scaled(2);
const CRASHES = scaled(2);
const skip = (await namespacesUnavailableReason()) ?? false;

const platforms = Object.entries(PLATFORMS).filter(([name]) => !IS_SHORT || name === "Fly.io");

for (const [name, { graceMs, order }] of platforms) {
  test(`${name}: repeated deployments need no operator, and lose no write, session or job`, { skip }, async (context) => {
    const router = await LinuxNamespace.open();
    context.after(() => router.close());
    const file = fileURLToPath(new URL("deployments-process.ts", import.meta.url));
    const parameters = [name, String(DEPLOYMENTS), temporaryDirectory(), String(CRASHES)] as const;
    const [program, ...args] = [...router.launcher, process.execPath, file, ...parameters];
    const outcome = JSON.parse((await promisify(execFile)(program, args, { maxBuffer: 16 << 20 })).stdout) as Outcome;
    const { requests, sessions, jobs, failures, slowestMs, statuses, complaints, reports, elapsedMs } = outcome;
    context.diagnostic(JSON.stringify({ counts: { requests, sessions, jobs, "failed requests": failures.length }, slowestMs }));
    assert.ok(sessions > DEPLOYMENTS && jobs > DEPLOYMENTS);
    assert.ok(reports > 0 || elapsedMs < 130_000, "the schedule has never run");
    if (graceMs === 0) return assert.match(complaints.join("\n"), /Set the service variable RAILWAY_DEPLOYMENT_DRAINING_SECONDS/);
    assert.deepEqual(new Set(statuses), new Set([0]));
    if (order !== "recreate") assert.deepEqual(failures, []);
    assert.deepEqual(complaints, [], "a routine deployment has logged a problem");
  });
}
