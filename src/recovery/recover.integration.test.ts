/** Tests recovering a new cluster from one member's data, and the state that it starts with. */
import assert from "node:assert/strict";
import { cpSync, mkdtempSync, readdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { describe, test } from "node:test";
import { Engine, EngineError, type EngineOptions } from "../index.ts";
import { until } from "../host/test/until.ts";
import { createNodeFileSystem } from "../host/files/node-file-system.ts";
import { encodeIdentity } from "../node/membership/identity/identity.ts";
import { saveIdentity } from "../storage/identity-file.ts";
import { RECOVERY_REVISION_BUMP } from "../node/limits.ts";
import { replaceMember } from "../storage/member-replacement.ts";
import { fileSystemKilledAfter, KILLED } from "../storage/test/crashing-file-system.ts";
import { readMemberIdentity } from "../member/member-identity.ts";
import { compareRecoveryCandidates, inspectRecoveryCandidate, recoverWithConfirmation } from "./recover.ts";
import { temporaryDirectory } from "../../test/support/temporary-directory.ts";
import { freeAddresses } from "../host/test/free-addresses.ts";

const root = temporaryDirectory();
let directories = 0;
const newDirectory = (): string => join(root, String((directories += 1)));

const open = (dataDir: string, options: Partial<EngineOptions> = {}): Promise<Engine> =>
  Engine.open({ dataDir, thread: "inline", ...options });

/** Creates a member with keys, history and a lease. */
async function createMember(
  dataDir: string,
  options: Partial<EngineOptions> = {},
): Promise<{ readonly revision: number; readonly lease: string }> {
  const engine = await open(dataDir, { name: "one", ...options });
  const lease = await engine.lease({ ttlMs: 60_000, keepAlive: false });
  for (let i = 0; i < 20; i++) await engine.put(`k/${i}`, `v${i}`);
  await engine.put("leased", "x", { lease });
  await engine.put("timed", "y", { ttlMs: 60_000 });
  await engine.delete("k/3");
  const { revision } = await engine.maintenance.status();
  await engine.close();
  return { revision, lease: lease.id };
}

const hasCode =
  (code: string, message: RegExp) =>
  (error: unknown): boolean =>
    EngineError.is(error) && error.code === code && message.test(error.message);

describe("Engine.recover", () => {
  for (const store of ["segments", "memory"] as const) {
    /** @guarantee disaster-recovery */
    test(`creates a new cluster with all data and leases, and higher revisions, from a member with the store ${store}`, async () => {
      const from = newDirectory();
      const old = await createMember(from, { recordStore: store });
      const before = readMemberIdentity(from)!;
      const startedAt = Date.now();
      const result = await Engine.recover({ from });
      assert.ok(result.revision >= startedAt * 1_000 && result.revision <= Date.now() * 1_000, "the revision is the time");
      assert.equal(result.keys, 21);
      assert.notEqual(result.clusterId, before.clusterId);
      assert.equal(readMemberIdentity(result.oldDataDir)!.clusterId, before.clusterId, "the old member is kept");
      const engine = await open(from, { recordStore: store });
      assert.equal(engine.name, "one");
      assert.equal((await engine.get("k/7"))?.text(), "v7");
      assert.equal(await engine.get("k/3"), undefined);
      assert.equal((await engine.get("leased"))?.lease, old.lease);
      const timed = (await engine.get("timed"))!.lease!;
      const { revision } = await engine.put("again", "z", { ttlMs: 60_000 });
      assert.equal(revision, result.revision + 1);
      const again = (await engine.get("again"))!.lease!;
      assert.ok(
        BigInt(`0x${again}`) - BigInt(`0x${timed}`) >= BigInt(RECOVERY_REVISION_BUMP) << 16n,
        `${again} must be far above ${timed}`,
      );
      await assert.rejects(engine.get("k/7", { revision: old.revision + 5 }), hasCode("COMPACTED", /./));
      await engine.close();
    });
  }

  /** @guarantee disaster-recovery */
  test("loses neither member if interrupted: no engine opens in between, and a second call finishes the job", async () => {
    const template = newDirectory();
    await createMember(template);
    const { clusterId } = await Engine.recover({ from: template, dataDir: join(template, "recovered") });
    let rejected = 0;
    for (let changes = 0, isComplete = false; !isComplete; changes += 2) {
      const from = newDirectory();
      cpSync(template, from, { recursive: true });
      const next = join(from, "recovered");
      try {
        replaceMember(fileSystemKilledAfter(changes), { directory: from, next, archive: join(from, `before-${clusterId}`) });
        isComplete = true;
      } catch (error) {
        assert.equal((error as Error).message, KILLED);
      }
      // Opening in between must not damage the existing files.
      const outcome = await open(from).catch((error: unknown) => error);
      if (outcome instanceof Error) {
        assert.ok(EngineError.is(outcome, "CORRUPT"), String(outcome));
        rejected++;
      } else {
        assert.equal((await (outcome as Engine).get("k/7"))?.text(), "v7");
        await (outcome as Engine).close();
      }
      const { oldDataDir, revision } = await Engine.recover({ from });
      assert.ok(revision > RECOVERY_REVISION_BUMP);
      for (const directory of [from, oldDataDir]) {
        const engine = await open(directory);
        assert.equal((await engine.get("k/7"))?.text(), "v7");
        await engine.close();
      }
    }
    assert.ok(rejected >= 2, `${rejected} opens were rejected`);
  });

  test("needs no configuration change afterward, and empty members of the old list are told to join", async () => {
    const from = newDirectory();
    await createMember(from);
    await Engine.recover({ from });
    const bootstrap = await freeAddresses(["one", "two", "three"]);
    const engine = await open(from, { name: "one", bootstrap, peer: { listen: bootstrap["one"]! } });
    await engine.waitReady({ timeoutMs: 20_000 });
    for await (const { members } of engine.watchMembers()) {
      assert.equal(members.length, 1);
      if (members[0]!.peerAddress === bootstrap["one"]) break;
    }
    const messages: string[] = [];
    const two = await open(newDirectory(), {
      name: "two",
      bootstrap,
      peer: { listen: bootstrap["two"]! },
      log: ({ fields }) => messages.push(String(fields?.["peerReason"])),
    });
    await until(() =>
      messages.some((text) =>
        /^this member belongs to cluster [0-9a-f]{16}, .* surviving member of a lost cluster\. Join it$/.test(text),
      ),
    );
    await two.close();
    await engine.close();
  });

  test("can leave the old directory untouched and create the new member in another", async () => {
    const from = newDirectory();
    const dataDir = newDirectory();
    await createMember(from);
    const files = readdirSync(from).filter((name) => !name.endsWith(".log"));
    const { oldDataDir } = await Engine.recover({ from, dataDir });
    assert.equal(oldDataDir, from);
    assert.deepEqual(
      readdirSync(from).filter((name) => !name.endsWith(".log")),
      files,
    );
    for (const directory of [from, dataDir]) {
      const engine = await open(directory);
      assert.equal((await engine.get("k/7"))?.text(), "v7");
      await engine.close();
    }
  });

  /** @guarantee disaster-recovery */
  test("rejects a directory that is in use, has no member, or is not empty", async () => {
    const from = newDirectory();
    const engine = await open(from);
    await assert.rejects(Engine.recover({ from }), hasCode("IN_USE", /in use by this process/));
    await engine.close();
    await assert.rejects(Engine.recover({ from: newDirectory() }), hasCode("INVALID_ARGUMENT", /directory .* does not exist/));
    await assert.rejects(
      Engine.recover({ from: mkdtempSync(join(root, "empty-")) }),
      hasCode("INVALID_ARGUMENT", /contains no member/),
    );
    const dataDir = mkdtempSync(join(root, "full-"));
    writeFileSync(join(dataDir, "file"), "");
    await assert.rejects(Engine.recover({ from, dataDir }), hasCode("INVALID_ARGUMENT", /is not empty/));
    assert.equal(await recoverWithConfirmation({ from }, () => Promise.resolve(false)), undefined);
    await (await open(from)).close();
  });

  test("inspecting copies of the old directory shows which is the most up to date", async () => {
    const from = newDirectory();
    const behind = newDirectory();
    const { revision } = await createMember(from);
    cpSync(from, behind, { recursive: true });
    const engine = await open(from);
    await engine.put("last", "1");
    await engine.close();
    const earliest = Date.now() - 600_000;
    const reports = await Promise.all([inspectRecoveryCandidate(behind), inspectRecoveryCandidate(from)]);
    assert.equal(reports[0].revision, revision);
    assert.equal(reports[1].revision, revision + 1);
    assert.ok(reports[1].lastEntryAt! > earliest && reports[1].lastEntryAt! <= Date.now() + 1_000);
    const { best, missing, hasQuorum } = compareRecoveryCandidates(reports);
    assert.equal(best.directory, from);
    assert.deepEqual([missing, hasQuorum], [[], true]);
    const fileSystem = createNodeFileSystem();
    saveIdentity(fileSystem, from, encodeIdentity({ ...readMemberIdentity(from)!, isDiverged: true }));
    const diverged = await inspectRecoveryCandidate(from);
    assert.match(diverged.warning!, /diverged from the majority/);
    assert.equal(compareRecoveryCandidates([diverged, reports[0]]).best.directory, behind);
    const other = newDirectory();
    await createMember(other);
    const foreign = await inspectRecoveryCandidate(other);
    assert.throws(
      () => compareRecoveryCandidates([...reports, foreign]),
      hasCode("INVALID_ARGUMENT", /belong to different clusters/),
    );
  });
});
