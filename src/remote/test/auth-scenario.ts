/** Exercises `client.auth` against this server and against etcd. */
import assert from "node:assert/strict";
import { connect, type Client } from "../../index.ts";
import { APP_CREDENTIALS } from "./users.ts";

/** Calls every `client.auth` method. The client has root's password, and auth starts out disabled. */
export async function runAuthScenario({ auth }: Client, endpoints: readonly string[]): Promise<void> {
  await assert.rejects(auth.enable(), { code: "REJECTED", message: /user "root" does not exist/ });
  await auth.addRole({ name: "root" });
  await auth.addUser({ name: "root", password: "right", roles: ["root"] });
  await auth.enable();
  const permissions = [
    { access: "readwrite", target: { prefix: "app/" } },
    { access: "write", target: { start: "x" } },
  ] as const;
  await auth.addRole({ name: "app", permissions });
  await auth.grantPermission("app", { access: "read", target: "k" });
  await auth.revokePermission("app", { start: "x" });
  await assert.rejects(auth.revokePermission("app", "none"), {
    code: "NOT_FOUND",
    details: { resource: "permission", id: "app" },
  });
  await assert.rejects(auth.addRole({ name: "app" }), { code: "ALREADY_EXISTS", details: { resource: "role", id: "app" } });
  await assert.rejects(auth.addUser({ name: "half", roles: ["none"] }), { code: "NOT_FOUND", mayHaveApplied: false });
  await assert.rejects(auth.addUser({ name: "long", password: "x".repeat(73) }), { code: "INVALID_ARGUMENT" });
  await assert.rejects(auth.deleteUser("root"), { code: "REJECTED" });
  await auth.addUser({ name: "app", password: "first" });
  await auth.changePassword("app", "right");
  await auth.grantRole("app", "app");
  assert.deepEqual(await auth.listUsers(), [
    { name: "app", roles: ["app"] },
    { name: "root", roles: ["root"] },
  ]);
  assert.deepEqual((await auth.listRoles())[0], { name: "app", permissions: [permissions[0], { access: "read", target: "k" }] });
  await assert.rejects(
    connect({
      endpoints,
      connectTimeoutMs: 10_000,
      timeoutMs: 30_000,
      thread: "inline",
      auth: { username: "app", password: "" },
    }),
    { code: "UNAUTHENTICATED" },
  );
  const app = await connect({ endpoints, connectTimeoutMs: 10_000, timeoutMs: 30_000, thread: "inline", auth: APP_CREDENTIALS });
  try {
    await app.put("app/k", "v");
    await assert.rejects(app.auth.deleteRole("app"), { code: "PERMISSION_DENIED", details: { access: "admin" } });
  } finally {
    await app.close();
  }
  await auth.revokeRole("app", "app");
  await auth.deleteRole("app");
  await auth.deleteUser("app");
  await assert.rejects(auth.deleteUser("app"), { code: "NOT_FOUND", details: { resource: "user", id: "app" } });
  await auth.disable();
}
