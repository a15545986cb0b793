/** Tests that every example exits cleanly, as does the demo with piped commands. */
import assert from "node:assert/strict";
import { readdirSync } from "node:fs";
import path from "node:path";
import { test } from "node:test";
import { examples, run } from "./examples.ts";
import { startService } from "./service-example.ts";
import { request, waitUntil } from "../adapters/replicas.ts";
import { ROOT } from "../support/paths.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";

const expectedOutput: Readonly<Record<string, RegExp>> = {
  "single-node.ts": /^started 1 times, revision 2\nsession\/ann \{ page: '\/' \}\n$/,
  "three-nodes.ts": /^a leader was elected true\nhello\nhello\n\[ 'n1 voter', 'n2 voter', 'n3 voter' \]\nstill here\n$/,
  "watch-config.ts": /revision 5: \{ 'config\/log-level': 'debug' \}\n$/,
  "counter.ts": /^incremented by 20\n$/,
  "ledger.ts": /^ann has 70\nthe leader is closed\nann still has 70\nrejected: ann has only 70\n\{ ann: 70, bob: 80 \}\n$/,
  "errors.ts": /^rejected: prefix\nin use: dataDir\nAbortError did not happen\n$/,
};

test("this file lists every example", () => {
  assert.deepEqual(
    readdirSync(examples).filter((name) => name.endsWith(".ts")),
    Object.keys(expectedOutput).toSorted(),
  );
});

for (const [name, expected] of Object.entries(expectedOutput)) {
  test(`the example ${name} runs, and runs again with the data of its first run`, { timeout: 60_000 }, async () => {
    const directory = temporaryDirectory();
    const first = await run(path.join(examples, name), [], { kind: "none" }, directory);
    assert.match(first.output, expected);
    assert.equal(first.code, 0, first.output);
    const second = await run(path.join(examples, name), [], { kind: "none" }, directory);
    assert.equal(second.code, 0, second.output);
  });
}

test("the bundle example builds and runs", { timeout: 60_000 }, async () => {
  const directory = temporaryDirectory();
  const built = await run(path.join(examples, "bundle/build.ts"), [directory], { kind: "none" }, ROOT);
  assert.equal(built.code, 0, built.output);
  const result = await run(path.join(directory, "application.js"), [], { kind: "none" }, directory);
  assert.equal(result.output, "bundled: yes\n");
  assert.equal(result.code, 0);
});

test("the service starts, shares a login among its three replicas, and stops", { timeout: 120_000 }, async (context) => {
  const service = await startService();
  context.after(() => service.stop());
  assert.match((await request(service.url)).text, /<title>Order exports/);
  await waitUntil(async () => (await request(`${service.url}/api/state`)).status === 200);
  const init = { method: "POST", headers: { "content-type": "application/json" }, body: '{"user":"Ann"}' };
  const cookie = (await request(`${service.url}/api/login`, init)).headers.get("set-cookie")!.split(";")[0]!;
  const seen: string[] = [];
  while (seen.length < 3) {
    const { servedBy, user } = JSON.parse((await request(`${service.url}/api/state`, { headers: { cookie } })).text) as Record<
      string,
      string
    >;
    seen.push(`${user} on ${servedBy}`);
  }
  assert.deepEqual(seen.toSorted(), ["Ann on amber", "Ann on birch", "Ann on coral"]);
  assert.deepEqual(await service.stop(), [0, ""]);
});

const demo = path.join(examples, "demo/main.ts");
test("the demo reads commands from a pipe", { timeout: 60_000 }, async () => {
  const commands = [
    "put a 1",
    "get a",
    "cas a 1 2",
    "cas a 1 3",
    // One watch per node, so the killed node has one too.
    "watch b",
    "watch b",
    "watch b",
    "put b/x y",
    "range",
    "del a",
    "get a",
    "members",
    "kill",
    "put c after",
    "get c",
    "nonsense",
    "put",
    "quit",
  ];
  const { code, output } = await run(demo, [], { kind: "lines", text: `${commands.join("\n")}\n` }, ROOT);
  const expected = [
    /ok, revision 2\n/,
    /a = 1 +\(revision 2, version 1\)\n/,
    /swapped\n/,
    /rejected: the value does not match\n/,
    /watch on n\d: put b\/x = y/,
    /2 keys, as of revision 4\n/,
    /deleted, revision 5\n/,
    /\(no such key\)\n/,
    /, leader\n/,
    /killed n\d; n\d and n\d are still running\n/,
    /its watch was closed: run watch again/,
    /n\d is the leader in term \d+\n/,
    /c = after/,
    /unknown command nonsense/,
    /usage: put KEY VALUE/,
  ];
  for (const pattern of expected) assert.match(output, pattern);
  assert.equal(code, 0, output);
});
