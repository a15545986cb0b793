/**
 * Data-driven Raft scenarios. A line that starts with "> " is a command, the lines below it are its
 * output, and all other lines are comments. Running a scenario returns the same text with the
 * current output, so the test can compare or regenerate whole files.
 *
 *   > member A voters=ABC [learners=D] [log=1,1,2] [term=2]
 *                                adds a member; `log` lists the terms of its entries
 *   > one-entry-an-append        limits each append to one entry; must precede the members
 *   > time 100 [AB]              advances 100 ms, for all members or the given ones
 *   > elect A                    expires A's timer once no member rejects votes, then settles
 *   > settle [cut=C] [no=TimeoutNow]
 *                                runs until quiescent, with the given members disconnected
 *                                or the given messages dropped
 *   > deliver A->B               delivers all messages on one connection, in order
 *   > drop [A->B]                drops messages
 *   > persist A                  completes A's oldest disk write
 *   > propose A text | read A 1 2 | transfer A [B] | change A voters=AB [learners=C]
 *   > crash A | restart A | suspend A 5000 | snapshot A 5
 *   > status                     prints all members
 *   > logs                       prints the terms on each disk
 */
import { assert } from "../../assert.ts";
import type { Configuration } from "../configuration.ts";
import type { Message } from "../message.ts";
import { createConfiguration, letterOf, memberIdOf, TestCluster, type TestMember } from "./cluster.ts";
import { Invariants } from "./invariants.ts";
import { changeTo, diskWithTerms } from "./scripted-scenarios.ts";

/** Runs a scenario's commands and returns its text with the current output. */
export function runScenario(text: string): string {
  const runner = new ScenarioRunner();
  const out: string[] = [];
  let skipping = false;
  for (const line of text.split("\n")) {
    if (line.startsWith("> ")) {
      out.push(line, ...runner.command(line.slice(2).trim()).map((output) => `  ${output}`));
      skipping = true;
    } else if (!skipping || !line.startsWith("  ")) {
      skipping = false;
      out.push(line);
    }
  }
  return out.join("\n");
}

class ScenarioRunner {
  #cluster: TestCluster = new TestCluster({ letters: "" });
  #invariants: Invariants;
  readonly #states: Map<string, string> = new Map();
  #out: string[] = [];
  #quiet = false;

  constructor() {
    this.#invariants = this.#observe();
  }

