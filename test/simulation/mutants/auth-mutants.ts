/** Mutants of the authorization logic. */
import { CALM_PERMISSIONS, PERMISSION_CHANGES, STALE_PERMISSIONS } from "../profiles.ts";
import type { SimulatorMutant } from "./mutants.ts";
import type { Edit } from "./mutant-bundle.ts";

const authCache = (find: string, replace: string): Edit => ({ file: "engine/auth/auth-cache.ts", find, replace });
const userCalls = (find: string, replace: string): Edit => ({ file: "engine/auth/user-calls.ts", find, replace });

export interface AuthMutant extends SimulatorMutant {
  /** The seed to start from, which saves time for rare bugs. Default: 1. */
  readonly firstSeed?: number;
}

export const AUTH_MUTANTS: readonly AuthMutant[] = [
  {
    name: "the untaken branch of a transaction is not authorized",
    edits: [
      {
        file: "core/kv/commands/command-permissions.ts",
        find: "for (const op of txn.failure) addOpPermissions(op, required);",
        replace: "",
      },
    ],
    profile: CALM_PERMISSIONS,
    maxSeeds: 2,
  },
  {
    name: "a watch outlives its permission",
    edits: [authCache("if (!NON_REVOKING_CHANGES.has(change.kind)) this.#scheduleReauthorize();", "")],
    profile: CALM_PERMISSIONS,
    maxSeeds: 2,
  },
  {
    name: "a watch outlives a permission whose revocation arrived in a snapshot",
    edits: [
      authCache(
        "this.#staleness ??= update.staleness;\n      this.#scheduleReauthorize();",
        "this.#staleness ??= update.staleness;",
      ),
    ],
    profile: { ...PERMISSION_CHANGES, maxFaultMs: 3_000, faultEveryMs: 1_000, faults: { isolateLeader: 1 } },
    firstSeed: 2,
    maxSeeds: 10,
  },
  {
    name: "a decision stays cached after a role changes",
    edits: [
      {
        file: "core/kv/auth/authorizer.ts",
        find: "if (!hasPermission(authStore, permission, roles, user?.name)) return",
        replace: `const met = user === undefined ? new Set() : (user.met ??= new Set());
          const text = permission.kind + String(permission.where?.start ?? permission.where);
          if (met.has(text) || (hasPermission(authStore, permission, roles, user?.name) && met.add(text))) continue;
          return`,
      },
    ],
    profile: CALM_PERMISSIONS,
    maxSeeds: 2,
  },
  {
    name: "a write is authorized only on admission",
    edits: [
      userCalls(
        "export class UserCalls",
        `import { CommandReader as AdmissionReader } from "../../core/kv/commands/command.ts";
          export class UserCalls`,
      ),
      userCalls(
        "return this.#calls.finishWrite(waiter, this.caller);",
        `{
            const reader = new AdmissionReader();
            reader.open(batch.lastCommand(), 1);
            reader.next();
            return this.#calls.finishWrite(waiter, this.allows(reader.declaration.permissions(reader)) ? undefined : this.caller);
          }`,
      ),
    ],
    profile: PERMISSION_CHANGES,
    maxSeeds: 10,
  },
  {
    name: "a read is authorized only on admission",
    edits: [
      userCalls("if (denial === undefined) waiter.onResult(kv, revision);", "if (true) waiter.onResult(kv, revision);"),
      userCalls("if (error === undefined) return response;", "return response;"),
    ],
    profile: PERMISSION_CHANGES,
    firstSeed: 2,
    maxSeeds: 10,
  },
  {
    name: "a member denies a permission that it has not learned of yet",
    edits: [
      authCache(
        "if (mustCatchUp || !this.allows(caller, required)) await",
        "if (mustCatchUp || this.#ageMs() > AUTH_CACHE_STALE_MS_MAX) await",
      ),
    ],
    profile: PERMISSION_CHANGES,
    maxSeeds: 12,
  },
  {
    name: "a member without a quorum keeps serving reads",
    edits: [authCache("this.#ageMs() <= AUTH_CACHE_STALE_MS_MAX && authorize(", "this.#ageMs() < Infinity && authorize(")],
    profile: STALE_PERMISSIONS,
    firstSeed: 22,
    maxSeeds: 10,
  },
  {
    name: "a member without a quorum keeps its watches open",
    edits: [authCache("if (remainingMs() <= 0)\n          this.#cancelTracked(", "if (false) this.#cancelTracked(")],
    profile: STALE_PERMISSIONS,
    firstSeed: 22,
    maxSeeds: 10,
  },
];
