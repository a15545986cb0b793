/** Tests joining, promoting and removing members, with real connections and disks. */
import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { readdirSync } from "node:fs";
import { connect } from "node:net";
import { networkInterfaces } from "node:os";
import path from "node:path";
import { test, type TestContext } from "node:test";
import { setTimeout } from "node:timers/promises";
import { Engine, type EngineOptions, type LogRecord } from "../../index.ts";
import { MEMBER_TLS } from "../../transport/test/certificates.ts";
import { freePorts } from "../../host/network/node-free-ports.ts";
import { temporaryDirectory } from "../../../test/support/temporary-directory.ts";
import { slowTest } from "../../../test/support/depth.ts";

const root = temporaryDirectory();
let directories = 0;

/** Opens a member in a new directory, and closes it after the test. */
async function open(context: TestContext, port: number, options: Partial<EngineOptions> = {}): Promise<Engine> {
  const dataDir = path.join(root, String(++directories));
  const peer = { listen: `127.0.0.1:${port}` };
  const engine = await Engine.open({
    dataDir,
    name: `n${directories}`,
    peer,
    electionTimeoutMs: 500,
    heartbeatMs: 50,
    bootstrap: options.join === undefined || undefined,
    ...options,
  });
  context.after(() => engine.close());
  return engine;
}

async function until(condition: () => boolean | Promise<boolean>): Promise<void> {
  for (let tries = 0; !(await condition()); tries++) {
    assert.ok(tries < 1_500, "timed out waiting for the condition");
    await setTimeout(20);
  }
}

const roles = async (engine: Engine): Promise<string> =>
  (await engine.listMembers()).members
    .map(({ role }) => role)
    .toSorted()
    .join(" ");

/**
 * @guarantee wiped-voters
 *
 * A wiped voter cannot undo what it acknowledged.
 *
 * If a member loses its data directory and restarts under its old name with an empty one, its peers reject it
 * and ignore its votes and acknowledgments. It stops with INCOMPATIBLE once a majority rejects it at the same
 * time. Rejections never stop a member that still has its log. A rejection from a single member stops no one,
 * because an unrelated process may be responding at the address of a member that is down.
 *
 * A new cluster holds its first election only after the bootstrap configuration, which identifies every member's
 * data directory, is on all of its disks. Until then, any member, including the one that coordinates the
 * bootstrap, can lose its disk and start over. Only one bootstrap takes effect, and it references the disks that
 * actually exist. Each bootstrap and each directory has a random ID, so IDs are never reused, and a member of an
 * earlier cluster with the same configuration is rejected.
 *
 * Exceptions: a directory that was rolled back (docs/guarantees.md#copied-disks).
 *
 * A member added by an operator votes only after a process has claimed its slot and that process's disk is
 * recorded in the log. No other process can claim the same slot.
 *
 * To bring the member back, restore its old directory, or use `ifWiped: "replace"` to have it rejoin under a new
 * ID. The old member's votes and acknowledgments do not carry over, and the new one votes only once it has the
 * data.
 */
test("one node grows to three under write load, and the cluster continues without the first", async (context) => {
  const [p1, p2, p3] = (await freePorts(3)) as [number, number, number];
  const first = await open(context, p1);
  await first.waitReady();
  let isDone = false;
  let written = 0;
  const writing = (async () => {
    while (!isDone) await first.put(`k${written}`, String(written++));
  })();
  const join = [`127.0.0.1:${p1}`];
  const second = await open(context, p2, { join });
  await second.waitReady();
  assert.equal(await roles(first), "learner voter", "two voters would tolerate no more failures than one");
  const third = await open(context, p3, { join: [`127.0.0.1:1`, ...join] });
  await until(async () => (await roles(first)) === "voter voter voter");
  isDone = true;
  await writing;
  for (const engine of [second, third]) {
    assert.equal(engine.clusterId, first.clusterId);
    assert.equal((await engine.get(`k${written - 1}`))?.text(), String(written - 1));
  }
  const { members } = await second.cluster.remove(first.memberId);
  assert.deepEqual(members.map(({ id }) => id).toSorted(), [second.memberId, third.memberId].toSorted());
  await until(() => first.state.kind === "removed");
  await assert.rejects(first.put("a", "b"), { code: "UNAVAILABLE", details: { reason: "removed" } });
  await third.put("after", "removal");
  assert.equal((await second.get("after"))?.text(), "removal");
});

