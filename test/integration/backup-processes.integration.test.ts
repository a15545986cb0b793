/** Continuous backup with real `d-engine serve` processes, write load, and an S3 server with faults. */
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { randomBytes } from "node:crypto";
import { cpSync, readdirSync, statSync, writeFileSync } from "node:fs";
import path from "node:path";
import { test, type TestContext } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { pathToFileURL } from "node:url";
import { Engine } from "d-engine";
import { connect } from "d-engine/client";
import { CliProcess } from "../../src/cli/test/processes.ts";
import { run } from "../../src/cli/test/run-cli.ts";
import { freePorts } from "../../src/host/network/node-free-ports.ts";
import { S3_ENVIRONMENT, startMemoryS3 } from "../support/memory-s3.ts";
import { CLI, repoPath } from "../support/paths.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";

const timeout = 600_000;

async function until(context: TestContext, condition: () => Promise<boolean> | boolean): Promise<void> {
  while (!(await condition())) await sleep(200, undefined, { signal: context.signal });
}

/** Starts a cluster in which each member has its own endpoint of one bucket. */
async function startCluster(context: TestContext, count: number) {
  const root = temporaryDirectory();
  const keyFile = path.join(root, "key");
  writeFileSync(keyFile, randomBytes(32).toString("hex"));
  const urls = (await freePorts(2 * count)).map((port) => `http://127.0.0.1:${port}`);
  const peers = urls.slice(count).map((url, at) => `n${at}=${url}`);
  const objects = new Map<string, readonly Buffer[]>();
  const members = await Promise.all(
    urls.slice(0, count).map(async (url, at) => {
      const s3 = await startMemoryS3(objects);
      context.after(() => s3.close());
      const dataDir = path.join(root, `n${at}`);
      const flags = {
        name: `n${at}`,
        "data-dir": dataDir,
        "listen-client-urls": url,
        "listen-peer-urls": urls[count + at],
        "initial-cluster": peers.join(),
        "backup-url": s3.url,
        "backup-encryption-key-file": keyFile,
      };
      const args = Object.entries(flags).map(([name, value]) => `--${name}=${value}`);
      const program = new CliProcess(context, ["serve", ...args], { environment: S3_ENVIRONMENT });
      await program.waitForOutput(/ready to serve client requests/);
      const status = async (): Promise<string> => (await run(["status", "--endpoints", url])).stdout;
      const isBackedUp = async (revision: number): Promise<boolean> =>
        new RegExp(`backup +s3://bucket, restorable through revision ${revision} and \\S+, last success \\d{4}-`).test(
          await status(),
        );
      return { url, s3, dataDir, program, status, isBackedUp };
    }),
  );
  const client = await connect({ endpoints: members.map(({ url }) => url), connectTimeoutMs: 60_000 });
  context.after(() => client.close());
  const put = async (key: string, value: string | Uint8Array = "v"): Promise<number> =>
    (await client.put(key, value, { timeoutMs: 60_000 })).revision;
  const backedUp = async (revision: number, among = members): Promise<void> => {
    for (const member of among) await until(context, () => member.isBackedUp(revision));
  };
  /** Writes a key, waits until it is backed up, and returns the member that uploaded it. */
  const findUploader = async (key: string, among = members) => {
    let uploader = members[0]!;
    for (const member of members) member.s3.onStored = () => (uploader = member);
    await backedUp(await put(key), among);
    return uploader;
  };
  const verifyArgs = ["backup", "verify", members[0]!.s3.url, "--encryption-key-file", keyFile];
  const verify = async (): Promise<string> => {
    members[0]!.s3.fault = undefined;
    const program = new CliProcess(context, verifyArgs, { environment: S3_ENVIRONMENT });
    assert.equal(await program.exited, 0, program.stderr);
    return program.stdout;
  };
  return { members, put, backedUp, findUploader, verify, verifyArgs };
}