  #observe(): Invariants {
    const invariants = new Invariants(this.#cluster);
    const check = this.#cluster.onIteration;
    this.#cluster.onIteration = (member) => {
      check?.(member);
      this.#recordState(member);
    };
    return invariants;
  }

  command(line: string): readonly string[] {
    this.#out = [];
    const words = line.split(/\s+/);
    const [name = "", first = "", ...rest] = words;
    const option = (key: string): string => words.find((word) => word.startsWith(`${key}=`))?.slice(key.length + 1) ?? "";
    this.#run({ name, first, rest, option });
    this.#invariants.checkLogMatching();
    return this.#out.length === 0 ? ["ok"] : this.#out;
  }

  #run(command: {
    readonly name: string;
    readonly first: string;
    readonly rest: readonly string[];
    readonly option: (key: string) => string;
  }): void {
    const { name, first, rest, option } = command;
    const cluster = this.#cluster;
    const [second = ""] = rest;
    switch (name) {
      case "member": {
        const configuration = createConfiguration({
          voters: option("voters"),
          outgoing: option("outgoing"),
          learners: option("learners"),
        });
        const terms = option("log") === "" ? [] : option("log").split(",").map(Number);
        const term = option("term") === "" ? (terms.at(-1) ?? 0) : Number(option("term"));
        cluster.add(first, configuration, diskWithTerms(terms, { term }));
        return;
      }
      case "one-entry-an-append":
        this.#cluster = new TestCluster({ letters: "", limits: { maxAppendBytes: 1 } });
        this.#invariants = this.#observe();
        return;
      case "time": {
        const members = second === "" ? [...cluster.members.values()] : [...second].map((letter) => cluster.member(letter));
        for (const member of members) member.advance(Number(first));
        return;
      }
      case "elect": {
        this.#quiet = true;
        for (const member of cluster.members.values()) member.now += 1_000;
        const member = cluster.member(first);
        member.advance(Math.max(0, member.raft.nextDeadline() - member.now));
        cluster.settle();
        this.#quiet = false;
        return;
      }
      case "settle": {
        const [isolated, droppedKinds] = [option("cut"), option("no")];
        const isDropped = (message: Message): boolean =>
          isolated.includes(letterOf(message.from)) ||
          isolated.includes(letterOf(message.to)) ||
          droppedKinds.split(",").includes(message.kind);
        this.#settle((message) => isDropped(message));
        return;
      }
      case "deliver": {
        const matches = this.#matchRoute(first);
        const messages = cluster.messages.filter(matches);
        cluster.drop(matches);
        for (const message of messages) this.#deliver(message);
        return;
      }
      case "drop":
        this.#out.push(`${cluster.drop(first === "" ? undefined : this.#matchRoute(first))} lost`);
        return;
      case "persist":
        assert(cluster.member(first).persist(), "a disk write is pending");
        return;
      case "propose": {
        const entry = cluster.member(first).propose(rest.join(" "));
        this.#out.push(
          entry === undefined ? `refused: ${cluster.member(first).raft.proposalRejection()}` : `${entry.index}/${entry.term}`,
        );
        return;
      }
      case "read": {
        const member = cluster.member(first);
        member.beginIteration();
        for (const requestId of rest) member.raft.requestRead(Number(requestId));
        member.endIteration();
        return;
      }
      case "transfer": {
        const member = cluster.member(first);
        member.beginIteration();
        const rejection = member.raft.transferLeadership(second === "" ? undefined : memberIdOf(second));
        if (rejection !== undefined) this.#out.push(`refused: ${rejection}`);
        member.endIteration();
        return;
      }
      case "change": {
        const member = cluster.member(first);
        member.beginIteration();
        const rejection = member.raft.proposeConfiguration(changeTo(option("voters"), option("learners")));
        if (rejection !== undefined) this.#out.push(`refused: ${rejection}`);
        member.endIteration();
        return;
      }
      case "crash":
        cluster.member(first).crash();
        return;
      case "restart":
        cluster.member(first).restart();
        cluster.member(first).endIteration();
        return;
      case "suspend":
        cluster.member(first).wallOffset += Number(second);
        return;
      case "snapshot":
        cluster.member(first).apply();
        cluster.member(first).snapshot(Number(second), Number(second));
        return;
      case "status":
        for (const member of cluster.members.values()) {
          member.beginIteration();
          this.#out.push(`${member.letter}: ${formatStatus(member)}`);
        }
        return;
      case "logs":
        for (const { letter, disk } of cluster.members.values()) {
          this.#out.push(
            `${letter}: ${disk.firstIndex > 1 ? `[1-${disk.firstIndex - 1}] ` : ""}` +
              disk.entries.map(({ term }) => term).join(" "),
          );
        }
        return;
      default:
        assert(false, `"${name}" is a known command`);
    }
  }

  #matchRoute(arrow: string): (message: Message) => boolean {
    const [from, to] = arrow.split("->");
    return (message) => letterOf(message.from) === from && letterOf(message.to) === to;
  }

  /** Like TestCluster.settle(), but records every message. */
  #settle(isDropped: (message: Message) => boolean): void {
    for (let steps = 0; steps < 2_000; steps++) {
      let madeProgress = false;
      for (const member of this.#cluster.members.values()) {
        if (!member.isUp) continue;
        madeProgress = member.persist() || madeProgress;
        madeProgress = member.serveLogRead() || madeProgress;
      }
      this.#cluster.drop(isDropped);
      const message = this.#cluster.messages.shift();
      if (message !== undefined) this.#deliver(message);
      else if (!madeProgress) {
        const [snapshot] = this.#cluster.snapshots;
        if (snapshot === undefined) return;
        this.#out.push(
          `${letterOf(snapshot.from)}->${letterOf(snapshot.to)} snapshot ` +
            `${snapshot.meta.lastIncludedIndex}/${snapshot.meta.lastIncludedTerm}`,
        );
        this.#cluster.deliverSnapshot();
      }
    }
    assert(false, "the scenario becomes quiescent");
  }

  #deliver(message: Message): void {
    const down = this.#cluster.member(letterOf(message.to)).isUp ? "" : " (down)";
    this.#out.push(formatMessage(message) + down);
    this.#cluster.deliver(message);
  }

  #recordState(member: TestMember): void {
    const { letter, raft } = member;
    for (const { requestId, index } of member.reads.splice(0))
      this.#out.push(`${letter}: read ${requestId} at ${index ?? "none"}`);
    const state = `${raft.role} of term ${raft.term}`;
    const before = this.#states.get(letter);
    this.#states.set(letter, state);
    if (before !== undefined && before !== state && !this.#quiet) this.#out.push(`${letter}: ${before} -> ${state}`);
  }
}

