/** Tests `serve` with multiple server threads and with Unix sockets. */
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { existsSync } from "node:fs";
import path from "node:path";
import { test } from "node:test";
import { canSharePort } from "../../src/server/listeners.ts";
import { EXIT } from "../../src/cli/exit.ts";
import { CliProcess, startServer } from "../../src/cli/test/processes.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";

test(
  "serve prints the number of server threads, or why there is only one, and all of them stop with it",
  { timeout: 120_000 },
  async (context) => {
    const socket = path.join(temporaryDirectory(), "client.sock");
    const { program, address } = await startServer(context, [
      ...["--listen-client-urls", `http://127.0.0.1:0,unix://${socket}`],
      ...["--server-threads", "3", "--log-format", "text"],
    ]);
    await program.waitForOutput(canSharePort() ? /threads +3 server threads\n/ : /threads +running a single server thread: /);
    await program.waitForOutput(new RegExp(`clients +http://127\\.0\\.0\\.1:\\d+, unix:${socket}\\n`));
    const put = new CliProcess(context, ["put", "--endpoints", address, "a", "1"]);
    assert.equal(await put.exited, EXIT.ok);
    const get = new CliProcess(context, ["get", "--endpoints", `unix:${socket}`, "a", "--print-value-only"]);
    await get.waitForOutput(/^1\n/);
    assert.equal(await get.exited, EXIT.ok);
    // A second server that could bind the same port would receive half of the connections.
    const second = ["serve", "--data-dir", path.join(temporaryDirectory(), "data"), "--listen-client-urls", `http://${address}`];
    assert.equal(await new CliProcess(context, [...second, "--server-threads", "2"]).exited, EXIT.rejected);
    program.child.kill("SIGTERM");
    assert.equal(await program.exited, EXIT.ok);
    assert.equal(existsSync(socket), false);
  },
);

test(
  "the commands that serve suggests also work when it listens only on a Unix socket",
  { timeout: 120_000, skip: skipWithoutCurl() },
  async (context) => {
    const directory = temporaryDirectory();
    const listen = ["--listen-client-urls", `unix://${path.join(directory, "client.sock")}`];
    const program = new CliProcess(context, [
      "serve",
      "--data-dir",
      path.join(directory, "data"),
      "--log-format",
      "text",
      ...listen,
    ]);
    await program.waitForOutput(/ready to serve client requests/);
    const [, endpoint = ""] = await program.waitForOutput(/put (--endpoints \S+) greeting hello\n/);
    assert.equal(await new CliProcess(context, ["put", ...endpoint.split(" "), "greeting", "hello"]).exited, EXIT.ok);
    const [, curl = ""] = await program.waitForOutput(/ curl (.*)\n/);
    assert.equal(spawnSync("curl", ["-s", ...curl.split(" ")], { encoding: "utf8" }).stdout, "hello");
  },
);

function skipWithoutCurl(): string | false {
  return spawnSync("curl", ["--version"]).error === undefined ? false : "curl is not installed";
}
