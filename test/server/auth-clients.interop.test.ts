/**
 * Tests authentication with real clients: Go's clientv3, Java's jetcd, Python's etcd3, npm's etcd3
 * and etcdctl. Each is rejected for a wrong password and for a forbidden key, reauthenticates when
 * its token is invalidated, acquires a lock, and loses a watch when its permission is revoked. The
 * same programs run against a real etcd, which keeps the watch.
 * serve.language-clients.interop.test.ts lists the variables that locate them.
 */
import assert from "node:assert/strict";
import { once } from "node:events";
import { describe } from "node:test";
import { Etcd3, EtcdAuthenticationFailedError, EtcdLockFailedError, EtcdPermissionDeniedError } from "etcd3";
import { CliProcess } from "../../src/cli/test/processes.ts";
import { passwordOf, READ, READ_WRITE } from "../../src/server/test/auth/auth-fixture.ts";
import {
  runScenariosAgainst,
  authScenario,
  type AuthScenario,
  type StartAuthScenario,
} from "../../src/server/test/auth/scenario.ts";
import { call } from "../../src/server/test/auth/transports.ts";
import { comparable, etcdctl } from "../../src/server/test/etcdctl.ts";
import { repoPath } from "../support/paths.ts";

const { ETCD_GO_CLIENT, ETCD_JAVA_CLASS_PATH, ETCD_PYTHON, NEWEST_ETCDCTL } = process.env;
const PYTHON_CLIENT = repoPath("test/interop/peers/python/client.py");

/**
 * The user app has its own prefix, the prefix of Python's locks, and the role news for reading the
 * key news.
 */
async function startWithApp(start: StartAuthScenario): Promise<AuthScenario> {
  const s = await start();
  await s.addUser("app", [READ_WRITE, "app/", "app0"], [READ_WRITE, "/locks/", "/locks0"]);
  await s.addRole("app", "news", [READ, "news"]);
  await s.enable();
  return s;
}

runScenariosAgainst("this server", "etcd 3.7");

void describe("real clients authenticate", { concurrency: 4 }, () => {
  for (const [name, variable, command] of [
    ["clientv3 in Go", "ETCD_GO_CLIENT", [ETCD_GO_CLIENT]],
    ["jetcd in Java", "ETCD_JAVA_CLASS_PATH", ["java", "-cp", ETCD_JAVA_CLASS_PATH, "JetcdClient"]],
    ["etcd3 in Python", "ETCD_PYTHON", [ETCD_PYTHON, PYTHON_CLIENT]],
  ] as const) {
    authScenario(
      `A program authenticates with ${name}`,
      async (start, context) => {
        const s = await startWithApp(start);
        const environment = s.isOurs ? {} : { IS_REAL_ETCD: "1" };
        const program = new CliProcess(context, ["logins", s.address], { command: command as readonly string[], environment });
        assert.deepEqual([await program.exited, program.stdout], [0, "ok\n"], program.stdout + program.stderr);
      },
      { skip: process.env[variable] === undefined && `${variable} is not set` },
    );
  }

  authScenario("A program authenticates with etcd3 from npm", async (start, context) => {
    const s = await startWithApp(start);
    const connectAsApp = (password: string): Etcd3 => {
      const client = new Etcd3({ hosts: `http://${s.address}`, auth: { username: "app", password } });
      context.after(() => client.close());
      return client;
    };
    await assert.rejects(connectAsApp("wrong").get("app/k").string(), EtcdAuthenticationFailedError);
    const app = connectAsApp(passwordOf("app"));
    await app.put("app/k").value("1");
    await assert.rejects(app.get("other").string(), EtcdPermissionDeniedError);
    await s.mustCall(call("Auth.UserChangePassword", { name: "app", password: passwordOf("app") }));
    assert.equal(await app.get("app/k").string(), "1");
    await app
      .lock("app/lock")
      .ttl(2)
      .do(() => assert.rejects(app.lock("app/lock").ttl(2).acquire(), EtcdLockFailedError));

    const watcher = await app.watch().key("news").create();
    await Promise.all([once(watcher, "put"), s.put("news")]);
    if (!s.isOurs) return watcher.cancel();
    const revoked = s.mustCall(call("Auth.UserRevokeRole", { name: "app", role: "news" }));
    await assert.rejects(Promise.all([once(watcher, "put"), revoked.then(() => s.put("news"))]), EtcdPermissionDeniedError);
  });

  authScenario(
    "etcdctl manages users and authenticates",
    async (start, context) => {
      const s = await start();
      const run = async (line: string, expected: string | RegExp): Promise<void> => {
        const printed = await etcdctl(s.address, ["--command-timeout=30s", "--dial-timeout=30s", ...line.split(" ")], {
          program: NEWEST_ETCDCTL!,
        });
        const { out } = comparable(printed);
        s.check(line, typeof expected !== "string" && expected.test(out) ? expected : out, expected);
      };
      await run("user add root:r", "User root created\n");
      await run("auth enable", /Authentication Enabled\n/);
      await run("--user=root:r user add app:a", "User app created\n");
      await run("--user=root:r role add own", "Role own created\n");
      await run("--user=root:r role grant-permission own readwrite --prefix app/", "Role own updated\n");
      await run("--user=root:r user grant-role app own", "Role own is granted to user app\n");
      await run(
        "--user=app:a role get own",
        "Role own\nKV Read:\n\t[app/, app0) (prefix app/)\nKV Write:\n\t[app/, app0) (prefix app/)\n",
      );
      await run("--user=app:wrong get app/k", /Error: etcdserver: authentication failed/);
      await run("--user=app:a get other", /Error: etcdserver: permission denied/);
      await run("--user=app:a put app/k 1", "OK\n");
      await run("--user=app:a lock app/lock echo inside", "inside\n");
      if (!s.isOurs) return;
      const watch = new CliProcess(context, ["--endpoints", s.address, "--user=app:a", "watch", "--rev=1", "app/k"], {
        command: [NEWEST_ETCDCTL!],
      });
      await watch.waitForOutput(/PUT\napp\/k\n1\n/);
      await run("--user=root:r user revoke-role app own", "Role own is revoked from user app\n");
      await watch.waitForOutput(/watch is canceled by the server/);
    },
    { skip: NEWEST_ETCDCTL === undefined && "NEWEST_ETCDCTL is not set" },
  );
});
