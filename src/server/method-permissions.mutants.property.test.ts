/** Mutants of the authorization rules, each of which the reference model must detect. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { buildSimulator, type Edit } from "../../test/simulation/mutants/mutant-bundle.ts";
import type { simulate } from "./auth/test/decisions.ts";

const authStoreEdit = (file: string, find: string, replace: string): Edit => ({
  file: `core/kv/auth/${file}`,
  find,
  replace,
});
const permissionsEdit = (find: string, replace: string): Edit => ({
  file: "core/kv/commands/command-permissions.ts",
  find,
  replace,
});

const MUTANTS: Readonly<Record<string, Edit>> = {
  /** @guarantee authorization */
  "the untaken branch is not authorized": permissionsEdit("for (const op of txn.failure) addOpPermissions(op, required);", ""),
  "a nested transaction is not authorized": permissionsEdit("return txnPermissions(op.txn, required);", "return required;"),
  "a previous value requires no read permission": permissionsEdit("if (isRead) required.push(", "if (false) required.push("),
  "a permission for one key covers the longer keys": authStoreEdit("key-range-set.ts", "`${key}\\0`", "`${key}\\xff`"),
  "an unbounded interval ignores keys from byte 255 on": authStoreEdit(
    "authorizer.ts",
    "const { end } = interval;",
    "const { end = Uint8Array.of(255) } = interval;",
  ),
  "an empty interval is allowed": authStoreEdit("authorizer.ts", "if (isAtEnd(coveredUntil)) return false;", ""),
  "a token outlives its password": authStoreEdit("authorizer.ts", "revision < user.since || ", ""),
  "users keep a role that is deleted": authStoreEdit(
    "auth-store.ts",
    "if (user.roles.includes(role.name)) this.#revoke(",
    "if (false) this.#revoke(",
  ),
  "a cached lease decision survives an auth change": authStoreEdit(
    "lease-writer-cache.ts",
    "this.#version === this.#authStore.version ?",
    "true ?",
  ),
  "a cached lease decision survives attaching a key": authStoreEdit(
    "lease-writer-cache.ts",
    "if (writer !== undefined &&",
    "if (false &&",
  ),
  "an etcd range is authorized by its first key only": {
    file: "server/services/kv-requests.ts",
    find: "end.length === 0 ? key :",
    replace: "true ? key :",
  },
  "only the first of several keys is authorized": {
    file: "protocol/call-table.ts",
    find: "key !== undefined; key = reader.next())",
    replace: "key !== undefined; key = undefined)",
  },
};

for (const [name, edit] of Object.entries(MUTANTS)) {
  test(`the reference model detects the mutant: ${name}`, async (context) => {
    const built = await buildSimulator<typeof simulate>([edit], "src/server/auth/test/decisions.ts");
    context.after(built.close);
    assert.throws(() => built.simulate({ seed: 1, decisions: 1_000_000 }), /^Error: a leak/);
  });
}