test("an initial member opens with a bootstrap list that grew with its cluster, but not with an unrelated one", async (context) => {
  const ports = await freePorts(2);
  const [a, b] = ports.map((port) => `127.0.0.1:${port}`) as [string, string];
  const identity = { name: "a", dataDir: path.join(root, "grown") };
  const first = await open(context, ports[0]!, { ...identity, bootstrap: { a } });
  await (await open(context, ports[1]!, { name: "b", join: [a] })).put("k", "v", { timeoutMs: 20_000 });
  await first.close();
  await assert.rejects(open(context, ports[0]!, { ...identity, bootstrap: { a, other: b } }), { code: "INCOMPATIBLE" });
  const reopened = await open(context, ports[0]!, { ...identity, bootstrap: { a, b } });
  assert.equal((await reopened.get("k"))?.text(), "v");
});

test("a node that has not joined yet still needs join addresses when it reopens", async (context) => {
  const [port] = (await freePorts(1)) as [number];
  const options = { dataDir: path.join(root, "alone"), name: "alone", peer: { listen: `127.0.0.1:${port}` } };
  const engine = await Engine.open({ ...options, join: ["127.0.0.1:1"] });
  await engine.close();
  for (const bootstrap of [undefined, { alone: `127.0.0.1:${port}` }])
    await assert.rejects(Engine.open({ ...options, bootstrap }), { code: "INVALID_ARGUMENT" });
  const reopened = await Engine.open({ ...options, join: ["127.0.0.1:1"] });
  context.after(() => reopened.close());
  assert.equal(reopened.state.kind, "starting");
});

test("a learner serves reads, writes, watches and leases through the leader, and can opt to stay a learner", async (context) => {
  const [p1, p2, p3] = (await freePorts(3)) as [number, number, number];
  const first = await open(context, p1);
  await first.waitReady();
  const join = [`127.0.0.1:${p1}`];
  const learner = await open(context, p2, { join, role: "learner" });
  const other = await open(context, p3, { join, role: "learner" });
  await Promise.all([learner.waitReady(), other.waitReady()]);
  const watch = learner.watch("k");
  await watch.ready();
  await learner.put("k", "v");
  assert.equal((await other.get("k"))?.text(), "v");
  const next = await watch[Symbol.asyncIterator]().next();
  assert.equal(next.value.kind, "events");
  const lease = await learner.lease({ ttlMs: 3_000 });
  await learner.put("leased", "v", { lease });
  await setTimeout(3_500);
  assert.equal(await roles(first), "learner learner voter");
  assert.equal((await first.get("leased"))?.text(), "v");
  await lease.revoke();
  const { members } = await other.cluster.promote(learner.memberId);
  assert.equal(members.find(({ id }) => id === learner.memberId)?.role, "voter");
  await other.cluster.promote(learner.memberId);
  await other.cluster.demote(learner.memberId);
  assert.equal(await roles(first), "learner learner voter");
});

