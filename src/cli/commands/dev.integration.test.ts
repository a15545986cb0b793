import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { readdirSync } from "node:fs";
import { test } from "node:test";
import { CliProcess } from "../test/processes.ts";
import { CLI } from "../../../test/support/paths.ts";
import { temporaryDirectory } from "../../../test/support/temporary-directory.ts";

const skip =
  !/util-linux/.test(String(spawnSync("script", ["--version"]).stdout)) && "script(1) from util-linux is not installed";
const CTRL_D = "\u0004";

for (const isBusy of [false, true]) {
  test(
    `Ctrl-D ends dev cleanly ${isBusy ? "while a command runs" : "at its prompt"}`,
    { skip, timeout: 120_000 },
    async (context) => {
      const TMPDIR = temporaryDirectory();
      const command = `'${process.execPath}' '${CLI}' dev --nodes 1 --port 0`;
      const dev = new CliProcess(context, ["-qec", command, "/dev/null"], { command: ["script"], environment: { TMPDIR } });
      await dev.waitForOutput(/d-engine> /);
      if (isBusy) {
        dev.child.stdin!.write("put colour blue\rwatch colour --rev 1\r");
        await dev.waitForOutput(/PUT[^]*blue/i);
      }
      dev.child.stdin!.write(CTRL_D);
      assert.equal(await dev.exited, 0, dev.stdout);
      assert.match(dev.stdout, /\n$/);
      assert.doesNotMatch(dev.stdout, /error|abort/i);
      assert.deepEqual(
        readdirSync(TMPDIR).filter((name) => name.startsWith("d-engine-dev")),
        [],
      );
    },
  );
}
