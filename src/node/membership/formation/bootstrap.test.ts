/** Tests the bootstrap protocol in cases where the order of requests and responses matters. */
import assert from "node:assert/strict";
import { test } from "node:test";
import type { Identity } from "../../context/node-context.ts";
import {
  decodeBootstrapRequest,
  encodeBootstrapResponse,
  type BootstrapResponse,
  type BootstrapRequest,
} from "../../frames/bootstrap-frames.ts";
import { ClusterBootstrap } from "./bootstrap.ts";
import { createIdentity } from "../identity/identity.ts";

const bootstrap = { a: "a:1", b: "b:1", c: "c:1" };
let draws = 0;
const random = { uint32: (): number => ++draws };

interface PendingRequest {
  readonly to: string;
  readonly request: BootstrapRequest;
  readonly respond: (respond: BootstrapResponse | undefined) => void;
}

/** One member's bootstrap. The test controls when its disk and its peers respond. */
class Member {
  identity: Identity;
  /** Requests that are awaiting a response. */
  pending: PendingRequest[] = [];
  readonly reports: string[] = [];
  isActive = false;
  lostReason: string | undefined;
  now = 0;
  readonly bootstrapper: ClusterBootstrap;
  #timers: (() => void)[] = [];
  #pendingSyncs: (() => void)[] = [];

  constructor(identity: Identity) {
    this.identity = identity;
    this.bootstrapper = new ClusterBootstrap({
      identity,
      random,
      electionTimeoutMs: 1_000,
      clock: {
        now: () => this.now,
        wallNow: () => 0,
        defer: (run) => run(),
        setTimer: (_, run) => {
          this.#timers.push(run);
          return { cancel: () => (this.#timers = this.#timers.filter((timer) => timer !== run)) };
        },
      },
      sendRequest: ({ name }, request, onAnswer) =>
        this.pending.push({
          to: name,
          request: decodeBootstrapRequest(request)!,
          respond: (respond) =>
            onAnswer(respond === undefined ? undefined : encodeBootstrapResponse(respond), "connection refused"),
        }),
      save: (next) =>
        new Promise((resolve) =>
          this.#pendingSyncs.push(() => {
            this.identity = next;
            resolve();
          }),
        ),
      onActive: () => (this.isActive = true),
      logger: {
        onClusterMismatch: (name, reason) => this.reports.push(`${name}: ${reason}`),
        onDataDirectoryMismatch: (name, reason) => this.reports.push(`${name}: ${reason}`),
      },
      onLost: (reason) => (this.lostReason = reason),
      onFailed: (error) => assert.fail(error),
    });
  }

  /** Responds to the pending request to a member. */
  receive(from: string, response: BootstrapResponse | undefined): void {
    const at = this.pending.findIndex(({ to }) => to === from);
    const [request] = this.pending.splice(at, 1);
    request!.respond(response);
  }