/** @guarantee wiped-voters */
test("a change that risks quorum loss is rejected and has no effect", async (context) => {
  const [p1, p2, p3] = (await freePorts(3)) as [number, number, number];
  const addresses = { a: `127.0.0.1:${p1}`, b: `127.0.0.1:${p2}`, c: `127.0.0.1:${p3}` };
  const [a, b, c] = (await Promise.all(
    Object.keys(addresses).map((name, i) =>
      open(context, [p1, p2, p3][i]!, { name, bootstrap: addresses, dataDir: path.join(root, `named-${name}`) }),
    ),
  )) as [Engine, Engine, Engine];
  await Promise.all([a, b, c].map((engine) => engine.waitReady()));
  await c.close();
  await until(() => a.leader() !== undefined && b.leader() !== undefined && a.leader()!.id !== c.memberId);
  await setTimeout(600);
  const rejected = { code: "REJECTED", details: { kind: "noQuorum", reason: "only 1 of the 2 resulting voters are reachable" } };
  const problem = `c at ${addresses.c}: connection refused (ECONNREFUSED)`;
  await until(async () => (await a.maintenance.status()).peerProblems[0] === problem);
  assert.deepEqual(a.health(), { live: true, ready: true, reasons: [problem] });
  await assert.rejects(a.cluster.remove(b.memberId), rejected);
  await assert.rejects(b.cluster.remove(a.memberId), rejected);
  await assert.rejects(a.cluster.promote("0123456789abcdef"), { code: "REJECTED" });
  await assert.rejects(a.cluster.remove("nobody"), { code: "INVALID_ARGUMENT" });
  assert.equal(await roles(a), "voter voter voter");
  await a.cluster.remove(c.memberId);
  await a.cluster.remove(c.memberId);
  assert.equal(await roles(b), "voter voter");
  await until(async () => (await a.maintenance.status()).peerProblems.length === 0);

  // The other member is the cause of the quorum loss, and every error names it.
  const records: string[] = [];
  await a.close();
  await b.close();
  const alone = await open(context, p1, {
    dataDir: path.join(root, "named-a"),
    name: "a",
    log: ({ message, fields }) => records.push(`${message} ${fields["problem"]}`),
  });
  const lost = `b at ${addresses.b}: connection refused (ECONNREFUSED)`;
  const message = (summary: string): RegExp =>
    new RegExp(`^${summary}.*\\. Cannot connect to b at ${addresses.b}: connection refused`);
  const timedOut = (summary: string): object => ({ code: "TIMEOUT", message: message(summary) });
  await Promise.all([
    assert.rejects(alone.waitReady({ timeoutMs: 2_000 }), timedOut("timed out after \\d+ ms waiting for a leader")),
    assert.rejects(alone.put("k", "v", { timeoutMs: 2_000 }), timedOut("no leader accepted the write within \\d+ ms")),
    assert.rejects(alone.get("k", { timeoutMs: 2_000 }), timedOut("no response from a (leader|quorum) within \\d+ ms")),
  ]);
  assert.deepEqual(alone.health().reasons, ["noQuorum", lost]);
  const unavailable = { code: "UNAVAILABLE", message: message("no quorum for \\d+ ms") };
  await assert.rejects(alone.get("k", { timeoutMs: 300 }), unavailable);
  await until(() => records.includes("cannot connect to peer connection refused (ECONNREFUSED)"));
});

test("TLS failures on the peer port are logged, but not every time", async (context) => {
  const [port] = (await freePorts(1)) as [number];
  const records: LogRecord[] = [];
  const log = (record: LogRecord): void => void (record.message.startsWith("rejected connection") && records.push(record));
  await open(context, port, { peer: { listen: `127.0.0.1:${port}`, tls: MEMBER_TLS }, log });
  for (let i = 0; i < 5; i++) {
    const caller = connect(port, "127.0.0.1").on("error", () => {});
    caller.resume().write("this is not TLS");
    await once(caller, "close");
  }
  await until(() => records.length > 0);
  await setTimeout(100);
  assert.deepEqual(
    records.map(({ fields }) => fields),
    [{ ip: "127.0.0.1", problem: "the peer does not use TLS (ERR_SSL_WRONG_VERSION_NUMBER)", times: 1 }],
  );
});

test("a node whose name is taken fails to join and reports why", async (context) => {
  const [p1, p2] = (await freePorts(2)) as [number, number];
  const first = await open(context, p1, { name: "same" });
  await first.waitReady();
  const records: string[] = [];
  const second = await open(context, p2, {
    name: "same",
    join: [`127.0.0.1:${p1}`],
    log: ({ fields }) => records.push(String(fields["reason"])),
  });
  await until(() => records.some((reason) => reason.startsWith("member same already exists at 127.0.0.1")));
  assert.equal(second.state.kind, "starting");
  await assert.rejects(Engine.open({ dataDir: "memory:", join: ["127.0.0.1:1"] }), { code: "INVALID_ARGUMENT" });
});

/** @guarantee availability */
test("a new node can join from the address of a dead member", async (context) => {
  const [p1, p2] = (await freePorts(2)) as [number, number];
  const first = await open(context, p1);
  const join = [`127.0.0.1:${p1}`];
  const dead = await open(context, p2, { join });
  await dead.waitReady();
  await dead.close();
  const next = await open(context, p2, { join });
  await next.waitReady({ timeoutMs: 20_000 });
  await first.put("k", "v");
  assert.equal((await next.get("k"))?.text(), "v");
  assert.deepEqual(
    (await first.listMembers()).members.map(({ peerAddress }) => peerAddress).toSorted(),
    [p1, p2, p2].map((port) => `127.0.0.1:${port}`).toSorted(),
  );
});

