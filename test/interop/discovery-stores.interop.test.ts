/** @guarantee discovery */
/** Discovery against the real S3 servers that the guide names: it works with some, and rejects the others. */
import assert from "node:assert/strict";
import path from "node:path";
import { test, type TestContext } from "node:test";
import type { EngineOptions } from "d-engine";
import { resolveBucketAddress } from "../../src/backup/buckets/bucket-environment.ts";
import type { Bucket } from "../../src/backup/buckets/bucket.ts";
import { openBucket } from "../../src/backup/buckets/open-bucket.ts";
import { CliProcess } from "../../src/cli/test/processes.ts";
import { StoreProbe } from "../../src/discovery/ledger/store-probe.ts";
import { createNodeClock } from "../../src/host/time/node-clock.ts";
import { freePorts } from "../../src/host/network/node-free-ports.ts";
import { createNodeRandom } from "../../src/host/node-random.ts";
import { repoPath } from "../support/paths.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";
import { expectServing, linesOf, stop, type ReplicaProcess } from "./discovery-replicas.ts";
import { skipWithout, startS3Server, type S3Server } from "./s3-servers.ts";

const clock = createNodeClock();

function connect(context: TestContext, { url, keys }: S3Server): Bucket {
  const bucket = openBucket(resolveBucketAddress(url), async () => keys, clock);
  context.after(() => bucket.close());
  return bucket;
}

/** Each probe has new connections, as in a new process. */
async function probe(context: TestContext, server: S3Server, times: number): Promise<readonly (string | undefined)[]> {
  const flaws = [];
  const startedAt = clock.now();
  for (let count = 0; count < times; count++)
    flaws.push(await new StoreProbe({ bucket: connect(context, server), clock, random: createNodeRandom() }).run());
  context.diagnostic(`a probe takes ${Math.round((clock.now() - startedAt) / times)} ms`);
  return flaws;
}

async function copyObjects(context: TestContext, from: S3Server, to: S3Server): Promise<void> {
  const [source, target] = [connect(context, from), connect(context, to)];
  const names: string[] = [];
  await source.list("", ({ name }) => names.push(name));
  for (const name of names) await target.create(name, (await source.get(name))!);
}

/** A slot is a data directory and a port. */
async function createDeployment(context: TestContext) {
  const root = temporaryDirectory();
  const ports = await freePorts(5);
  const all: ReplicaProcess[] = [];
  const start = ({ url, keys }: S3Server, ...slots: readonly number[]): readonly ReplicaProcess[] =>
    slots.map((slot) => {
      const options: EngineOptions = {
        dataDir: path.join(root, `data-${slot}`),
        role: "voter",
        discovery: url,
        backup: { url },
        peer: { listen: `127.0.0.1:${ports[slot]}`, joinKey: "k".repeat(32) },
        // An overloaded test machine needs longer than a production one.
        closeTimeoutMs: 60_000,
      };
      const program = new CliProcess(context, [JSON.stringify(options)], {
        command: [process.execPath, repoPath("test/interop/discovery-process.ts")],
        environment: { AWS_ACCESS_KEY_ID: keys.accessKeyId, AWS_SECRET_ACCESS_KEY: keys.secretAccessKey },
      });
      all.push({ program });
      return all.at(-1)!;
    });
  return { all, start };
}

async function kill(replicas: readonly ReplicaProcess[]): Promise<void> {
  for (const { program } of replicas) program.child.kill("SIGKILL");
  for (const { program } of replicas) await program.exited;
}

async function expectPair(replicas: readonly ReplicaProcess[], acknowledged: readonly string[]): Promise<string> {
  const cluster = await expectServing(replicas, acknowledged);
  for (const { program } of replicas) await program.waitForOutput(/^redundant$/m);
  return cluster;
}

async function expectRejected(replicas: readonly ReplicaProcess[], reason: RegExp): Promise<void> {
  for (const { program } of replicas) {
    await program.waitForOutput(/UNSUPPORTED|^ready /m);
    assert.equal(program.stdout, "", "the replica served");
    assert.equal(await program.exited, 1);
    assert.match(program.stderr, reason);
  }
}

for (const name of ["MinIO", "SeaweedFS 4.18"] as const) {
  test(`discovery works with ${name}`, { skip: skipWithout(name) }, async (context) => {
    const server = await startS3Server(context, name);
    const withPrefix = (prefix: string): S3Server => ({ ...server, url: server.url.replace("/app?", `/${prefix}?`) });

    await context.test("every probe passes", async (context) => {
      assert.deepEqual(new Set(await probe(context, server, 5)), new Set([undefined]));
    });

    await context.test("replicas that start together bootstrap once, seal once, and have one successor", async (context) => {
      const { all, start } = await createDeployment(context);
      const first = start(withPrefix("together"), 0, 1, 2);
      const cluster = await expectServing(first, []);
      await stop(first);
      assert.equal(first.filter(({ program }) => program.stderr.includes("sealed the backup")).length, 1);
      const acknowledged = linesOf(all, "put");
      assert.notEqual(await expectServing(start(withPrefix("together"), 0, 3, 4), acknowledged), cluster);
    });

    await context.test("a pair fails over after its bucket was moved", async (context) => {
      const { all, start } = await createDeployment(context);
      const pair = start(withPrefix("old"), 0, 1);
      const cluster = await expectPair(pair, []);
      await kill(pair);
      await copyObjects(context, withPrefix("old"), withPrefix("new"));
      let acknowledged = linesOf(all, "put");
      const [victim, survivor] = start(withPrefix("new"), 0, 1);
      assert.equal(await expectPair([victim!, survivor!], acknowledged), cluster);
      await kill([victim!]);
      await survivor!.program.waitForOutput(/the store has broken the tie/);
      const count = Number(/\/(\d+) /.exec(linesOf([survivor!], "put").at(-1)!)![1]);
      await survivor!.program.waitForOutput(new RegExp(`^put \\S+/${count + 10} `, "m"));
      acknowledged = linesOf(all, "put");
      assert.equal(await expectServing(start(withPrefix("new"), 2), acknowledged), cluster);
    });
  });
}

for (const [name, flaw] of [
  ["SeaweedFS 4.09", /accepts both of two overlapping conditional writes/],
  ["Garage", /ignores conditional writes/],
  ["rclone", /ignores conditional writes/],
] as const) {
  test(`discovery rejects ${name}, also after a move to it`, { skip: skipWithout(name, "MinIO") }, async (context) => {
    const [server, minio] = await Promise.all([startS3Server(context, name), startS3Server(context, "MinIO")]);
    for (const found of await probe(context, server, 40)) assert.match(String(found), flaw);
    const { all, start } = await createDeployment(context);
    await expectRejected(start(server, 3, 4), flaw);

    const pair = start(minio, 0, 1);
    const cluster = await expectPair(pair, []);
    await kill(pair);
    await copyObjects(context, minio, server);
    await expectRejected(start(server, 0, 1, 2), flaw);
    const acknowledged = linesOf(all, "put");
    assert.equal(await expectServing(start(minio, 0, 1), acknowledged), cluster);
  });
}
