/**
 * Tests disaster recovery with real servers: a cluster is rebuilt from one disk after the others
 * are lost.
 */
import assert from "node:assert/strict";
import { renameSync, rmSync } from "node:fs";
import path from "node:path";
import { test } from "node:test";
import { setTimeout } from "node:timers/promises";
import { freePorts } from "../../host/network/node-free-ports.ts";
import { RECOVERY_REVISION_BUMP } from "../../node/limits.ts";
import { EXIT } from "../exit.ts";
import { CliProcess } from "../test/processes.ts";
import { run } from "../test/run-cli.ts";
import { temporaryDirectory } from "../../../test/support/temporary-directory.ts";

const NAMES = ["n1", "n2", "n3"] as const;
const READY = /ready to serve client requests/;
const base64 = (text: string): string => Buffer.from(text).toString("base64");

/** Puts a key and returns the revision, or undefined if the write is not acknowledged. */
async function put(client: string, key: string, value: string): Promise<number | undefined> {
  try {
    const body = JSON.stringify({ key: base64(key), value: base64(value) });
    const response = await fetch(`http://${client}/v3/kv/put`, { method: "POST", body });
    if (!response.ok) return undefined;
    return Number(((await response.json()) as { header: { revision: string } }).header.revision);
  } catch {
    return undefined;
  }
}

/**
 * @guarantee disaster-recovery
 *
 * A cluster can be recovered from a single surviving disk.
 *
 * `Engine.recover`, `d-engine recover` and `--force-new-cluster` create a new cluster from one member's data.
 * The new cluster has all the keys and leases on that disk, and therefore every write that this member
 * acknowledged before it was closed. Its revisions and lease IDs start far beyond the old ones. The old files
 * are kept, and a crash during recovery loses neither the old member nor the new one.
 *
 * Exceptions:
 *
 * - Data that existed only on the lost members is lost.
 * - If a majority of the old members returns, the old cluster resumes, causing split brain: the two clusters
 *   reject each other's members, but each serves its own clients.
 */
