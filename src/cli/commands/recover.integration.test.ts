/** Tests the confirmation prompt and command line of `d-engine recover`. */
import assert from "node:assert/strict";
import { readdirSync } from "node:fs";
import path from "node:path";
import { test } from "node:test";
import { Engine } from "../../index.ts";
import { EXIT } from "../exit.ts";
import { run } from "../test/run-cli.ts";
import { temporaryDirectory } from "../../../test/support/temporary-directory.ts";

test("a new cluster is created only if the operator confirms at the terminal", async () => {
  const directory = path.join(temporaryDirectory(), "data");
  const engine = await Engine.open({ dataDir: directory, name: "n1", thread: "inline" });
  await engine.put("a", "1");
  await engine.close();
  const hasRecovered = (): boolean => readdirSync(directory).some((name) => name.startsWith("before-"));
  for (const stdin of ["", "\n", "no\nyes\n", "y"]) {
    const declined = await run(["recover", "--from-survivor", directory], { stdin, isTty: true });
    assert.equal(declined.code, EXIT.negative);
    assert.match(declined.stderr, /n1 \([0-9a-f]{16}\)[^]*Type yes to confirm:\naborted: nothing was changed/);
    assert.ok(!hasRecovered());
  }
  const confirmed = await run(["recover", "--from-survivor", directory], { stdin: "Yes\n", isTty: true });
  assert.equal(confirmed.code, EXIT.ok, confirmed.stderr);
  assert.match(
    confirmed.stdout,
    /^created single-member cluster [0-9a-f]{16} with 1 keys at revision \d{16} in .*\nthe old member's data is preserved in .*before-/,
  );
  assert.ok(hasRecovered());
});

test("an incomplete command line changes nothing", async () => {
  const directory = temporaryDirectory();
  for (const [args, message] of [
    [["recover", directory], /--from-survivor.* not specified/],
    [["survivor", "inspect"], /missing required argument 'directory'/],
    [["recover", "--from-survivor", directory, directory, "--yes"], /too many arguments/],
    [["survivor", "inspect", directory], /contains no member that has been active in a cluster/],
    [["survivor", "inspect", path.join(directory, "none")], /directory .* does not exist/],
  ] as const) {
    const { code, stderr } = await run(args);
    assert.equal(code, EXIT.usage);
    assert.match(stderr, message);
  }
  assert.deepEqual(readdirSync(directory), []);
});
