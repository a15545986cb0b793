/**
 * Follows the README, the tutorials and the server page in a fresh clone, running every command exactly as written.
 * Requires the npm registry for dependencies, and the default ports, which no other test file may
 * use.
 */
import assert from "node:assert/strict";
import { execFileSync, spawnSync } from "node:child_process";
import { existsSync } from "node:fs";
import { createServer } from "node:net";
import path from "node:path";
import { test } from "node:test";
import { pathToFileURL } from "node:url";
import { CliProcess } from "../../src/cli/test/processes.ts";
import { isPortFree } from "../../src/host/network/node-free-ports.ts";
import { followClusterTutorial } from "./cluster-tutorial.ts";
import { COMMANDS, RedisTutorial } from "./walkthrough.ts";
import { cloneInto } from "../support/clone.ts";
import { ROOT } from "../support/paths.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";
import { NO_POSIX_SHELL } from "../support/platform.ts";

const PATH = [process.env["PATH"], path.join(ROOT, ".peers/etcd-3.4/usr/bin")].join(path.delimiter);
const NO_ETCDCTL =
  spawnSync("etcdctl", ["version"], { env: { PATH } }).error !== undefined &&
  "etcdctl is not installed: run scripts/install-peers.sh etcd-3.4";

test(
  "the README, the tutorials and the server page work as written in a fresh clone",
  { skip: NO_POSIX_SHELL, timeout: 600_000 },
  async (context) => {
    assert.ok(await isPortFree(2379), "this test needs port 2379: stop the server that listens there");
    const home = temporaryDirectory();
    let cwd = path.join(home, "a long path ").padEnd(150, "x");
    cloneInto(cwd);
    // Keep the registry settings, but not those that describe the npm script running this test.
    const isInherited = (name: string): boolean => !/^(?:npm_(?!config_(?:registry|cache)$)|D_ENGINE_|ETCD|INIT_CWD)/.test(name);
    const environment = {
      ...(Object.fromEntries(Object.entries(process.env).filter(([name]) => isInherited(name))) as Record<string, string>),
      npm_config_prefix: path.join(home, "global"),
      // This file's default location depends on the prefix.
      npm_config_globalconfig: String(execFileSync("npm", ["config", "get", "globalconfig"])).trimEnd(),
      PATH: [path.join(home, "global/bin"), PATH].join(path.delimiter),
    };
    const startShell = (command: string): CliProcess =>
      new CliProcess(context, ["--norc", "-c", command], { command: ["bash"], cwd, environment, isGroupLeader: true });
    /** Runs the command on a pseudo-terminal, where the server prints text instead of JSON. */
    const startInTerminal = (command: string): CliProcess =>
      new CliProcess(context, [command], {
        command: process.platform === "linux" ? ["script", "/dev/null", "-qec"] : ["script", "-q", "/dev/null", "sh", "-c"],
        cwd,
        environment,
        isGroupLeader: true,
      });
    const runToCompletion = async (command: string): Promise<string> => {
      const program = startShell(command);
      assert.equal(await program.exited, 0, `${command}\n${program.stdout}${program.stderr}`);
      return program.stdout;
    };
    const interrupt = (program: CliProcess): void => program.signalGroup("SIGINT");

    async function checkStart(command: string): Promise<void> {
      const started = startInTerminal(command);
      await started.waitForOutput(
        /Installing dependencies\.\.\. \d+ s[^]*Building\.\.\.[^]*clients +http:\/\/127\.0\.0\.1:2379\r/,
        600_000,
      );
      const [, put = "", get = "", curl = ""] = await started.waitForOutput(
        /try, in another terminal:\r\n {2}(.*)\r\n {2}(.*)\r\n {2}(.*)\r\n/,
      );
      await runToCompletion(put);
      assert.equal(await runToCompletion(get), "greeting\nhello\n");
      assert.equal((await runToCompletion(curl)).trimEnd(), "hello");
      await context.test("etcdctl writes and reads a key", { skip: NO_ETCDCTL }, async () => {
        assert.equal(await runToCompletion("etcdctl put color blue && etcdctl get color"), "OK\ncolor\nblue\n");
      });
      started.child.stdin?.write("\u0003");
      await started.waitForOutput(/info +closed/);
      await started.exited;
    }

    async function checkDev(command: string): Promise<void> {
      const dev = startShell(command);
      await dev.waitForOutput(/n1 at 127\.0\.0\.1:2379, n2 at 127\.0\.0\.1:2381, n3 at 127\.0\.0\.1:2383/);
      assert.equal(await runToCompletion("d-engine put greeting hello"), "revision 2\n");
      dev.child.stdin?.end("get greeting\n");
      assert.equal(await dev.exited, 0, dev.stderr);
      assert.equal(dev.stdout, "greeting\nhello\n");
    }

    async function checkTutorial(): Promise<void> {
      const tutorial = await RedisTutorial.create(context, cwd, pathToFileURL(path.join(home, "bucket")).href);
      await tutorial.runAlone();
      await tutorial.restartFromBackup(await tutorial.crashOneOfTwo());
    }

    let server: CliProcess | undefined;
    for (const { command, output } of COMMANDS) {
      // Skip the quick tier, which runs separately.
      if (command.startsWith("npm test")) continue;
      if (command.startsWith("npm start")) await checkStart(command);
      else if (command.startsWith("cd ")) cwd = (await runToCompletion(`${command} && pwd`)).trimEnd();
      else if (command.endsWith("n1.env member.mjs")) await followClusterTutorial(context, cwd);
      else if (/ member(?:\.mjs$| remove )/.test(command)) continue;
      else if (command.endsWith(" server.mjs")) {
        // The first of these commands stands for all.
        if (output !== undefined) await checkTutorial();
      } else if (command.startsWith("d-engine serve")) {
        server = startShell(command);
        await server.waitForOutput(/ready to serve client requests/);
      } else if (command === "d-engine dev") {
        interrupt(server!);
        await server!.exited;
        await checkDev(command);
      } else {
        const stdout = await runToCompletion(command);
        if (output !== undefined) assert.equal(stdout.trimEnd(), output.trimEnd(), command);
      }
    }
    assert.ok(existsSync(path.join(cwd, "data-one")), "the tutorial has run");
  },
);

test("dev falls back to random ports if a default port is in use", { timeout: 120_000 }, async (context) => {
  // If this fails, another process has the port, which is just as good.
  const occupant = createServer().on("error", () => {});
  occupant.listen(2380, "127.0.0.1");
  context.after(() => occupant.close());
  const dev = new CliProcess(context, ["dev", "--nodes", "1"]);
  const [, port] = await dev.waitForOutput(/port 23(?:79|80) is in use[^]*one node: n1 at 127\.0\.0\.1:(\d+)/);
  assert.notEqual(port, "2379");
});