test(
  "after two of three disks are lost under load, the survivor forms a new cluster with all its data, and others join",
  { timeout: 240_000 },
  async (context) => {
    const directory = temporaryDirectory();
    const ports = await freePorts(7);
    const peers = NAMES.map((_, i) => `http://127.0.0.1:${ports[i]}`);
    const clients = NAMES.map((_, i) => `127.0.0.1:${ports[3 + i]}`);
    const dataDirOf = (i: number): string => path.join(directory, NAMES[i]!);
    const list = ["--initial-cluster", NAMES.map((name, i) => `${name}=${peers[i]}`).join(",")];
    const start = (i: number, args: readonly string[], { data = dataDirOf(i), peer = peers[i]! } = {}): CliProcess => {
      const urls = ["--listen-client-urls", `http://${clients[i]}`, "--listen-peer-urls", peer];
      return new CliProcess(context, ["serve", "--name", NAMES[i]!, "--data-dir", data, ...urls, ...args]);
    };
    const stop = async ({ child, exited }: CliProcess, signal: "SIGKILL" | "SIGTERM"): Promise<void> => {
      child.kill(signal);
      await exited;
    };
    const members = NAMES.map((_, i) => start(i, list));
    await Promise.all(members.map((member) => member.waitForOutput(READY)));

    const acknowledged = new Map<string, string>();
    let revision = 0;
    let isDone = false;
    const writers = Array.from({ length: 8 }, async (_, writer) => {
      for (let i = 0; !isDone; i++) {
        const key = `w/${writer}/${i % 50}`;
        const putRevision = await put(clients[2]!, key, String(i));
        if (putRevision !== undefined) acknowledged.set(key, String(i));
        // An unacknowledged write may still be on disk, so stop using its key.
        else return void acknowledged.delete(key);
        revision = Math.max(revision, putRevision);
      }
    });
    while (revision < 300) await setTimeout(10);
    await Promise.all([stop(members[0]!, "SIGKILL"), stop(members[1]!, "SIGKILL")]);
    rmSync(dataDirOf(0), { recursive: true });
    const oldDisk = path.join(directory, "old");
    renameSync(dataDirOf(1), oldDisk);

    const inUse = await run(["survivor", "inspect", dataDirOf(2)]);
    assert.equal(inUse.code, EXIT.rejected);
    assert.match(inUse.stderr, /is in use by process \d+/);
    isDone = true;
    await stop(members[2]!, "SIGTERM");
    await Promise.all(writers);

    const inspected = await run(["survivor", "inspect", dataDirOf(2), oldDisk]);
    assert.match(inspected.stdout, /is the best to recover from\.\nThese members form a quorum: start them/, inspected.stderr);
    const alone = await run(["survivor", "inspect", dataDirOf(2), "--output", "json"]);
    const { survivors, missing } = JSON.parse(alone.stdout) as {
      readonly survivors: readonly { readonly clusterId: string; readonly revision: number }[];
      readonly missing: readonly { readonly name: string }[];
    };
    assert.deepEqual(
      missing.map(({ name }) => name),
      ["n1", "n2"],
    );
    assert.ok(survivors[0]!.revision >= revision, `${survivors[0]!.revision} after ${revision}`);
    const unconfirmed = await run(["recover", "--from-survivor", dataDirOf(2)]);
    assert.equal(unconfirmed.code, EXIT.usage);
    assert.match(unconfirmed.stderr, /cannot prompt for confirmation without a terminal/);
    const recovered = await run(["recover", "--from-survivor", dataDirOf(2), "--yes"]);
    assert.equal(recovered.code, EXIT.ok, recovered.stderr);
    assert.match(recovered.stderr, /Missing voters: n1, n2\./);

    // The survivor's configuration needs no change.
    const survivor = start(2, list);
    await survivor.waitForOutput(READY);
    const { stdout } = await run(["get", "w/", "--prefix", "--output", "json", "--endpoints", clients[2]!]);
    const { kvs } = JSON.parse(stdout) as { readonly kvs: readonly { readonly key: string; readonly value: string }[] };
    const stored = new Map(kvs.map(({ key, value }) => [key, value]));
    for (const [key, value] of acknowledged) assert.equal(stored.get(key), value, key);
    assert.ok(acknowledged.size > 50, `${acknowledged.size} keys`);
    assert.ok((await put(clients[2]!, "after", "1"))! > revision + RECOVERY_REVISION_BUMP - 1);

    const joined = [start(0, [...list, "--initial-cluster-state", "existing"]), start(1, ["--join", peers[2]!])];
    await Promise.all(joined.map((member) => member.waitForOutput(READY)));
    const voters = async (): Promise<number> =>
      (await run(["member", "list", "--endpoints", clients[2]!])).stdout.split("\n").filter((line) => / voter /.test(line))
        .length;
    while ((await voters()) < 3) await setTimeout(50);
    assert.equal((await run(["get", "after", "--print-value-only", "--endpoints", clients[0]!])).stdout, "1\n");

    await stop(joined[1]!, "SIGKILL");
    const returned = start(1, list, { data: oldDisk });
    await returned.waitForOutput(/which lost its quorum and was replaced by this one: join with an empty data directory/);
    assert.equal(await put(clients[1]!, "from the past", "1"), undefined);
    assert.equal(await voters(), 3);
    await stop(returned, "SIGKILL");

    const forced = start(1, ["--force-new-cluster"], { data: oldDisk, peer: `http://127.0.0.1:${ports[6]}` });
    await forced.waitForOutput(/force-new-cluster created a new single-member cluster/);
    await forced.waitForOutput(READY);
    const putRevision = await put(clients[1]!, "forced", "1");
    await stop(forced, "SIGKILL");
    const restarted = start(1, ["--force-new-cluster"], { data: oldDisk, peer: `http://127.0.0.1:${ports[6]}` });
    await restarted.waitForOutput(/force-new-cluster is ignored/);
    await restarted.waitForOutput(READY);
    assert.equal(await put(clients[1]!, "forced", "2"), putRevision! + 1);
  },
);