/** @guarantee wiped-voters */
test("members that lose their disks one after another rejoin automatically with no data loss", async (context) => {
  const ports = (await freePorts(3)) as [number, number, number];
  const names = ["a", "b", "c"];
  const bootstrap = Object.fromEntries(names.map((name, i) => [name, `127.0.0.1:${ports[i]}`]));
  const openMember = (i: number): Promise<Engine> => open(context, ports[i]!, { name: names[i]!, bootstrap, ifWiped: "replace" });
  const engines = await Promise.all(names.map((_, i) => openMember(i)));
  await Promise.all(engines.map((engine) => engine.waitReady()));
  const ids = engines.map(({ memberId }) => memberId);
  await engines[0]!.put("k", "v");
  // Each member gets a new, empty directory. The second round replaces members that have joined.
  for (const i of [0, 1, 2, 0]) {
    await engines[i]!.close();
    engines[i] = await openMember(i);
    await engines[i].waitReady({ timeoutMs: 20_000 });
    assert.equal(await roles(engines[i]), "voter voter voter");
    assert.equal((await engines[i].get("k"))?.text(), "v");
  }
  assert.ok(
    engines.every(({ memberId }) => !ids.includes(memberId)),
    "member IDs are never reused",
  );
});

test("a machine with another address replaces a dead member of the same name", async (context) => {
  const ports = await freePorts(4);
  const names = ["a", "b", "c"];
  const bootstrap = Object.fromEntries(names.map((name, i) => [name, `127.0.0.1:${ports[i]}`]));
  const [a, b, c] = await Promise.all(names.map((name, i) => open(context, ports[i]!, { name, bootstrap })));
  await c!.waitReady({ timeoutMs: 60_000 });
  await c!.put("k", "v", { timeoutMs: 60_000 });
  await c!.close();
  const replacement = await open(context, ports[3]!, { name: "c", join: [bootstrap["a"]!], ifWiped: "replace" });
  await replacement.waitReady({ timeoutMs: 60_000 });
  await until(async () => (await roles(b!)) === "voter voter voter");
  // The quorum now depends on the replacement's vote.
  await a!.close();
  assert.equal((await replacement.get("k", { timeoutMs: 60_000 }))?.text(), "v");
});

slowTest("a member that lost its disk rejoins even if half of the bootstrap list is gone", async (context) => {
  const names = ["a", "b", "c", "d"];
  const ports = await freePorts(names.length);
  const bootstrap = Object.fromEntries(names.map((name, i) => [name, `127.0.0.1:${ports[i]}`]));
  const openMember = (i: number): Promise<Engine> => open(context, ports[i]!, { name: names[i]!, bootstrap, ifWiped: "replace" });
  const engines = await Promise.all(names.map((_, i) => openMember(i)));
  await Promise.all(engines.map((engine) => engine.waitReady()));
  await engines[0]!.put("k", "v");
  await engines[3]!.close({ leave: true });
  assert.equal(await roles(engines[0]!), "voter voter voter");
  await engines[2]!.close();
  const rejoined = await openMember(2);
  await rejoined.waitReady({ timeoutMs: 20_000 });
  assert.equal((await rejoined.get("k"))?.text(), "v");
});

test("a learner replaces a voter in one step, and a member can leave on close", async (context) => {
  const [p1, p2, p3] = (await freePorts(3)) as [number, number, number];
  const first = await open(context, p1);
  await first.waitReady();
  const join = [`127.0.0.1:${p1}`];
  const second = await open(context, p2, { join, role: "learner" });
  const third = await open(context, p3, { join, role: "learner" });
  await Promise.all([second.waitReady(), third.waitReady()]);
  const { members } = await second.cluster.replace(first.memberId, second.memberId);
  assert.deepEqual(
    members.map(({ id, role }) => `${id} ${role}`).toSorted(),
    [`${second.memberId} voter`, `${third.memberId} learner`].toSorted(),
  );
  await second.cluster.replace(first.memberId, second.memberId);
  await until(() => first.state.kind === "removed");
  await third.close({ leave: true });
  assert.equal(await roles(second), "voter");
  // The only voter cannot leave, but it still closes.
  await assert.rejects(second.close({ leave: true }), { code: "UNAVAILABLE", details: { reason: "notLeft" } });
  assert.equal(second.state.kind, "closed");
});

