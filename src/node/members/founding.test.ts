/** Tests the bootstrap protocol in cases where the order of requests and responses matters. */
import assert from "node:assert/strict";
import { test } from "node:test";
import type { Identity } from "../context/node-context.ts";
import {
  decodeFoundingQuestion,
  encodeFoundingAnswer,
  type FoundingAnswer,
  type FoundingQuestion,
} from "../frames/founding-frames.ts";
import { Founding } from "./founding.ts";
import { newIdentity } from "./identity.ts";

const bootstrap = { a: "a:1", b: "b:1", c: "c:1" };
let draws = 0;
const random = { uint32: (): number => ++draws };

interface Asked {
  readonly to: string;
  readonly question: FoundingQuestion;
  readonly answer: (answer: FoundingAnswer | undefined) => void;
}

/** One member's bootstrap. The test controls when its disk and its peers respond. */
class Member {
  identity: Identity;
  /** Requests that are awaiting a response. */
  asked: Asked[] = [];
  readonly reports: string[] = [];
  isActive = false;
  lost: string | undefined;
  now = 0;
  readonly founding: Founding;
  #timers: (() => void)[] = [];
  #synced: (() => void)[] = [];

  constructor(identity: Identity) {
    this.identity = identity;
    this.founding = new Founding({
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
      ask: ({ name }, question, onAnswer) =>
        this.asked.push({
          to: name,
          question: decodeFoundingQuestion(question)!,
          answer: (answer) => onAnswer(answer === undefined ? undefined : encodeFoundingAnswer(answer), "nobody listens there"),
        }),
      save: (next) =>
        new Promise((resolve) =>
          this.#synced.push(() => {
            this.identity = next;
            resolve();
          }),
        ),
      onActive: () => (this.isActive = true),
      onOther: (name, reason) => this.reports.push(`${name}: ${reason}`),
      onRefused: (name, reason) => this.reports.push(`${name}: ${reason}`),
      onLost: (reason) => (this.lost = reason),
      onFailed: (error) => assert.fail(error),
    });
  }

  /** Responds to the pending request to a member. */
  hear(from: string, answer: FoundingAnswer | undefined): void {
    const at = this.asked.findIndex(({ to }) => to === from);
    const [asked] = this.asked.splice(at, 1);
    asked!.answer(answer);
  }

  /** Completes all pending disk operations. */
  async sync(): Promise<void> {
    for (const synced of this.#synced.splice(0)) synced();
    await new Promise((resolve) => setImmediate(resolve));
  }

  /** Lets the retry interval elapse. */
  tick(): void {
    for (const run of this.#timers.splice(0)) run();
  }
}

const identityOf = (name: string): Identity => newIdentity({ name, bootstrap }, random);
const openAll = (): [Member, Member, Member] =>
  ["a", "b", "c"].map((name) => new Member(identityOf(name))) as [Member, Member, Member];

/** Delivers requests and responses and syncs the disks until all members are active. */
async function settle(...members: readonly Member[]): Promise<void> {
  for (let round = 0; round < 20 && !members.every(({ isActive }) => isActive); round++) {
    for (const member of members) {
      for (const { to, question, answer } of member.asked.splice(0)) {
        const other = members.find(({ identity }) => identity.name === to);
        const { clusterId = "" } = other?.identity ?? {};
        if (other?.isActive === true)
          answer(
            question.holds === clusterId ? { kind: "active", clusterId } : { kind: "lost", reason: "it is lost", isLed: false },
          );
        else answer(other?.founding.answer(question));
      }
      // oxlint-disable-next-line no-await-in-loop -- one disk after the other
      await member.sync();
      member.tick();
    }
  }
}

const proposalOf = (founder: Member): FoundingAnswer & { readonly kind: "propose" } => {
  const { clusterId, founding } = founder.identity;
  return { kind: "propose", clusterId, founding: founding! };
};

/** Has the bootstrap coordinator propose a cluster with the others' current disks. */
async function propose(founder: Member, ...others: readonly Member[]): Promise<FoundingAnswer & { readonly kind: "propose" }> {
  for (const other of others) founder.founding.answer(other.asked.find(({ to }) => to === "a")!.question);
  await founder.sync();
  return proposalOf(founder);
}

test("the coordinator generates a fresh cluster ID each time, and the others adopt it", async () => {
  const ids = new Set<string>();
  for (let time = 0; time < 2; time++) {
    const members = openAll();
    // oxlint-disable-next-line no-await-in-loop -- one cluster after the other
    await settle(...members);
    assert.ok(members.every(({ isActive }) => isActive));
    const [{ identity }] = members;
    assert.match(identity.clusterId, /^[0-9a-f]{16}$/);
    for (const member of members) assert.equal(member.identity.clusterId, identity.clusterId);
    for (const { identity: own } of members)
      assert.ok(identity.founding!.configuration.members.some(({ id, name }) => id === own.memberId && name === own.name));
    for (const id of [identity.clusterId, ...members.map(({ identity: own }) => own.memberId)]) ids.add(id);
  }
  assert.equal(ids.size, 8, "no ID is reused");
});

test("a member has at most one request in flight per address", () => {
  const [, b] = openAll();
  for (let i = 0; i < 5; i++) {
    b.tick();
    b.founding.onCalled("a");
  }
  assert.deepEqual(
    b.asked.map(({ to }) => to),
    ["a", "c"],
  );
  b.hear("a", undefined);
  assert.equal(b.asked.filter(({ to }) => to === "a").length, 1, "a was heard from, so the request is retried immediately");
});

test("the coordinator generates a new ID when a disk changes, voiding acknowledgments of the first cluster", async () => {
  const [a, b, c] = openAll();
  const first = await propose(a, b, c);
  b.hear("a", first);
  await b.sync();
  assert.equal(b.identity.clusterId, first.clusterId);
  const wiped = new Member(identityOf("c"));
  const second = await propose(a, wiped);
  assert.notEqual(second.clusterId, first.clusterId);
  a.founding.answer(b.asked.find(({ to }) => to === "a")!.question);
  a.founding.answer({ ...wiped.asked[0]!.question, holds: second.clusterId });
  await a.sync();
  assert.equal(a.isActive, false, "b has acknowledged the first proposal");
  b.hear("a", second);
  await b.sync();
  b.hear("c", { kind: "active", clusterId: first.clusterId });
  await b.sync();
  assert.equal(b.isActive, false, "b has acknowledged the second proposal");
  a.founding.answer(b.asked.find(({ to }) => to === "a")!.question);
  await a.sync();
  assert.equal(a.isActive, true);
  b.hear("a", { kind: "active", clusterId: second.clusterId });
  await b.sync();
  assert.equal(b.isActive, true);
});

test("a restarted coordinator resumes the bootstrap recorded on its disk", async () => {
  const [a, b, c] = openAll();
  const first = await propose(a, b, c);
  const opened = new Member(a.identity);
  assert.deepEqual(await propose(opened, b, c), first);
});

test("only the coordinator's proposals count, and only those that name this disk", async () => {
  const [a, b, c] = openAll();
  const proposal = await propose(a, b, c);
  b.hear("c", proposal);
  await b.sync();
  assert.equal(b.identity.founding, undefined);
  const wiped = new Member(identityOf("b"));
  wiped.hear("a", proposal);
  await wiped.sync();
  assert.equal(wiped.identity.founding, undefined);
});

test("a member that is becoming active sends no requests, because a request implies that it is inactive", async () => {
  const [a, b, c] = openAll();
  const proposal = await propose(a, b, c);
  b.hear("a", proposal);
  await b.sync();
  b.hear("a", { kind: "active", clusterId: proposal.clusterId });
  b.hear("c", { kind: "wait" });
  b.tick();
  assert.deepEqual(b.asked, []);
  await b.sync();
  assert.equal(b.isActive, true);
});

test("only simultaneous rejection by a majority proves that a member's disk was lost", () => {
  const [, b] = openAll();
  const refusal: FoundingAnswer = { kind: "lost", reason: "it is lost", isLed: false };
  b.hear("a", refusal);
  b.tick();
  b.hear("a", undefined);
  b.hear("c", refusal);
  assert.equal(b.lost, undefined);
  b.tick();
  b.hear("a", refusal);
  assert.equal(b.lost, "it is lost");
});

test("one rejection is enough if the cluster continues to have a leader", () => {
  const [, b] = openAll();
  const hearAt = (now: number, answer: FoundingAnswer | undefined): void => {
    b.now = now;
    b.hear("a", answer);
    b.tick();
  };
  const refusal: FoundingAnswer = { kind: "lost", reason: "it is lost", isLed: true };
  hearAt(0, refusal);
  hearAt(3_999, refusal);
  hearAt(4_000, { ...refusal, isLed: false });
  hearAt(5_000, refusal);
  hearAt(8_999, refusal);
  assert.equal(b.lost, undefined, "a leader does not detect quorum loss immediately");
  hearAt(9_000, refusal);
  assert.equal(b.lost, "it is lost");
});

test("members with a different list, state machine or backup reject each other and report what they are waiting for", () => {
  const [a] = openAll();
  const restored = { digest: "0123456789abcdef 7", index: 9, clockMs: 5, featureLevel: 1 };
  const others: readonly (readonly [Identity, string])[] = [
    [newIdentity({ name: "b", bootstrap: { a: "a:1", b: "b:1" } }, random), "a cluster founded as a=a:1, b=b:1"],
    [
      newIdentity({ name: "b", bootstrap, state: "user" }, random),
      "a cluster founded as a=a:1, b=b:1, c=c:1, for a state machine of its own",
    ],
    [
      newIdentity({ name: "b", bootstrap, restored }, random),
      "a cluster founded as a=a:1, b=b:1, c=c:1, with the data of the backup 0123456789abcdef and a revision raised by 7",
    ],
  ];
  for (const [identity, waitsFor] of others) {
    const { question } = new Member(identity).asked[0]!;
    assert.deepEqual(a.founding.answer(question), {
      kind: "other",
      reason: "it waits for a cluster founded as a=a:1, b=b:1, c=c:1",
    });
    assert.equal(a.reports.pop(), `b: it waits for ${waitsFor}`);
  }
});