/** @guarantee continuous-backup */
test("every member shows the backup, and another takes over when the uploader is killed", { timeout }, async (context) => {
  const { members, put, findUploader, verify, verifyArgs } = await startCluster(context, 3);
  const uploader = await findUploader("first");
  await Promise.all(Array.from({ length: 500 }, (_, i) => put(`key/${i}`)));
  uploader.program.child.kill("SIGKILL");
  await uploader.program.exited;
  const survivors = members.filter((member) => member !== uploader);
  await until(context, async () => (await run(["put", "second", "v", "--endpoints", survivors[0]!.url])).code === 0);
  assert.notEqual(await findUploader("last", survivors), uploader);
  assert.match(await verify(), /revisions +[12] to \d+\nkeys +503\n/);

  // util-linux's script(1) gives the command a terminal.
  if (spawnSync("script", ["--version"]).status !== 0) return;
  const command = [process.execPath, CLI, ...verifyArgs].map((word) => `'${word}'`).join(" ");
  const terminal = new CliProcess(context, ["-qec", command, "/dev/null"], { command: ["script"], environment: S3_ENVIRONMENT });
  assert.equal(await terminal.exited, 0);
  assert.match(terminal.stdout, /^(?:\rverifying \[[#-]{30}\] \d+% of [\w. ]+){2,}\r\ntimeline/);
});

test("a follower takes over from a leader that cannot reach the bucket", { timeout }, async (context) => {
  const { findUploader, verify } = await startCluster(context, 3);
  const uploader = await findUploader("first");
  uploader.s3.fault = "unreachable";
  assert.notEqual(await findUploader("second"), uploader);
  assert.match(await verify(), /revisions +[12] to 3\n/);
});

test("a backup thread that crashes is replaced, also with authentication enabled", { timeout }, async (context) => {
  const root = temporaryDirectory();
  const at = (name: string): string => path.join(root, name);
  for (const name of ["worker.mjs", "disk-worker.mjs", "password-worker.mjs"]) cpSync(repoPath(`dist/${name}`), at(name));
  const real = JSON.stringify(pathToFileURL(repoPath("dist/backup-worker.mjs")).href);
  writeFileSync(
    at("backup-worker.mjs"),
    `import ${real}; new BroadcastChannel("crash").onmessage = () => { throw new Error("injected"); };`,
  );
  const from = { url: pathToFileURL(at("bucket")).href };
  const messages: string[] = [];
  const log = ({ message }: { readonly message: string }): void => void messages.push(message);
  const engine = await Engine.open({ dataDir: at("data"), workerUrl: pathToFileURL(at("worker.mjs")), backup: from, log });
  const channel = new BroadcastChannel("crash");
  context.after(() => Promise.all([channel.close(), engine.close()]));
  await engine.auth.addUser({ name: "root", password: "correct horse battery" });
  await engine.auth.addRole({ name: "root" });
  await engine.auth.grantRole("root", "root");
  await engine.auth.enable();
  for (const key of ["a", "b", "c"]) {
    const { revision } = await engine.put(key, "v");
    await until(context, async () => (await engine.maintenance.status()).backup?.restorableRevision === revision);
    if (key === "c") break;
    messages.length = 0;
    // oxlint-disable-next-line unicorn/require-post-message-target-origin -- a BroadcastChannel has no origin
    channel.postMessage("crash");
    await until(context, () => messages.includes("backup thread failed; restarting it"));
  }
  assert.equal((await Engine.restore({ from, dataDir: at("restored") })).keys, 3);
});

for (const fault of ["slow", "full", "unreachable"] as const) {
  /** @guarantee continuous-backup */
  test(`a bucket that is ${fault} neither blocks writes nor fills the disk`, { timeout }, async (context) => {
    const { members, put, backedUp, findUploader, verify } = await startCluster(context, 1);
    const { s3, dataDir, url, status, program } = await findUploader("first");
    const diskBytes = (): number =>
      (readdirSync(dataDir, { recursive: true }) as string[])
        .map((name) => statSync(path.join(dataDir, name), { throwIfNoEntry: false })?.size ?? 0)
        .reduce((sum, size) => sum + size, 0);
    s3.fault = fault;
    const value = new Uint8Array(1 << 20);
    let [revision, maxDiskBytes] = [0, 0];
    for (let written = 0; written < 640; written += 8) {
      revision = Math.max(...(await Promise.all(Array.from({ length: 8 }, () => put("big", value)))));
      assert.equal((await run(["compact", String(revision), "--endpoints", url])).code, 0);
      maxDiskBytes = Math.max(maxDiskBytes, diskBytes());
    }
    context.diagnostic(`at most ${maxDiskBytes >> 20} MiB on disk`);
    assert.ok(maxDiskBytes < 400 << 20, `${maxDiskBytes} bytes on disk`);
    await until(context, async () => /backup is failing/.test(await status()));
    await program.waitForOutput(/backup failed; retrying/);
    assert.ok(await members[0]!.isBackedUp(2));
    s3.fault = undefined;
    await backedUp(revision);
    await until(context, async () => !/backup is failing/.test(await status()));
    assert.match(await verify(), new RegExp(`then a gap, then \\d+ to ${revision}\n`));
  });
}