/** @guarantee wiped-voters */
test("an added member is claimed by the first node to join from its address, and is promoted as soon as possible", async (context) => {
  const [p1, p2, p3] = (await freePorts(3)) as [number, number, number];
  const first = await open(context, p1);
  await first.waitReady();
  const peerAddress = `127.0.0.1:${p2},127.0.0.1:${p3}`;
  const added = await first.cluster.add({ peerAddress });
  assert.deepEqual(
    { ...added, id: "" },
    { id: "", name: "", peerAddress, clientAddresses: [], role: "learner", promotable: true, isAlive: false, isLeader: false },
  );
  assert.deepEqual(await first.cluster.add({ peerAddress }), added, "the call is idempotent");
  const taken = {
    code: "REJECTED",
    details: { kind: "addressInUse", reason: `member ${added.id} already exists at ${peerAddress}` },
  };
  await assert.rejects(first.cluster.add({ peerAddress, role: "learner" }), taken);
  await assert.rejects(first.cluster.add({ peerAddress: `127.0.0.1:${p1}` }), { code: "REJECTED" });
  await assert.rejects(first.cluster.promote(added.id), { code: "REJECTED" });
  await assert.rejects(first.cluster.add({ peerAddress: "nowhere" }), { code: "INVALID_ARGUMENT" });
  await first.put("k", "v");

  // Each node is at one of the member's addresses, but only one becomes the member.
  const join = [`127.0.0.1:${p1}`];
  const twins = await Promise.all([p2, p3].map((port) => open(context, port, { join })));
  await until(async () => (await roles(first)) === "voter voter");
  const { members } = await first.listMembers();
  const second = twins.filter(({ memberId }) => memberId === added.id);
  assert.equal(second.length, 1);
  assert.equal(members.find(({ id }) => id === added.id)?.name, second[0]!.name);
  // The leader can report the promotion before the member has caught up with its commit.
  await second[0]!.waitReady();
  assert.equal(twins.filter(({ state }) => state.kind === "starting").length, 1);
  assert.equal((await second[0]!.get("k"))?.text(), "v");

  const third = await first.cluster.add({ peerAddress: "10.0.0.9:2380", role: "learner" });
  await second[0]!.cluster.remove(third.id);
  assert.equal(await roles(first), "voter voter");
});

/** @guarantee availability */
test("a member that moves announces its new address, and an operator can also update it", async (context) => {
  const ports = (await freePorts(5)) as [number, number, number, number, number];
  const names = ["a", "b", "c"];
  const bootstrap = Object.fromEntries(names.map((name, i) => [name, `127.0.0.1:${ports[i]}`]));
  const dataDirs = names.map((name) => path.join(root, `moving-${name}`));
  const openMember = (i: number, port: number, options: Partial<EngineOptions> = {}): Promise<Engine> =>
    open(context, port, { name: names[i]!, dataDir: dataDirs[i]!, ...options });
  const [a, b, c] = (await Promise.all(names.map((_, i) => openMember(i, ports[i]!, { bootstrap })))) as [Engine, Engine, Engine];
  await Promise.all([a, b, c].map((engine) => engine.waitReady()));
  const addressOf = async (name: string): Promise<string> =>
    (await a.listMembers()).members.find((member) => member.name === name)!.peerAddress;
  // Two of the three move, so only the third is reachable at its recorded address.
  await Promise.all([b.close(), c.close()]);
  const [b2, c2] = await Promise.all([openMember(1, ports[3]), openMember(2, ports[4])]);
  await Promise.all([b2, c2].map((engine) => engine.waitReady({ timeoutMs: 20_000 })));
  await until(
    async () => (await addressOf("b")) === `127.0.0.1:${ports[3]}` && (await addressOf("c")) === `127.0.0.1:${ports[4]}`,
  );

  await assert.rejects(a.cluster.updateAddress(b.memberId, `127.0.0.1:${ports[4]},127.0.0.1:1`), {
    code: "REJECTED",
    details: { kind: "addressInUse", reason: `member c already exists at 127.0.0.1:${ports[4]}` },
  });
  await assert.rejects(a.cluster.updateAddress(b.memberId, "nowhere"), { code: "INVALID_ARGUMENT" });
  // The member has not moved there yet, and must remain reachable until it does.
  const next = `127.0.0.1:${ports[1]}`;
  const { members } = await c2.cluster.updateAddress(b.memberId, next);
  assert.equal(members.find(({ id }) => id === b.memberId)?.peerAddress, next);
  await c2.cluster.updateAddress(b.memberId, next);
  await a.close();
  await c2.put("k", "v");
  await b2.close();
  const b3 = await openMember(1, ports[3]);
  await b3.waitReady({ timeoutMs: 20_000 });
  assert.equal(
    (await b3.listMembers()).members.find(({ name }) => name === "b")?.peerAddress,
    next,
    "the member does not announce the same address twice",
  );
});

