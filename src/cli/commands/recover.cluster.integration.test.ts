/**
 * Tests disaster recovery with real servers: a cluster is rebuilt from one disk after the others
 * are lost.
 */
import assert from "node:assert/strict";
import { renameSync, rmSync } from "node:fs";
import path from "node:path";
import { test } from "node:test";
import { setTimeout } from "node:timers/promises";
import { freePorts } from "../../host/node-free-ports.ts";
import { SURVIVOR_STEP } from "../../node/survivor.ts";
import { EXIT } from "../exit.ts";
import { Program, temporaryDirectory } from "../test/processes.ts";
import { run } from "../test/world.ts";

const NAMES = ["n1", "n2", "n3"] as const;
const isReady = /ready to serve client requests/;
const base64 = (text: string): string => Buffer.from(text).toString("base64");

/** Puts a key and returns the revision, or undefined if the write is not acknowledged. */
async function put(client: string, key: string, value: string): Promise<number | undefined> {
  try {
    const body = JSON.stringify({ key: base64(key), value: base64(value) });
    const answer = await fetch(`http://${client}/v3/kv/put`, { method: "POST", body });
    if (!answer.ok) return undefined;
    return Number(((await answer.json()) as { header: { revision: string } }).header.revision);
  } catch {
    return undefined;
  }
}

test(
  "after two of three disks are lost under load, the survivor forms a new cluster with all its data, and others join",
  { timeout: 240_000 },
  async (context) => {
    const directory = temporaryDirectory(context);
    const ports = await freePorts(7);
    const peers = NAMES.map((_, i) => `http://127.0.0.1:${ports[i]}`);
    const clients = NAMES.map((_, i) => `127.0.0.1:${ports[3 + i]}`);
    const dataOf = (i: number): string => path.join(directory, NAMES[i]!);
    const list = ["--initial-cluster", NAMES.map((name, i) => `${name}=${peers[i]}`).join(",")];
    const start = (i: number, args: readonly string[], { data = dataOf(i), peer = peers[i]! } = {}): Program => {
      const urls = ["--listen-client-urls", `http://${clients[i]}`, "--listen-peer-urls", peer];
      return new Program(context, ["serve", "--name", NAMES[i]!, "--data-dir", data, ...urls, ...args]);
    };
    const end = async ({ child, ended }: Program, signal: "SIGKILL" | "SIGTERM"): Promise<void> => {
      child.kill(signal);
      await ended;
    };
    const members = NAMES.map((_, i) => start(i, list));
    await Promise.all(members.map((member) => member.said(isReady)));

    const acknowledged = new Map<string, string>();
    let revision = 0;
    let isOver = false;
    const writers = Array.from({ length: 8 }, async (_, writer) => {
      for (let i = 0; !isOver; i++) {
        const key = `w/${writer}/${i % 50}`;
        const at = await put(clients[2]!, key, String(i));
        if (at !== undefined) acknowledged.set(key, String(i));
        // An unacknowledged write may still be on disk, so stop using its key.
        else return void acknowledged.delete(key);
        revision = Math.max(revision, at);
      }
    });
    while (revision < 300) await setTimeout(10);
    await Promise.all([end(members[0]!, "SIGKILL"), end(members[1]!, "SIGKILL")]);
    rmSync(dataOf(0), { recursive: true });
    const oldDisk = path.join(directory, "old");
    renameSync(dataOf(1), oldDisk);

    const inUse = await run(["recover", "--inspect", dataOf(2)]);
    assert.equal(inUse.code, EXIT.refused);
    assert.match(inUse.stderr, /is in use by process \d+/);
    isOver = true;
    await end(members[2]!, "SIGTERM");
    await Promise.all(writers);

    const inspected = await run(["recover", "--inspect", dataOf(2), oldDisk]);
    assert.match(inspected.stdout, /is the best\.\nThis is a majority of the voters: start them/, inspected.stderr);
    const alone = await run(["recover", "--inspect", dataOf(2), "--output", "json"]);
    const { survivors, missing } = JSON.parse(alone.stdout) as {
      readonly survivors: readonly { readonly clusterId: string; readonly revision: number }[];
      readonly missing: readonly { readonly name: string }[];
    };
    assert.deepEqual(
      missing.map(({ name }) => name),
      ["n1", "n2"],
    );
    assert.ok(survivors[0]!.revision >= revision, `${survivors[0]!.revision} after ${revision}`);
    const unasked = await run(["recover", "--from-survivor", dataOf(2)]);
    assert.equal(unasked.code, EXIT.usage);
    assert.match(unasked.stderr, /no terminal to ask at/);
    const recovered = await run(["recover", "--from-survivor", dataOf(2), "--yes"]);
    assert.equal(recovered.code, EXIT.done, recovered.stderr);
    assert.match(recovered.stderr, /These voters are not here: n1, n2\./);

    // The survivor's configuration needs no change.
    const survivor = start(2, list);
    await survivor.said(isReady);
    const { stdout } = await run(["get", "w/", "--prefix", "--output", "json", "--endpoints", clients[2]!]);
    const { kvs } = JSON.parse(stdout) as { readonly kvs: readonly { readonly key: string; readonly value: string }[] };
    const found = new Map(kvs.map(({ key, value }) => [key, value]));
    for (const [key, value] of acknowledged) assert.equal(found.get(key), value, key);
    assert.ok(acknowledged.size > 50, `${acknowledged.size} keys`);
    assert.ok((await put(clients[2]!, "after", "1"))! > revision + SURVIVOR_STEP - 1);

    const joined = [start(0, [...list, "--initial-cluster-state", "existing"]), start(1, ["--join", peers[2]!])];
    await Promise.all(joined.map((member) => member.said(isReady)));
    const voters = async (): Promise<number> =>
      (await run(["member", "list", "--endpoints", clients[2]!])).stdout.split("\n").filter((line) => / voter /.test(line))
        .length;
    while ((await voters()) < 3) await setTimeout(50);
    assert.equal((await run(["get", "after", "--print-value-only", "--endpoints", clients[0]!])).stdout, "1\n");

    await end(joined[1]!, "SIGKILL");
    const returned = start(1, list, { data: oldDisk });
    await returned.said(/whose majority was lost\. This one has taken its place: join it with an empty data directory/);
    assert.equal(await put(clients[1]!, "from the past", "1"), undefined);
    assert.equal(await voters(), 3);
    await end(returned, "SIGKILL");

    const forced = start(1, ["--force-new-cluster"], { data: oldDisk, peer: `http://127.0.0.1:${ports[6]}` });
    await forced.said(/force-new-cluster has made a new cluster of this member alone/);
    await forced.said(isReady);
    const at = await put(clients[1]!, "forced", "1");
    await end(forced, "SIGKILL");
    const again = start(1, ["--force-new-cluster"], { data: oldDisk, peer: `http://127.0.0.1:${ports[6]}` });
    await again.said(/force-new-cluster changes nothing/);
    await again.said(isReady);
    assert.equal(await put(clients[1]!, "forced", "2"), at! + 1);
  },
);
