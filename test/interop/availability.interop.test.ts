/** Servers with default settings and a SeaweedFS bucket, killed without warning. The simulator covers the rarer cases. */
import assert from "node:assert/strict";
import { existsSync, mkdirSync, readdirSync } from "node:fs";
import path from "node:path";
import { describe, test, type TestContext } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { connect, type RemoteClient } from "d-engine/client";
import { CliProcess } from "../../src/cli/test/processes.ts";
import { run } from "../../src/cli/test/run-cli.ts";
import { freePorts } from "../../src/host/network/node-free-ports.ts";
import { until } from "../../src/host/test/until.ts";
import { repoPath } from "../support/paths.ts";
import { S3_KEYS, seaweedArguments } from "../support/seaweedfs.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";

const { S3_SEAWEEDFS } = process.env;
const skip = S3_SEAWEEDFS === undefined && "requires SeaweedFS";
const WAIT_MS = 150_000;

interface Replica {
  readonly program: CliProcess;
  readonly endpoint: string;
  readonly dataDir: string;
}

const ports = skip ? [] : [...(await freePorts(80))];

async function createDeployment(context: TestContext) {
  const root = temporaryDirectory();
  const s3Ports = ports.splice(0, 8);
  mkdirSync(path.join(root, "store"));
  const bucket = new CliProcess(context, seaweedArguments(root, s3Ports), { command: [S3_SEAWEEDFS!], cwd: root });
  const endpoint = `http://127.0.0.1:${s3Ports[0]}`;
  const setup = [process.execPath, repoPath("test/interop/discovery-bucket-process.ts"), `${endpoint}/bucket`];
  assert.equal(await new CliProcess(context, [], { command: setup }).exited, 0);
  const url = `s3://bucket/app?endpoint=${endpoint}`;
  const start = (flags: readonly string[] = [], dataDir?: string): Replica => {
    const [peer, client] = ports.splice(0, 2);
    dataDir ??= path.join(root, `data-${peer}`);
    const listeners = [`--listen-peer-urls=http://127.0.0.1:${peer}`, `--listen-client-urls=http://127.0.0.1:${client}`];
    const program = new CliProcess(
      context,
      [
        "serve",
        `--data-dir=${dataDir}`,
        `--discovery=${url}`,
        `--backup-url=${url}`,
        "--backup-synchronous-for=0",
        ...listeners,
        ...flags,
      ],
      {
        environment: { AWS_ACCESS_KEY_ID: S3_KEYS.accessKeyId, AWS_SECRET_ACCESS_KEY: S3_KEYS.secretAccessKey },
      },
    );
    return { program, endpoint: `127.0.0.1:${client}`, dataDir };
  };
  const startReady = async (...args: Parameters<typeof start>): Promise<Replica> => {
    const replica = start(...args);
    await replica.program.waitForOutput(/ready to serve/, WAIT_MS);
    return replica;
  };
  const connectTo = async (replicas: readonly Replica[]): Promise<RemoteClient> => {
    const client = await connect({ endpoints: replicas.map((replica) => replica.endpoint), timeoutMs: 30_000 });
    context.after(() => client.close());
    return client;
  };
  return { bucket, start, startReady, connectTo };
}

async function statusOf({ endpoint }: Replica): Promise<string> {
  return (await run(["status", "--endpoints", endpoint])).stdout;
}

async function untilVoters(client: RemoteClient, count: number): Promise<void> {
  for (
    const deadline = Date.now() + WAIT_MS;
    (await client.listMembers()).members.filter(({ role }) => role === "voter").length !== count;
    await sleep(100)
  )
    assert.ok(Date.now() < deadline, `there are not ${count} voters`);
}

async function kill({ program }: Replica): Promise<void> {
  program.child.kill("SIGKILL");
  await program.exited;
}

