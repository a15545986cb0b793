/** Tests authentication and the user and role commands. This server and a real etcd must behave the same. */
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import path from "node:path";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { Servers } from "../server/test/servers.ts";
import { ETCDS } from "../server/test/wire.ts";
import { EXIT } from "./exit.ts";
import { Remote } from "./remote.ts";
import { Program, temporaryDirectory } from "./test/processes.ts";
import { askerOf, QUICK_AUTH, startCommand } from "./test/auth-commands.ts";
import { run } from "./test/world.ts";
import { CLI } from "../../test/support/paths.ts";

const PROGRAMS = ["ours", ...ETCDS.filter(({ version }) => version === "3.7").map(({ program }) => program)];
/** util-linux's `script` runs a program in a pseudoterminal. */
const NO_TERMINAL = /util-linux/.test(String(spawnSync("script", ["--version"]).stdout)) ? false : "script(1) is not installed";

for (const program of PROGRAMS) {
  test(`users and roles, with ${program === "ours" ? "this server" : "etcd 3.7"}`, { timeout: 120_000 }, async (context) => {
    const [address = ""] = (await Servers.start(context, program, 1, { flags: () => QUICK_AUTH })).addresses;
    const nobody = askerOf(address);
    const root = askerOf(address, "root:top");
    const alice = askerOf(address, "alice:wonder land");

    await context.test("they can be added, shown and changed while auth is disabled, when credentials are harmless", async () => {
      await nobody.says("auth status", /^auth is off, at revision \d+\n$/);
      await nobody.fails("auth enable", EXIT.refused, /there is no user root: add it first/);
      await nobody.says("user add root:top", "user root is added\n");
      await root.says("user add alice", "user alice is added\n", { stdin: "wonder land\n" });
      await root.says("user add a:b --no-password -o json", '{"user":"a:b"}\n');
      await root.fails("user add alice:x", EXIT.refused, /user name already exists/);
      await root.fails("user add bob:", EXIT.usage, /the password is empty/);
      await root.fails("user add bob", EXIT.usage, /standard input has no line with the new password of bob/);
      await root.fails("user add bob", EXIT.usage, /the two passwords differ/, { stdin: "a\rb\r", isAtTerminal: true });
      await root.says("user list", "a:b\nalice\nroot\n");
      await root.says("user delete a:b", "user a:b is deleted\n");
      await root.fails("user delete a:b", EXIT.no, /there is no user a:b/);
      await root.says("role add app", "role app is added\n");
      await root.says("role grant-permission app readwrite app/ --prefix", "role app may read and write the prefix app/\n");
      await root.says("role grant-permission app READ b d", "role app may read the keys from b to before d\n");
      await root.says("role grant-permission app write w", "role app may write the key w\n");
      await root.says("role grant-permission app read x --from-key", "role app may read the keys from x on\n");
      await root.says("role grant-permission app read --all -o json", '{"role":"app","access":"read","target":{"all":true}}\n');
      await root.fails("role grant-permission app all k", EXIT.usage, /ACCESS must be read, write or readwrite/);
      await root.fails("role grant-permission app read d b", EXIT.refused, /invalid auth management \(END must come after KEY/);
      for (const keys of ["--all", "x --from-key", "b d"]) await root.says(`role revoke-permission app ${keys}`, /no longer/);
      await root.fails("role revoke-permission app app/", EXIT.refused, /permission is not granted.*needs --prefix/);
      await root.says("role get app", "readwrite  the prefix app/\nwrite      the key w\n");
      await root.fails("role get none", EXIT.no, /there is no role none/);
      await root.says("user grant-role alice app", "user alice has the role app\n");
      await root.says("user get alice", "app\n");
      const permissions = '[{"access":"readwrite","target":{"prefix":"app/"}},{"access":"write","target":"w"}]';
      await root.says(
        "user get alice --detail -o json",
        `{"user":"alice","roles":[{"role":"app","permissions":${permissions}}]}\n`,
      );
      await root.fails("user grant-role app alice", EXIT.refused, /user name not found \(user list shows/);
      await nobody.says("auth enable", "auth is on\n");
      await root.fails("user delete root", EXIT.refused, /while auth is on, the user root and its role root must stay/);
      await root.says("user get root --detail", "root\n  readwrite  all keys\n");
      await root.says("role list -o json", '["app","root"]\n');
    });

    await context.test("a command runs with its user's permissions, and a denial says that nothing was done", async () => {
      await nobody.says("put app/k --user alice", /^revision/, { stdin: "wonder land\nthe value" });
      await alice.says("get app/k --raw", "the value");
      await alice.fails("put other v", EXIT.refused, /permission denied\n$/);
      await alice.fails("lock other", EXIT.refused, /permission denied\n$/);
      await alice.fails("watch other", EXIT.refused, /the watch was ended: etcdserver: permission denied\n$/);
      await alice.fails("elect other --listen", EXIT.refused, /permission denied\n$/);
      await alice.fails("user list", EXIT.refused, /permission denied\n$/);
      for (const command of ["get app/k", "watch app/k", "lock app/l"])
        await nobody.fails(command, EXIT.refused, /auth is on: log in with --user/);
      await nobody.fails("put app/k v --user nobody:x", EXIT.refused, /authentication failed, invalid user ID or password\n$/);
      const remote = new Remote({ endpoints: [address], timeoutMs: 5_000, signal: context.signal });
      context.after(() => remote.close());
      const { token } = await remote.call("etcdserverpb.Auth", "Authenticate", { name: "alice", password: "wonder land" });
      await nobody.says(`--token ${token} get app/k --raw`, "the value");
      await nobody.fails("get app/k --token junk", EXIT.refused, /invalid auth token/);
    });

    await context.test("operator commands work", async () => {
      for (const each of [nobody, alice, root]) await each.says("endpoint health", /is healthy/);
      await alice.says("status", /keys +this user may not count them/);
      await root.says("status", /keys +1\n/);
      await alice.says("endpoint status --cluster", /leader/);
      await root.says(`snapshot save ${path.join(temporaryDirectory(context), "backup")}`, /saved at/);
      assert.match((await alice.ask("check perf --seconds 1 --clients 2 --prefix app/perf/")).stdout, /; 0 failed\n$/);
    });

    await context.test("a password typed at a terminal is not echoed", { skip: NO_TERMINAL }, async () => {
      const main = CLI;
      const command = `"${process.execPath}" "${main}" get app/k --user alice --endpoints ${address}`;
      const typed = new Program(context, ["-qec", command, "/dev/null"], { command: ["script"] });
      await typed.said(/password of alice:/);
      typed.child.stdin?.write("wonder land\r");
      assert.equal(await typed.ended, EXIT.done);
      assert.equal(typed.stdout.replaceAll("\r", ""), "password of alice:\napp/k\nthe value\n");
    });

    await context.test("a command exits even if its password pipe stays open, and can read further input from it", async () => {
      const login = ["--user", "alice", "--endpoints", address];
      const [get, put] = ["get", "put"].map((name) => new Program(context, [name, "app/k", ...login]));
      for (const each of [get, put]) each!.child.stdin?.write("wonder land\n");
      assert.equal(await get!.ended, EXIT.done);
      put!.child.stdin?.end("the value");
      assert.equal(await put!.ended, EXIT.done);
      await alice.says("get app/k -o json", /"value":"the value".*"version":2/);
    });

    await context.test(
      "a lock reauthenticates when its token is invalidated, and is lost when its permission is revoked",
      async () => {
        const lock = startCommand(context, alice, "lock app/l --ttl 2");
        await lock.printed(/app\/l\//);
        // Setting a password invalidates the user's tokens, even if the password is unchanged.
        await root.says("user passwd alice", "user alice has a new password\n", { stdin: "wonder land" });
        const [, lease = ""] = /app\/l\/([0-9a-f]+)/.exec(lock.stdout()) ?? [];
        const kept = startCommand(context, alice, `lease keep-alive ${lease}`);
        await kept.printed(/renewed/);
        await root.says("user passwd alice", /new password/, { stdin: "wonder land" });
        await kept.printed(/(renewed.*\n){3}/);
        assert.equal(lock.isRunning(), true);
        await root.says("user revoke-role alice app", "user alice no longer has the role app\n");
        const [lost, refused] = await Promise.all([lock.ended, kept.ended]);
        assert.deepEqual([lost.code, refused.code], [EXIT.refused, EXIT.refused]);
        assert.match(lost.stderr, /app\/l was lost: its lease may not be renewed: etcdserver: permission denied/);
        assert.match(refused.stderr, /permission denied/);
      },
    );

    // In etcd, a stream keeps the permissions that it started with.
    if (program === "ours") {
      await context.test("a watch and an election observer stop when their permission is revoked", async () => {
        await root.says("user grant-role alice app", /has the role/);
        const leader = startCommand(context, root, "elect app/e first");
        const followers = ["watch app/k --rev 1", "elect app/e --listen"].map((each) => startCommand(context, alice, each));
        await Promise.all([leader, ...followers].map((each) => each.printed(/\n/)));
        await root.says("role revoke-permission app app/ --prefix", /no longer/);
        for (const { code, stderr } of await Promise.all(followers.map(({ ended }) => ended))) {
          assert.equal(code, EXIT.refused);
          assert.match(stderr, /permission denied\n$/);
        }
      });
    }

    await context.test("auth can be disabled again", async () => {
      await root.says("role delete app", "role app is deleted\n");
      await root.says("auth disable -o json", '{"enabled":false}\n');
      await nobody.says("get app/k --raw", "the value");
    });
  });
}

test("a watch, a lock and an observer continue when token expiry closes their streams", { timeout: 60_000 }, async (context) => {
  const flags = [...QUICK_AUTH, "--auth-token-ttl", "1", "--auth-token-ends-streams"];
  const [address = ""] = (await Servers.start(context, "ours", 1, { flags: () => flags })).addresses;
  const root = askerOf(address, "root:top");
  await root.says("user add root:top", /added/);
  await root.says("auth enable", /on/);
  const leader = startCommand(context, root, "elect e first");
  await leader.printed(/first/);
  const [watch, listener, waiting] = ["watch k", "elect e --listen", "lock e"].map((each) => startCommand(context, root, each));
  await sleep(1_500);
  await root.says("put k v", /revision/);
  await watch!.printed(/^PUT\nk\nv\n$/);
  await root.says(`del ${leader.stdout().split("\n")[0]}`, "1\n");
  await waiting!.printed(/^e\//);
  await listener!.printed(/^e\/\w+\nfirst\ne\/\w+\n\n$/);
});

test("the dev prompt also authenticates", { timeout: 60_000 }, async () => {
  const typed = ["user add root:top", "auth enable", "put k refused", "put k v --user root:top", "history k --user root:top"];
  const { stdout, stderr } = await run(["dev", "--nodes", "1", "--port", "0"], { stdin: `${typed.join("\n")}\n` });
  assert.match(stdout, /value\n2 +put +root +v\n$/);
  assert.match(stderr, /auth is on: log in with --user/);
});
