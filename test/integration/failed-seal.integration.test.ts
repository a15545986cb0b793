/** The server's exit when it cannot seal, on a platform that repeats its signal and allows five seconds. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { CliProcess } from "../../src/cli/test/processes.ts";
import { freePorts } from "../../src/host/network/node-free-ports.ts";
import { S3_ENVIRONMENT, startMemoryS3 } from "../support/memory-s3.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";

test("serve exits with a failure and says what to do if it cannot seal the backup", async (context) => {
  const s3 = await startMemoryS3();
  context.after(() => s3.close());
  const [port] = await freePorts(1);
  const listen = [`--listen-peer-urls=http://127.0.0.1:${port}`, "--listen-client-urls=http://127.0.0.1:0"];
  const args = ["serve", `--data-dir=${temporaryDirectory()}`, `--discovery=${s3.url}`, `--backup-url=${s3.url}`, ...listen];
  const environment = { ...S3_ENVIRONMENT, FLY_MACHINE_ID: "1", D_ENGINE_BACKUP_SYNCHRONOUS_FOR: "0" };
  const server = new CliProcess(context, args, { environment });
  await server.waitForOutput(/ready to serve/);
  s3.fault = "full";
  server.child.kill("SIGTERM");
  await server.waitForOutput(/shutting down/);
  server.child.kill("SIGTERM");
  assert.equal(await server.exited, 4);
  assert.match(
    server.stderr.trimEnd().split("\n").at(-1)!,
    /failed to seal the backup; keep this data directory.*4500 ms.*StorageFull/,
  );
});