/** @guarantee availability */
slowTest("members that all move simultaneously find each other given one new address", async (context) => {
  const ports = (await freePorts(6)) as [number, number, number, number, number, number];
  const names = ["a", "b", "c"];
  const addressOf = (i: number): string => `127.0.0.1:${ports[i]}`;
  const bootstrap = Object.fromEntries(names.map((name, i) => [name, addressOf(i)]));
  const openMember = (i: number, port: number, options: Partial<EngineOptions>): Promise<Engine> =>
    open(context, port, { name: names[i]!, dataDir: path.join(root, `all-moved-${names[i]}`), ...options });
  const before = await Promise.all(names.map((_, i) => openMember(i, ports[i]!, { bootstrap })));
  await Promise.all(before.map((engine) => engine.waitReady()));
  await before[0]!.put("k", "v");
  await Promise.all(before.map((engine) => engine.close()));
  const after = await Promise.all(names.map((_, i) => openMember(i, ports[3 + i]!, { join: [addressOf(i === 0 ? 4 : 3)] })));
  await Promise.all(after.map((engine) => engine.waitReady({ timeoutMs: 20_000 })));
  assert.equal((await after[2]!.get("k"))?.text(), "v");
  await until(async () => {
    const { members } = await after[0]!.listMembers();
    return names.every((name, i) => members.find((member) => member.name === name)?.peerAddress === addressOf(3 + i));
  });
});

/** @guarantee availability */
slowTest("members that swap addresses find each other again", async (context) => {
  const ports = (await freePorts(3)) as [number, number, number];
  const names = ["a", "b", "c"];
  const addressOf = (i: number): string => `127.0.0.1:${ports[i]}`;
  const bootstrap = Object.fromEntries(names.map((name, i) => [name, addressOf(i)]));
  const openAll = (slots: readonly number[], options: Partial<EngineOptions>): Promise<Engine[]> =>
    Promise.all(
      names.map((name, i) => open(context, ports[slots[i]!]!, { name, dataDir: path.join(root, `swapped-${name}`), ...options })),
    );
  const before = await openAll([0, 1, 2], { bootstrap });
  await Promise.all(before.map((engine) => engine.waitReady()));
  await Promise.all(before.map((engine) => engine.close()));
  const after = await openAll([1, 0, 2], {});
  await Promise.all(after.map((engine) => engine.waitReady({ timeoutMs: 20_000 })));
  await until(async () => {
    const { members } = await after[0]!.listMembers();
    return [1, 0, 2].every((slot, i) => members.find(({ name }) => name === names[i])?.peerAddress === addressOf(slot));
  });
});

test("two nodes that join concurrently under one name do not both become members", async (context) => {
  const [p1, p2, p3] = (await freePorts(3)) as [number, number, number];
  const first = await open(context, p1);
  await first.waitReady();
  const twins = await Promise.all([p2, p3].map((port) => open(context, port, { name: "twin", join: [`127.0.0.1:${p1}`] })));
  await until(() => twins.some(({ state }) => state.kind === "ready"));
  await setTimeout(500);
  const { members } = await first.listMembers();
  assert.equal(members.filter(({ name }) => name === "twin").length, 1);
});