  /** Completes all pending disk operations. */
  async sync(): Promise<void> {
    for (const complete of this.#pendingSyncs.splice(0)) complete();
    await new Promise((resolve) => setImmediate(resolve));
  }

  /** Lets the retry interval elapse. */
  tick(): void {
    for (const run of this.#timers.splice(0)) run();
  }
}

const identityOf = (name: string): Identity => createIdentity({ name, bootstrap }, random);
const openAll = (): [Member, Member, Member] =>
  ["a", "b", "c"].map((name) => new Member(identityOf(name))) as [Member, Member, Member];

/** Delivers requests and responses and syncs the disks until all members are active. */
async function settle(...members: readonly Member[]): Promise<void> {
  for (let round = 0; round < 20 && !members.every(({ isActive }) => isActive); round++) {
    for (const member of members) {
      for (const { to, request, respond } of member.pending.splice(0)) {
        const other = members.find(({ identity }) => identity.name === to);
        const { clusterId = "" } = other?.identity ?? {};
        if (other?.isActive === true)
          respond(
            request.holds === clusterId
              ? { kind: "active", clusterId }
              : { kind: "lost", reason: "it is lost", hasLeader: false },
          );
        else respond(other?.bootstrapper.handleRequest(request));
      }
      await member.sync();
      member.tick();
    }
  }
}

const currentProposal = (coordinator: Member): BootstrapResponse & { readonly kind: "propose" } => {
  const { clusterId, initialBase } = coordinator.identity;
  return { kind: "propose", clusterId, initialBase: initialBase! };
};

/** Has the bootstrap coordinator propose a cluster with the others' current disks. */
async function propose(
  coordinator: Member,
  ...others: readonly Member[]
): Promise<BootstrapResponse & { readonly kind: "propose" }> {
  for (const other of others) coordinator.bootstrapper.handleRequest(other.pending.find(({ to }) => to === "a")!.request);
  await coordinator.sync();
  return currentProposal(coordinator);
}

/** @guarantee wiped-voters */
test("the coordinator generates a fresh cluster ID each time, and the others adopt it", async () => {
  const ids = new Set<string>();
  for (let time = 0; time < 2; time++) {
    const members = openAll();
    await settle(...members);
    assert.ok(members.every(({ isActive }) => isActive));
    const [{ identity }] = members;
    assert.match(identity.clusterId, /^[0-9a-f]{16}$/);
    for (const member of members) assert.equal(member.identity.clusterId, identity.clusterId);
    for (const { identity: memberIdentity } of members)
      assert.ok(
        identity.initialBase!.configuration.members.some(
          ({ id, name }) => id === memberIdentity.memberId && name === memberIdentity.name,
        ),
      );
    for (const id of [identity.clusterId, ...members.map(({ identity: memberIdentity }) => memberIdentity.memberId)]) ids.add(id);
  }
  assert.equal(ids.size, 8, "no ID is reused");
});

/** @guarantee wiped-voters */
test("a member has at most one request in flight per address", () => {
  const [, b] = openAll();
  for (let i = 0; i < 5; i++) {
    b.tick();
    b.bootstrapper.onDialed("a");
  }
  assert.deepEqual(
    b.pending.map(({ to }) => to),
    ["a", "c"],
  );
  b.receive("a", undefined);
  assert.equal(b.pending.filter(({ to }) => to === "a").length, 1, "a was heard from, so the request is retried immediately");
});

/** @guarantee wiped-voters */
test("the coordinator generates a new ID when a disk changes, voiding acknowledgments of the first cluster", async () => {
  const [a, b, c] = openAll();
  const first = await propose(a, b, c);
  b.receive("a", first);
  await b.sync();
  assert.equal(b.identity.clusterId, first.clusterId);
  const wiped = new Member(identityOf("c"));
  const second = await propose(a, wiped);
  assert.notEqual(second.clusterId, first.clusterId);
  a.bootstrapper.handleRequest(b.pending.find(({ to }) => to === "a")!.request);
  a.bootstrapper.handleRequest({ ...wiped.pending[0]!.request, holds: second.clusterId });
  await a.sync();
  assert.equal(a.isActive, false, "b has acknowledged the first proposal");
  b.receive("a", second);
  await b.sync();
  b.receive("c", { kind: "active", clusterId: first.clusterId });
  await b.sync();
  assert.equal(b.isActive, false, "b has acknowledged the second proposal");
  a.bootstrapper.handleRequest(b.pending.find(({ to }) => to === "a")!.request);
  await a.sync();
  assert.equal(a.isActive, true);
  b.receive("a", { kind: "active", clusterId: second.clusterId });
  await b.sync();
  assert.equal(b.isActive, true);
});

test("a restarted coordinator resumes the bootstrap recorded on its disk", async () => {
  const [a, b, c] = openAll();
  const first = await propose(a, b, c);
  const restarted = new Member(a.identity);
  assert.deepEqual(await propose(restarted, b, c), first);
});

test("only the coordinator's proposals count, and only those that name this disk", async () => {
  const [a, b, c] = openAll();
  const proposal = await propose(a, b, c);
  b.receive("c", proposal);
  await b.sync();
  assert.equal(b.identity.initialBase, undefined);
  const wiped = new Member(identityOf("b"));
  wiped.receive("a", proposal);
  await wiped.sync();
  assert.equal(wiped.identity.initialBase, undefined);
});

test("a member that is becoming active sends no requests, because a request implies that it is inactive", async () => {
  const [a, b, c] = openAll();
  const proposal = await propose(a, b, c);
  b.receive("a", proposal);
  await b.sync();
  b.receive("a", { kind: "active", clusterId: proposal.clusterId });
  b.receive("c", { kind: "wait" });
  b.tick();
  assert.deepEqual(b.pending, []);
  await b.sync();
  assert.equal(b.isActive, true);
});

test("only simultaneous rejection by a majority proves that a member's disk was lost", () => {
  const [, b] = openAll();
  const rejection: BootstrapResponse = { kind: "lost", reason: "it is lost", hasLeader: false };
  b.receive("a", rejection);
  b.tick();
  b.receive("a", undefined);
  b.receive("c", rejection);
  assert.equal(b.lostReason, undefined);
  b.tick();
  b.receive("a", rejection);
  assert.equal(b.lostReason, "it is lost");
});

test("one rejection is enough if the cluster continues to have a leader", () => {
  const [, b] = openAll();
  const receiveAt = (now: number, response: BootstrapResponse | undefined): void => {
    b.now = now;
    b.receive("a", response);
    b.tick();
  };
  const rejection: BootstrapResponse = { kind: "lost", reason: "it is lost", hasLeader: true };
  receiveAt(0, rejection);
  receiveAt(3_999, rejection);
  receiveAt(4_000, { ...rejection, hasLeader: false });
  receiveAt(5_000, rejection);
  receiveAt(8_999, rejection);
  assert.equal(b.lostReason, undefined, "a leader does not detect quorum loss immediately");
  receiveAt(9_000, rejection);
  assert.equal(b.lostReason, "it is lost");
});

test("members with a different list or backup reject each other and report what they are waiting for", () => {
  const [a] = openAll();
  const restored = { digest: "0123456789abcdef 7", index: 9, clockMs: 5, featureLevel: 1 };
  const others: readonly (readonly [Identity, string])[] = [
    [createIdentity({ name: "b", bootstrap: { a: "a:1", b: "b:1" } }, random), "a cluster bootstrapped with a=a:1, b=b:1"],
    [
      createIdentity({ name: "b", bootstrap, restored }, random),
      "a cluster bootstrapped with a=a:1, b=b:1, c=c:1, restored from backup 0123456789abcdef with the revision bumped by 7",
    ],
  ];
  for (const [identity, waitsFor] of others) {
    const { request } = new Member(identity).pending[0]!;
    assert.deepEqual(a.bootstrapper.handleRequest(request), {
      kind: "other",
      reason: "it is waiting for a cluster bootstrapped with a=a:1, b=b:1, c=c:1",
    });
    assert.equal(a.reports.pop(), `b: it is waiting for ${waitsFor}`);
  }
});