function formatStatus({ raft, isUp, now }: TestMember): string {
  if (!isUp) return "down";
  const leader = raft.leader === undefined ? "none" : letterOf(raft.leader);
  const lease = raft.leaseUntil() > now ? " lease" : "";
  const log = `log ${raft.firstIndex}-${raft.lastIndex} commit ${raft.commitIndex}`;
  return `${raft.role} term ${raft.term} leader ${leader} ${log} ${formatConfiguration(raft.configuration)}${lease}`;
}

function formatConfiguration({ incoming, outgoing, learners, learnersNext }: Configuration): string {
  const part = (name: string, ids: readonly string[]): string =>
    ids.length === 0 ? "" : ` ${name} ${ids.map(letterOf).join("")}`;
  const others = part("outgoing", outgoing) + part("learners", learners) + part("learnersNext", learnersNext);
  return `voters ${incoming.map(letterOf).join("")}${others}`;
}

function formatMessage(message: Message): string {
  const head = `${letterOf(message.from)}->${letterOf(message.to)}`;
  const termText = `term ${message.term}`;
  switch (message.kind) {
    case "RequestVote": {
      const { preVote, lastLogIndex, lastLogTerm, transfer } = message;
      const last = `last ${lastLogIndex}/${lastLogTerm}${transfer ? " transfer" : ""}`;
      return `${head} ${preVote ? "PreVote" : "RequestVote"} ${termText} ${last}`;
    }
    case "RequestVoteReply":
      return (
        `${head} ${message.preVote ? "PreVoteReply" : "RequestVoteReply"} ` +
        `${termText} ${message.granted ? "granted" : "refused"}`
      );
    case "AppendEntries": {
      const entries = message.entries
        .map(({ index, term, kind }) => `${index}/${term}${kind === "command" ? "" : `:${kind}`}`)
        .join(" ");
      return (
        `${head} AppendEntries ${termText} after ${message.prevLogIndex}/${message.prevLogTerm} ` +
        `[${entries}] commit ${message.commitIndex}`
      );
    }
    case "AppendEntriesReply": {
      const { success, index, conflictIndex, conflictTerm } = message;
      const result = success ? `agrees to ${index}` : `refuses ${index}, try ${conflictIndex}/${conflictTerm}`;
      return `${head} AppendEntriesReply ${termText} ${result}`;
    }
    case "Heartbeat":
      return `${head} Heartbeat ${termText} round ${message.round} commit ${message.commitIndex}`;
    case "HeartbeatReply":
      return `${head} HeartbeatReply ${termText} round ${message.round}`;
    case "ReadIndex":
      return `${head} ReadIndex ${termText}`;
    case "ReadIndexReply":
      return `${head} ReadIndexReply ${termText} index ${message.index}`;
    case "DurableIndex":
      return `${head} DurableIndex ${termText} index ${message.index}`;
    case "TimeoutNow":
      return `${head} TimeoutNow ${termText}`;
    case "InstallSnapshot":
      return `${head} InstallSnapshot ${termText} ${message.snapshot.lastIncludedIndex}/${message.snapshot.lastIncludedTerm}`;
  }
}