describe("unattended operation", { skip, concurrency: true }, () => {
  /** @guarantee pairs */
  test("a pair survives the loss of either replica and of the bucket, with a client's lock, watch and pending calls", async (context) => {
    const { bucket, startReady, connectTo } = await createDeployment(context);
    const [leader, follower] = [await startReady(), await startReady()];
    const client = await connectTo([leader, follower]);
    await untilVoters(client, 2);
    const lock = await client.lock("locks/held");
    const watched: number[] = [];
    const watch = async (): Promise<void> => {
      for await (const batch of client.watch("count", { fromRevision: 1 }))
        if (batch.kind === "events")
          watched.push(...batch.events.map((event) => (event.kind === "put" ? Number(event.kv.text()) : -1)));
    };
    void watch().catch(() => {}); // Closing the client ends it.
    let count = 0;
    const expectService = async (fault: () => Promise<unknown> | boolean): Promise<void> => {
      const pending = Array.from({ length: 20 }, () => client.increment("count"));
      const startedAt = performance.now();
      await fault();
      await Promise.all(pending);
      assert.equal(await client.increment("count"), (count += 21));
      context.diagnostic(`paused for ${Math.round(performance.now() - startedAt)} ms`);
    };
    await expectService(() => bucket.child.kill("SIGSTOP"));
    bucket.child.kill("SIGCONT");
    await expectService(() => kill(leader));
    assert.match(await statusOf(follower), /writes are on one disk only/);
    const replacement = await startReady();
    await untilVoters(client, 2);
    await expectService(() => replacement.program.child.kill("SIGSTOP"));
    replacement.program.child.kill("SIGCONT");
    await untilVoters(client, 2);
    await expectService(() => kill(replacement));
    for (const deadline = Date.now() + WAIT_MS; watched.length < count && Date.now() < deadline;) await sleep(50);
    assert.deepEqual(
      watched,
      Array.from({ length: count }, (_, at) => at + 1),
    );
    assert.equal(lock.signal.aborted, false);
  });

  test("a bad rollout, and then a rollout that never closes, leave the cluster serving", async (context) => {
    const { start, startReady, connectTo } = await createDeployment(context);
    const first = await startReady();
    const bad = await Promise.all([startReady(), startReady()]);
    await Promise.all(bad.map(kill));
    let client = await connectTo([first]);
    assert.equal(await client.increment("count"), 1);
    const replicas = [first, await startReady(["--name=app"])];
    replicas.push(await startReady(["--name=app"]));
    assert.match(await statusOf(replicas[2]!), /learner app-\S+ is on probation/);
    await untilVoters(client, 3);
    for (const count of [2, 3, 4]) {
      replicas.push(await startReady());
      await kill(replicas.shift()!);
      client = await connectTo(replicas);
      assert.equal(await client.increment("count"), count);
    }
    const { clusterId } = await client.maintenance.status();
    await start([`--abandon-cluster=${clusterId}`]).program.waitForOutput(/ready to serve/, WAIT_MS);
    assert.equal(await client.increment("count"), 5);
  });

  /** @guarantee automatic-recovery */
  test("with if-quorum-lost recover, the loss of a majority is repaired from the survivor's copy", async (context) => {
    const { startReady, connectTo } = await createDeployment(context);
    const flags = ["--if-quorum-lost=recover", "--backup-interval=1h"];
    const [survivor, ...others] = [await startReady(flags), await startReady(flags), await startReady(flags)] as const;
    const client = await connectTo([survivor]);
    await untilVoters(client, 3);
    const { revision } = await client.put("last", "write");
    const killedAt = performance.now();
    await Promise.all(others.map(kill));
    const next = await startReady(flags);
    context.diagnostic(`recovered after ${Math.round(performance.now() - killedAt)} ms`);
    const successor = await connectTo([next]);
    assert.equal((await successor.get("last"))?.modRevision, revision);
    assert.ok((await successor.put("next", "")).revision > revision + 1e9);
    assert.match(await statusOf(next), /replaced the vanished cluster .* from a replica's copy/);
    // The survivor rejoins without a restart. Until then calls fail fast, because the outage has been long.
    await until(async () => (await client.get("next").catch(() => undefined))?.text() === "", 30_000);
    assert.ok(
      readdirSync(survivor.dataDir).some(
        (name) => name.startsWith("abandoned-") && existsSync(path.join(survivor.dataDir, name, "identity")),
      ),
    );
  });
});
