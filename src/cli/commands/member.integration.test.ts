import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { until } from "../../host/test/until.ts";
import { Engine, type EngineOptions } from "../../index.ts";
import { serve } from "../../server/index.ts";
import { EXIT } from "../exit.ts";
import { run, type CliResult } from "../test/run-cli.ts";
import { temporaryDirectory } from "../../../test/support/temporary-directory.ts";
import { freeAddresses } from "../../host/test/free-addresses.ts";

test("the CLI changes membership, reports the result and explains rejections", { timeout: 60_000 }, async (context) => {
  const peers = await freeAddresses(["a", "b"]);
  const directory = temporaryDirectory();
  const open = (name: string, options: Partial<EngineOptions> = {}): Promise<Engine> =>
    Engine.open({ dataDir: `${directory}/${name}`, name, peer: { listen: peers[name]! }, ...options });
  const b = await open("b", { join: [peers["a"]!] });
  const server = await serve(b, { listen: "127.0.0.1:0" });
  context.after(() => server.close().then(() => b.close()));
  const address = server.addresses[0]!;
  const expectOutput = async (words: readonly string[], text: RegExp, code: number = EXIT.ok): Promise<void> => {
    const result = await run([...words, "--endpoints", address]);
    assert.match(result.stdout + result.stderr, text);
    assert.equal(result.code, code);
  };
  await expectOutput(["status"], /has not joined its cluster yet/, EXIT.unavailable);

  await assert.rejects(open("a", { ifWiped: "replace" }), /no member to contact/);
  const a = await open("a", { bootstrap: true });
  context.after(() => a.close());
  await b.waitReady({ timeoutMs: 30_000 });
  await expectOutput(["status"], /members +a, b \(learner\).*feature level 2.*writes are on one disk only/s);
  assert.equal((await fetch(`http://${address}/readyz`)).status, 200, "a learner that has caught up is ready");
  await expectOutput(["member", "remove", a.memberId], /is the only voter/, EXIT.rejected);
  await expectOutput(["member", "promote", "nobody"], /no member has the ID or name "nobody"; the members are a, b/, EXIT.usage);
  // These names are also valid hex IDs.
  await expectOutput(["member", "promote", "b"], / b +voter/);
  await expectOutput(["move-leader", b.memberId], /leadership transferred/);
  await expectOutput(["status"], /leader +b /);
  await expectOutput(["move-leader", "b"], new RegExp(`to b \\(${b.memberId}\\)`));
  await expectOutput(["member", "demote", b.memberId], / b +learner/);
  await expectOutput(["member", "replace", a.memberId, b.memberId], /^id .*\n\w+ +b +voter.*\n$/);
});

test("member list marks the members that the server cannot reach, also without a quorum", async (context) => {
  const bootstrap = await freeAddresses(["a", "b", "c"]);
  const directory = temporaryDirectory();
  const open = async (name: string): Promise<Engine> => {
    const peer = { listen: bootstrap[name]! };
    const engine = await Engine.open({
      dataDir: `${directory}/${name}`,
      name,
      bootstrap,
      peer,
      thread: "inline",
      unsafeNoFsync: true,
    });
    context.after(() => engine.close());
    return engine;
  };
  const [a, b, c] = await Promise.all([open("a"), open("b"), open("c")]);
  await Promise.all([a, b, c].map((engine) => engine.waitReady({ timeoutMs: 60_000 })));
  const server = await serve(a, { listen: "127.0.0.1:0", serverThreads: 1 });
  context.after(() => server.close({ graceMs: 0 }));
  const list = (...args: string[]): Promise<CliResult> => run(["member", "list", "--endpoints", server.addresses[0]!, ...args]);
  const waitForUnreachable = (expected: string): Promise<void> =>
    until(async () => {
      const { code, stdout } = await list();
      await sleep(50);
      const marked = Array.from(stdout.matchAll(/ (\w) +voter \(unreachable\)/g), ([, name]) => name!);
      return code === EXIT.ok && marked.toSorted().join("") === expected;
    }, 60_000);
  await waitForUnreachable("");
  await c.close();
  await waitForUnreachable("c");
  await b.close();
  await until(async () => (await sleep(50), a.leader() === undefined), 60_000);
  await waitForUnreachable("bc");
  assert.deepEqual((await list("-o", "json")).stdout.match(/(?<="reachable":)\w+/g)?.toSorted(), ["false", "false", "true"]);
  const reopened = await open("c");
  await waitForUnreachable("b");
  await Promise.all([a.close(), reopened.close()]);
});
