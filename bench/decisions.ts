/**
 * Measures one authorization check with 10,000 users of ten roles each, and 1,000 roles of 100
 * ranges each.
 */
import { setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";
import { packAccountChange, readAccountChange, type AccountChange } from "../src/core/kv/accounts/account-change.ts";
import { Accounts } from "../src/core/kv/accounts/accounts.ts";
import { createCaller, type Caller } from "../src/core/kv/accounts/caller.ts";
import type { Grant } from "../src/core/kv/accounts/grants.ts";
import { judge, type Need } from "../src/core/kv/accounts/judge.ts";
import type { Setting } from "./interruptions.ts";
import { round, summarize } from "./report.ts";

const USERS = 10_000;
const ROLES = 1_000;
const USER_ROLES = 10;
const RANGES = 100;
/** Number of distinct requests to cycle through, enough to mostly defeat the CPU caches. */
const QUESTIONS = 100_000;

const digits = (number: number): string => String(number).padStart(4, "0");
/** The ranges of all roles are interleaved so that no role can be ruled out cheaply. */
const prefixOf = (role: number, range: number): string => `/services/service-${digits(range)}/team-${digits(role)}`;
const roleOf = (user: number, place: number): number => (user * 7 + place * 97) % ROLES;

export function measureDecisions({ quick, print, goals }: Setting): Promise<void> {
  const before = usedBytes();
  const ofNode = buildAccounts();
  const ofThread = new Accounts();
  for (const text of structuredClone(ofNode.copy())) ofThread.restore(JSON.parse(text));
  const megabytes = (usedBytes() - before) / 1e6;
  const name = `${round(USERS)} users, ${USER_ROLES} roles each, ${round(ROLES)} roles of ${RANGES} ranges`;
  print(`\n${name}: ${round(megabytes)} MB for the node's auth store and one thread's copy`);
  goals.push(summarize("auth store of the node and one thread", [megabytes], { unit: "MB", required: 100, bound: "most" }));
  const callers = Array.from({ length: USERS }, (_, user) => createCaller({ user: `user-${user}`, revision: ofNode.revision }));
  for (const what of ["key", "range"] as const) {
    for (const verdict of ["allowed", "denied"] as const) {
      const questions = Array.from({ length: QUESTIONS }, (_, at) => {
        const user = (at * 7_919) % USERS;
        const turn = Math.floor(at / USERS);
        const role = roleOf(user, verdict === "allowed" ? (user + turn) % USER_ROLES : USER_ROLES + turn);
        const start = Buffer.from(`${prefixOf(role, (at * 31 + turn) % RANGES)}/item-${at}`);
        return { caller: callers[user]!, where: what === "key" ? start : { start, end: Buffer.concat([start, Buffer.of(255)]) } };
      });
      // Discard the warm-up round.
      const times = Array.from({ length: quick ? 4 : 10 }, () => microsecondsOf(ofThread, questions, verdict)).slice(1);
      const goal = summarize(`authorization check: ${what}, ${verdict}`, times, { unit: "us", required: 5, bound: "most" });
      print(`  ${what}, ${verdict}: ${round(goal.median)} us of CPU time`);
      goals.push(goal);
    }
  }
  return Promise.resolve();
}

/** Changes are encoded and decoded, as they would be when passing through the log. */
function buildAccounts(): Accounts {
  const accounts = new Accounts();
  const apply = (change: AccountChange): void => {
    const refusal = accounts.apply(readAccountChange(packAccountChange(change))!);
    if (refusal !== undefined) throw new Error(`${change.kind} was rejected: ${refusal}`);
  };
  for (let role = 0; role < ROLES; role++) {
    const grant = (_: unknown, range: number): Grant => ["readwrite", `${prefixOf(role, range)}/`, `${prefixOf(role, range)}0`];
    apply({ kind: "addRole", role: `role-${role}`, grants: Array.from({ length: RANGES }, grant) });
  }
  for (let user = 0; user < USERS; user++) {
    const roles = Array.from({ length: USER_ROLES }, (_, place) => `role-${roleOf(user, place)}`);
    apply({ kind: "addUser", user: `user-${user}`, hash: `$2b$10$${String(user).padStart(53, ".")}`, roles });
  }
  apply({ kind: "addUser", user: "root", hash: undefined, roles: ["root"] });
  apply({ kind: "enable" });
  return accounts;
}

function microsecondsOf(
  accounts: Accounts,
  questions: readonly { readonly caller: Caller; readonly where: (Need & { kind: "read" | "write" })["where"] }[],
  verdict: "allowed" | "denied",
): number {
  const before = process.cpuUsage();
  for (const { caller, where } of questions) {
    if ((judge(accounts, caller, [{ kind: "write", where }])?.code ?? "allowed") !== verdict)
      throw new Error("unexpected authorization result");
  }
  const { user, system } = process.cpuUsage(before);
  return (user + system) / questions.length;
}

function usedBytes(): number {
  setFlagsFromString("--expose-gc");
  const collect = runInNewContext("gc") as () => void;
  collect();
  collect();
  const { heapUsed, external } = process.memoryUsage();
  return heapUsed + external;
}
