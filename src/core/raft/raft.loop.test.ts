/** Runs the loop shown in README.md with three in-memory members. */
import assert from "node:assert/strict";
import { join } from "node:path";
import { test } from "node:test";
import { ENTRY_HEADER_BYTES, entryPayload, type Entry } from "./entry.ts";
import type { Message } from "./message.ts";
import { Raft } from "./raft.ts";
import type { ReadState, Vote } from "./ready.ts";
import { createConfiguration, memberIdOf } from "./test/cluster.ts";
import { repoPath, readText } from "../../../test/support/paths.ts";
import type { RaftOptions } from "./options.ts";

// The loop begins here.
/** The services that the host provides to Raft. */
interface World {
  /** The monotonic clock and the wall clock, in milliseconds. */
  now(): number;
  wallNow(): number;
  /** Sends a message to the member `message.to`. It may be lost. */
  send(message: Message): void;
  /** Writes to the log. Returns once the vote and the entries are durable. */
  write(vote: Vote | undefined, entries: readonly Entry[]): void;
  /** Reads log entries from disk. */
  read(from: number, through: number): readonly Entry[];
  /** Applies a command to the state machine. */
  apply(command: Uint8Array): void;
  /** Responds to a read, either from the current state or with an error. */
  answerRead(requestId: number, succeeds: boolean): void;
}

class Member {
  readonly raft: Raft;
  readonly #world: World;
  #appliedIndex: number;
  #reads: ReadState[] = [];

  /** The input that has arrived since the last iteration. */
  messages: Message[] = [];
  commands: Uint8Array[] = [];
  readRequests: number[] = [];

  constructor(options: RaftOptions, world: World) {
    this.raft = new Raft(options);
    this.#world = world;
    this.#appliedIndex = this.raft.commitIndex;
  }

  /** Runs one iteration. Call it when input arrives, and no later than `raft.nextDeadline()`. */
  turn(): void {
    const { raft } = this;

    // 1. Gather the input first, then read the clock.
    const { messages, commands, readRequests } = this;
    this.messages = [];
    this.commands = [];
    this.readRequests = [];
    raft.advance(this.#world.now(), this.#world.wallNow());

    // 2. Pass the input to Raft.
    for (const message of messages) raft.step(message);
    for (const requestId of readRequests) raft.requestRead(requestId);
    for (const command of commands) {
      const record = new Uint8Array(ENTRY_HEADER_BYTES + command.length);
      record.set(command, ENTRY_HEADER_BYTES);
      if (raft.propose(record, "command") === undefined) {
        // Only the leader accepts proposals. A real host forwards the command to `raft.leader`.
      }
    }

    // 3. Process the Ready, in this order.
    while (raft.hasReady()) {
      const ready = raft.takeReady();
      for (const message of ready.messages) this.#world.send(message);
      this.#world.write(ready.vote, ready.entries);
      const last = ready.entries.at(-1);
      if (ready.vote !== undefined) raft.onVotePersisted(ready.vote);
      if (last !== undefined) raft.onPersisted(last);
      for (const message of ready.messagesAfterPersist) this.#world.send(message);
      this.#reads.push(...ready.readStates);
      for (const { to, from, through } of ready.logReads) raft.onLogRead(to, from, this.#world.read(from, through));
    }

    // 4. Apply the committed entries.
    while (this.#appliedIndex < raft.commitIndex) {
      for (const entry of raft.entries(this.#appliedIndex + 1, raft.commitIndex, 1 << 20)) {
        if (entry.kind === "command") this.#world.apply(entryPayload(entry));
        this.#appliedIndex = entry.index;
      }
    }
    raft.onApplied(this.#appliedIndex);

    // 5. Respond to the reads whose read index has been applied.
    this.#reads = this.#reads.filter(({ requestId, index }) => {
      if (index !== undefined && index > this.#appliedIndex) return true;
      this.#world.answerRead(requestId, index !== undefined);
      return false;
    });
  }
}
// The loop ends here.

const LETTERS = "ABC";

/** Starts members that share a clock and a network that delivers every message in the next iteration. */
function startCluster(): { readonly members: readonly Member[]; readonly applied: readonly string[][]; run(ms: number): void } {
  let now = 0;
  const members: Member[] = [];
  const applied: string[][] = [];
  for (const [position, letter] of [...LETTERS].entries()) {
    const disk: Entry[] = [];
    const commands: string[] = [];
    applied.push(commands);
    const world: World = {
      now: () => now,
      wallNow: () => now,
      send: (message) => members.find(({ raft }) => raft.id === message.to)!.messages.push(message),
      write: (_, entries) => {
        if (entries.length > 0) disk.splice(entries[0]!.index - 1, Number.POSITIVE_INFINITY, ...entries);
      },
      read: (from, through) => disk.slice(from - 1, through),
      apply: (command) => commands.push(new TextDecoder().decode(command)),
      answerRead: (requestId, succeeds) => commands.push(`read ${requestId}: ${succeeds}`),
    };
    const base = {
      lastIncludedIndex: 0,
      lastIncludedTerm: 0,
      clockMs: 0,
      configuration: createConfiguration({ voters: LETTERS }),
    };
    const options: RaftOptions = {
      id: memberIdOf(letter),
      recovered: {
        vote: { term: 0, votedFor: undefined },
        base,
        firstIndex: 1,
        lastIndex: 0,
        terms: [{ index: 0, term: 0 }],
        configurationEntries: [],
        tail: [],
      },
      timing: { electionTimeoutMs: 1_000, heartbeatMs: 100 },
      random: () => position * 2 ** 30,
      now,
    };
    members.push(new Member(options, world));
  }
  const run = (ms: number): void => {
    for (const end = now + ms; now < end; now += 1) for (const member of members) member.turn();
  };
  return { members, applied, run };
}

test("three members running the loop elect a leader, apply the same commands and serve a read", () => {
  const { members, applied, run } = startCluster();
  run(3_000);
  const leaders = members.filter(({ raft }) => raft.role === "leader");
  assert.equal(leaders.length, 1);
  leaders[0]!.commands.push(new TextEncoder().encode("one"), new TextEncoder().encode("two"));
  run(200);
  assert.deepEqual(applied, [
    ["one", "two"],
    ["one", "two"],
    ["one", "two"],
  ]);
  members[2]!.readRequests.push(7);
  run(200);
  assert.deepEqual(applied[2], ["one", "two", "read 7: true"]);
});

test("README.md shows the loop that this file runs", () => {
  const folder = repoPath("src/core/raft");
  const source = readText(join(folder, "raft.loop.test.ts"));
  const loop = source.split("// The loop begins here.\n")[1]!.split("// The loop ends here.\n")[0]!;
  const documented = readText(join(folder, "README.md")).split("```ts\n")[1]!.split("```")[0]!;
  assert.equal(documented, loop);
});