/** @guarantee wiped-voters */
slowTest("a removed member rejoins with its old directory, and its files are kept", async (context) => {
  const ports = (await freePorts(3)) as [number, number, number];
  const names = ["a", "b", "c"];
  const bootstrap = Object.fromEntries(names.map((name, i) => [name, `127.0.0.1:${ports[i]}`]));
  const dataDirs = names.map((name) => path.join(root, `returning-${name}`));
  const openMember = (i: number, options: Partial<EngineOptions>): Promise<Engine> =>
    open(context, ports[i]!, { name: names[i]!, dataDir: dataDirs[i]!, ...options });
  const [a, b, c] = (await Promise.all(names.map((_, i) => openMember(i, { bootstrap })))) as [Engine, Engine, Engine];
  await Promise.all([a, b, c].map((engine) => engine.waitReady()));
  await a.put("k", "v");
  // The member learns of its removal only afterward.
  await c.close();
  await until(async () => (await a.cluster.remove(c.memberId).catch(() => undefined)) !== undefined);
  const old = await openMember(2, { ifWiped: "replace" });
  await until(() => old.state.kind === "removed");
  await old.close();
  const stillRemoved = await openMember(2, {});
  await until(() => stillRemoved.state.kind === "removed");
  await stillRemoved.close();
  // The removed member already knows which members to contact.
  const rejoined = await openMember(2, { ifWiped: "replace" });
  await rejoined.waitReady({ timeoutMs: 20_000 });
  assert.notEqual(rejoined.memberId, c.memberId);
  assert.equal(rejoined.clusterId, a.clusterId);
  await until(async () => (await roles(a)) === "voter voter voter");
  assert.equal((await rejoined.get("k"))?.text(), "v");
  const archived = readdirSync(path.join(dataDirs[2]!, `removed-${c.memberId}`));
  assert.ok(archived.includes("identity") && archived.some((name) => name.endsWith(".log")), archived.join(" "));
});

const externalAddress = Object.values(networkInterfaces())
  .flat()
  .find((candidate) => candidate?.family === "IPv4" && !candidate.internal)?.address;

test("a guessable join key is rejected, even alongside a strong one", async (context) => {
  for (const text of [
    "# This is the join key of our cluster.",
    "#".repeat(40),
    "-----BEGIN ENCRYPTED PRIVATE KEY-----",
    root.padEnd(32, "/"),
  ]) {
    const peer = { listen: "127.0.0.1:0", joinKey: [randomUUID(), text] };
    await assert.rejects(open(context, 0, { peer }), { code: "INVALID_ARGUMENT", message: /joinKey/ });
  }
});

test("joining from outside loopback requires the join key", async (context) => {
  if (externalAddress === undefined) return context.skip("this machine has no non-loopback address");
  const [p1, p2, p3] = (await freePorts(3)) as [number, number, number];
  const joinKey = randomUUID();
  const peer = (port: number, key: string): EngineOptions["peer"] => ({ listen: `${externalAddress}:${port}`, joinKey: key });
  await assert.rejects(
    open(context, p1, { peer: peer(p1, "hunter2") }),
    ({ message }: Error) => /32/.test(message) && !/hunter/.test(message),
  );
  const first = await open(context, p1, { peer: peer(p1, joinKey) });
  await first.put("k", "v");
  const join = [`${externalAddress}:${p1}`];
  const logs: LogRecord[] = [];
  await open(context, p3, { join, peer: peer(p3, randomUUID()), log: (record) => logs.push(record) });
  await until(() => JSON.stringify(logs).includes("join key"));
  const second = await open(context, p2, { join, peer: peer(p2, `${joinKey}\n`) });
  assert.equal((await second.get("k"))?.text(), "v");
  assert.equal(await roles(first), "learner voter");
});

slowTest("a member rejects a join that leads to another cluster, but restarts with one that leads nowhere", async (context) => {
  const [first, second, other, gone] = (await freePorts(4)) as [number, number, number, number];
  await Promise.all([open(context, first), open(context, other)]);
  const member = { dataDir: path.join(root, "joined"), name: "joined" };
  const start = (join: string): Promise<Engine> => open(context, second, { ...member, join: [join] });
  for (const join of [`127.0.0.1:${first}`, `127.0.0.1:${first}`, `localhost:${first}`, `127.0.0.1:${gone}`]) {
    await using engine = await start(join);
    await engine.waitReady({ timeoutMs: 30_000 });
  }
  await assert.rejects(start(`127.0.0.1:${other}`), { code: "INCOMPATIBLE", message: /belongs to another.*empty directory/ });
});
