/**
 * Measures one authorization check with 10,000 users of ten roles each, and 1,000 roles of 100
 * ranges each.
 */
import { setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";
import { packAuthChange, readAuthChange, type AuthChange } from "../src/core/kv/auth/auth-change.ts";
import { AuthStore } from "../src/core/kv/auth/auth-store.ts";
import { createCaller, type Caller } from "../src/core/kv/auth/caller.ts";
import type { Grant } from "../src/core/kv/auth/grants.ts";
import { authorize, type RequiredPermission } from "../src/core/kv/auth/authorizer.ts";
import type { BenchContext } from "./interruptions.ts";
import { round, summarize } from "./report.ts";

const USERS = 10_000;
const ROLES = 1_000;
const USER_ROLES = 10;
const RANGES = 100;
/** Number of distinct requests to cycle through, enough to mostly defeat the CPU caches. */
const REQUESTS = 100_000;

const digits = (number: number): string => String(number).padStart(4, "0");
/** The ranges of all roles are interleaved so that no role can be ruled out cheaply. */
const prefixOf = (role: number, range: number): string => `/services/service-${digits(range)}/team-${digits(role)}`;
const roleOf = (user: number, slot: number): number => (user * 7 + slot * 97) % ROLES;

export function measureAuthorization({ quick, print, goals }: BenchContext): Promise<void> {
  const before = usedBytes();
  const nodeStore = buildAuthStore();
  const threadStore = new AuthStore();
  for (const text of structuredClone(nodeStore.copy())) threadStore.restore(JSON.parse(text));
  const megabytes = (usedBytes() - before) / 1e6;
  const name = `${round(USERS)} users, ${USER_ROLES} roles each, ${round(ROLES)} roles of ${RANGES} ranges`;
  print(`\n${name}: ${round(megabytes)} MB for the node's auth store and one thread's copy`);
  goals.push(
    summarize("auth store of the node and one thread", [megabytes], { unit: "MB", required: 100, comparison: "atMost" }),
  );
  const callers = Array.from({ length: USERS }, (_, user) =>
    createCaller({ user: `user-${user}`, revision: nodeStore.revision }),
  );
  for (const target of ["key", "range"] as const) {
    for (const verdict of ["allowed", "denied"] as const) {
      const requests = Array.from({ length: REQUESTS }, (_, index) => {
        const user = (index * 7_919) % USERS;
        const pass = Math.floor(index / USERS);
        const role = roleOf(user, verdict === "allowed" ? (user + pass) % USER_ROLES : USER_ROLES + pass);
        const start = Buffer.from(`${prefixOf(role, (index * 31 + pass) % RANGES)}/item-${index}`);
        return {
          caller: callers[user]!,
          where: target === "key" ? start : { start, end: Buffer.concat([start, Buffer.of(255)]) },
        };
      });
      // Discard the warm-up round.
      const times = Array.from({ length: quick ? 4 : 10 }, () => measureCpuUs(threadStore, requests, verdict)).slice(1);
      const goal = summarize(`authorization check: ${target}, ${verdict}`, times, {
        unit: "us",
        required: 5,
        comparison: "atMost",
      });
      print(`  ${target}, ${verdict}: ${round(goal.median)} us of CPU time`);
      goals.push(goal);
    }
  }
  return Promise.resolve();
}

/** Changes are encoded and decoded, as they would be when passing through the log. */
function buildAuthStore(): AuthStore {
  const authStore = new AuthStore();
  const apply = (change: AuthChange): void => {
    const rejection = authStore.apply(readAuthChange(packAuthChange(change))!);
    if (rejection !== undefined) throw new Error(`${change.kind} was rejected: ${rejection}`);
  };
  for (let role = 0; role < ROLES; role++) {
    const grant = (_: unknown, range: number): Grant => ["readwrite", `${prefixOf(role, range)}/`, `${prefixOf(role, range)}0`];
    apply({ kind: "addRole", role: `role-${role}`, grants: Array.from({ length: RANGES }, grant) });
  }
  for (let user = 0; user < USERS; user++) {
    const roles = Array.from({ length: USER_ROLES }, (_, slot) => `role-${roleOf(user, slot)}`);
    apply({ kind: "addUser", user: `user-${user}`, hash: `$2b$10$${String(user).padStart(53, ".")}`, roles });
  }
  apply({ kind: "addUser", user: "root", hash: undefined, roles: ["root"] });
  apply({ kind: "enable" });
  return authStore;
}

function measureCpuUs(
  authStore: AuthStore,
  requests: readonly { readonly caller: Caller; readonly where: (RequiredPermission & { kind: "read" | "write" })["where"] }[],
  verdict: "allowed" | "denied",
): number {
  const before = process.cpuUsage();
  for (const { caller, where } of requests) {
    if ((authorize(authStore, caller, [{ kind: "write", where }])?.code ?? "allowed") !== verdict)
      throw new Error("unexpected authorization result");
  }
  const { user, system } = process.cpuUsage(before);
  return (user + system) / requests.length;
}

function usedBytes(): number {
  setFlagsFromString("--expose-gc");
  const collect = runInNewContext("gc") as () => void;
  collect();
  collect();
  const { heapUsed, external } = process.memoryUsage();
  return heapUsed + external;
}
