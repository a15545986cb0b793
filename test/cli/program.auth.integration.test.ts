/** Tests authentication and the user and role commands. This server and a real etcd must behave the same. */
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import path from "node:path";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { Servers } from "../../src/server/test/servers.ts";
import { ETCDS } from "../../src/server/test/wire.ts";
import { EXIT } from "../../src/cli/exit.ts";
import { Remote } from "../../src/cli/remote.ts";
import { CliProcess } from "../../src/cli/test/processes.ts";
import { createCliClient, QUICK_AUTH, startCommand } from "../../src/cli/test/cli-client.ts";
import { run } from "../../src/cli/test/run-cli.ts";
import { CLI } from "../support/paths.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";

const PROGRAMS = ["ours", ...ETCDS.filter(({ version }) => version === "3.7").map(({ program }) => program)];
/** util-linux's `script` runs a program in a pseudoterminal. */
const NO_TERMINAL = /util-linux/.test(String(spawnSync("script", ["--version"]).stdout)) ? false : "script(1) is not installed";

for (const program of PROGRAMS) {
  test(`users and roles, with ${program === "ours" ? "this server" : "etcd 3.7"}`, { timeout: 120_000 }, async (context) => {
    const [address = ""] = (await Servers.start(context, program, 1, { flags: () => QUICK_AUTH })).addresses;
    const anonymous = createCliClient(address);
    const root = createCliClient(address, "root:top");
    const alice = createCliClient(address, "alice:wonder land");

    await context.test("they can be added, shown and changed while auth is disabled, when credentials are harmless", async () => {
      await anonymous.expectOutput("auth status", /^authentication is disabled \(auth revision \d+\)\n$/);
      await anonymous.expectFailure("auth enable", EXIT.rejected, /user root does not exist: create it/);
      await anonymous.expectOutput("user add root:top", "user root created\n");
      await root.expectOutput("user add alice", "user alice created\n", { stdin: "wonder land\n" });
      await root.expectOutput("user add a:b --no-password -o json", '{"user":"a:b"}\n');
      await root.expectFailure("user add alice:x", EXIT.rejected, /user name already exists/);
      await root.expectFailure("user add bob:", EXIT.usage, /password must not be empty/);
      await root.expectFailure("user add bob", EXIT.usage, /expected the new password for bob on standard input/);
      await root.expectFailure("user add bob", EXIT.usage, /passwords do not match/, { stdin: "a\rb\r", isTty: true });
      await root.expectOutput("user list", "a:b\nalice\nroot\n");
      await root.expectOutput("user delete a:b", "user a:b deleted\n");
      await root.expectFailure("user delete a:b", EXIT.negative, /user a:b not found/);
      await root.expectOutput("role add app", "role app created\n");
      await root.expectOutput(
        "role grant-permission app readwrite app/ --prefix",
        "granted readwrite on prefix app/ to role app\n",
      );
      await root.expectOutput("role grant-permission app READ b d", "granted read on range [b, d) to role app\n");
      await root.expectOutput("role grant-permission app write w", "granted write on key w to role app\n");
      await root.expectOutput("role grant-permission app read x --from-key", "granted read on keys from x to role app\n");
      await root.expectOutput(
        "role grant-permission app read --all -o json",
        '{"role":"app","access":"read","target":{"all":true}}\n',
      );
      await root.expectFailure("role grant-permission app all k", EXIT.usage, /ACCESS must be read, write or readwrite/);
      await root.expectFailure(
        "role grant-permission app read d b",
        EXIT.rejected,
        /invalid auth management \(END must be greater than KEY/,
      );
      for (const keys of ["--all", "x --from-key", "b d"])
        await root.expectOutput(`role revoke-permission app ${keys}`, /revoked permission/);
      await root.expectFailure("role revoke-permission app app/", EXIT.rejected, /permission is not granted.*use --prefix/);
      await root.expectOutput("role get app", "readwrite  prefix app/\nwrite      key w\n");
      await root.expectFailure("role get none", EXIT.negative, /role none not found/);
      await root.expectOutput("user grant-role alice app", "granted role app to user alice\n");
      await root.expectOutput("user get alice", "app\n");
      const permissions = '[{"access":"readwrite","target":{"prefix":"app/"}},{"access":"write","target":"w"}]';
      await root.expectOutput(
        "user get alice --detail -o json",
        `{"user":"alice","roles":[{"role":"app","permissions":${permissions}}]}\n`,
      );
      await root.expectFailure("user grant-role app alice", EXIT.rejected, /user name not found \(list users with user list/);
      await anonymous.expectOutput("auth enable", "authentication enabled\n");
      await root.expectFailure(
        "user delete root",
        EXIT.rejected,
        /user root and its role root cannot be removed while authentication is enabled/,
      );
      await root.expectOutput("user get root --detail", "root\n  readwrite  all keys\n");
      await root.expectOutput("role list -o json", '["app","root"]\n');
    });

    await context.test("a command runs with its user's permissions, and a denial says that nothing was done", async () => {
      await anonymous.expectOutput("put app/k --user alice", /^revision/, { stdin: "wonder land\nthe value" });
      await alice.expectOutput("get app/k --raw", "the value");
      await alice.expectFailure("put other v", EXIT.rejected, /permission denied\n$/);
      await alice.expectFailure("lock other", EXIT.rejected, /permission denied\n$/);
      await alice.expectFailure("watch other", EXIT.rejected, /watch canceled: etcdserver: permission denied\n$/);
      await alice.expectFailure("elect other --listen", EXIT.rejected, /permission denied\n$/);
      await alice.expectFailure("user list", EXIT.rejected, /permission denied\n$/);
      for (const command of ["get app/k", "watch app/k", "lock app/l"])
        await anonymous.expectFailure(command, EXIT.rejected, /authentication is enabled: specify --user/);
      await anonymous.expectFailure(
        "put app/k v --user nobody:x",
        EXIT.rejected,
        /authentication failed, invalid user ID or password\n$/,
      );
      const remote = new Remote(
        { endpoints: [address], timeoutMs: 5_000, tls: undefined, credentials: undefined },
        context.signal,
      );
      context.after(() => remote.close());
      const { token } = await remote.call("etcdserverpb.Auth", "Authenticate", { name: "alice", password: "wonder land" });
      await anonymous.expectOutput(`--token ${token} get app/k --raw`, "the value");
      await anonymous.expectFailure("get app/k --token junk", EXIT.rejected, /invalid auth token/);
    });

    await context.test("operator commands work", async () => {
      for (const client of [anonymous, alice, root]) await client.expectOutput("endpoint health", /is healthy/);
      await alice.expectOutput("status", /keys +unknown \(permission denied\)/);
      await root.expectOutput("status", /keys +1\n/);
      await alice.expectOutput("endpoint status --cluster", /leader/);
      await root.expectOutput(`snapshot save ${path.join(temporaryDirectory(), "backup")}`, /saved .+ to /);
      assert.match((await alice.exec("check perf --seconds 1 --clients 2 --prefix app/perf/")).stdout, /; 0 failed\n$/);
    });

    await context.test("a password typed at a terminal is not echoed", { skip: NO_TERMINAL }, async () => {
      const main = CLI;
      const command = `"${process.execPath}" "${main}" get app/k --user alice --endpoints ${address}`;
      const typed = new CliProcess(context, ["-qec", command, "/dev/null"], { command: ["script"] });
      await typed.waitForOutput(/password for alice:/);
      typed.child.stdin?.write("wonder land\r");
      assert.equal(await typed.exited, EXIT.ok);
      assert.equal(typed.stdout.replaceAll("\r", ""), "password for alice:\napp/k\nthe value\n");
    });

    await context.test("a command exits even if its password pipe stays open, and can read further input from it", async () => {
      const login = ["--user", "alice", "--endpoints", address];
      const [get, put] = ["get", "put"].map((name) => new CliProcess(context, [name, "app/k", ...login]));
      for (const command of [get, put]) command!.child.stdin?.write("wonder land\n");
      assert.equal(await get!.exited, EXIT.ok);
      put!.child.stdin?.end("the value");
      assert.equal(await put!.exited, EXIT.ok);
      await alice.expectOutput("get app/k -o json", /"value":"the value".*"version":2/);
    });

    await context.test(
      "a lock reauthenticates when its token is invalidated, and is lost when its permission is revoked",
      async () => {
        const lock = startCommand(context, alice, "lock app/l --ttl 2");
        await lock.waitForOutput(/app\/l\//);
        // Setting a password invalidates the user's tokens, even if the password is unchanged.
        await root.expectOutput("user passwd alice", "password updated for user alice\n", { stdin: "wonder land" });
        const [, lease = ""] = /app\/l\/([0-9a-f]+)/.exec(lock.stdout()) ?? [];
        const keepAlive = startCommand(context, alice, `lease keep-alive ${lease}`);
        await keepAlive.waitForOutput(/renewed/);
        await root.expectOutput("user passwd alice", /password updated/, { stdin: "wonder land" });
        await keepAlive.waitForOutput(/(renewed.*\n){3}/);
        assert.equal(lock.isRunning(), true);
        await root.expectOutput("user revoke-role alice app", "revoked role app from user alice\n");
        const [lost, denied] = await Promise.all([lock.exited, keepAlive.exited]);
        assert.deepEqual([lost.code, denied.code], [EXIT.rejected, EXIT.rejected]);
        assert.match(lost.stderr, /app\/l was lost: cannot renew its lease: etcdserver: permission denied/);
        assert.match(denied.stderr, /permission denied/);
      },
    );

    // In etcd, a stream keeps the permissions that it started with.
    if (program === "ours") {
      await context.test("a watch and an election observer stop when their permission is revoked", async () => {
        await root.expectOutput("user grant-role alice app", /granted role/);
        const leader = startCommand(context, root, "elect app/e first");
        const followers = ["watch app/k --rev 1", "elect app/e --listen"].map((line) => startCommand(context, alice, line));
        await Promise.all([leader, ...followers].map((command) => command.waitForOutput(/\n/)));
        await root.expectOutput("role revoke-permission app app/ --prefix", /revoked permission/);
        for (const { code, stderr } of await Promise.all(followers.map(({ exited }) => exited))) {
          assert.equal(code, EXIT.rejected);
          assert.match(stderr, /permission denied\n$/);
        }
      });
    }

    await context.test("auth can be disabled again", async () => {
      await root.expectOutput("role delete app", "role app deleted\n");
      await root.expectOutput("auth disable -o json", '{"enabled":false}\n');
      await anonymous.expectOutput("get app/k --raw", "the value");
    });
  });
}

test("a watch, a lock and an observer continue when token expiry closes their streams", { timeout: 60_000 }, async (context) => {
  const flags = [...QUICK_AUTH, "--auth-token-ttl", "1", "--auth-token-ends-streams"];
  const [address = ""] = (await Servers.start(context, "ours", 1, { flags: () => flags })).addresses;
  const root = createCliClient(address, "root:top");
  await root.expectOutput("user add root:top", /created/);
  await root.expectOutput("role add root", /created/);
  await root.expectOutput("auth enable", /enabled/);
  const leader = startCommand(context, root, "elect e first");
  await leader.waitForOutput(/first/);
  const [watch, listener, waiting] = ["watch k", "elect e --listen", "lock e"].map((line) => startCommand(context, root, line));
  await sleep(1_500);
  await root.expectOutput("put k v", /revision/);
  await watch!.waitForOutput(/^PUT\nk\nv\n$/);
  await root.expectOutput(`del ${leader.stdout().split("\n")[0]}`, "1\n");
  await waiting!.waitForOutput(/^e\//);
  await listener!.waitForOutput(/^e\/\w+\nfirst\ne\/\w+\n\n$/);
});

test("the dev prompt also authenticates", { timeout: 60_000 }, async () => {
  const typed = ["user add root:top", "auth enable", "put k refused", "put k v --user root:top", "history k --user root:top"];
  const { stdout, stderr } = await run(["dev", "--nodes", "1", "--port", "0"], { stdin: `${typed.join("\n")}\n` });
  assert.match(stdout, /value\n2 +\d{4}-\S+Z +put +root +v\n$/);
  assert.match(stderr, /authentication is enabled: specify --user/);
});
