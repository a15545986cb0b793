import assert from "node:assert/strict";
import { test } from "node:test";
import { freeAddresses } from "../../host/node-free-ports.ts";
import { Engine, type EngineOptions } from "../../index.ts";
import { serve } from "../../server/index.ts";
import { EXIT } from "../exit.ts";
import { temporaryDirectory } from "../test/processes.ts";
import { run } from "../test/world.ts";

test("the program changes members, and says what counts and why something is refused", { timeout: 60_000 }, async (context) => {
  const peers = await freeAddresses(["a", "b"]);
  const directory = temporaryDirectory(context);
  const open = (name: string, more: Partial<EngineOptions> = {}): Promise<Engine> =>
    Engine.open({ dataDir: `${directory}/${name}`, name, peer: { listen: peers[name]! }, ...more });
  const b = await open("b", { join: [peers["a"]!] });
  const server = await serve(b, { listen: "127.0.0.1:0" });
  context.after(() => server.close().then(() => b.close()));
  const address = server.addresses[0]!;
  const says = async (words: readonly string[], text: RegExp, code: number = EXIT.done): Promise<void> => {
    const result = await run([...words, "--endpoints", address]);
    assert.match(result.stdout + result.stderr, text);
    assert.equal(result.code, code);
  };
  await says(["status"], /has not joined its cluster yet/, EXIT.unavailable);

  await assert.rejects(open("a", { ifWiped: "replace" }), /nobody to ask/);
  const a = await open("a");
  context.after(() => a.close());
  await b.waitReady({ timeoutMs: 30_000 });
  await says(["status"], /members +a, b \(learner\).*feature level 2.*only one disk counts/s);
  assert.equal((await fetch(`http://${address}/readyz`)).status, 200, "a learner that has caught up is ready");
  await says(["member", "remove", a.memberId], /is the only voter/, EXIT.refused);
  await says(["member", "promote", "nobody"], /"nobody" is neither .* the members are a, b/, EXIT.usage);
  // These names are also valid hex ids.
  await says(["member", "promote", "b"], / b +voter/);
  await says(["member", "lead", b.memberId], / b +voter/);
  await says(["status"], /leader +b /);
  await says(["move-leader", "b"], new RegExp(b.memberId));
  await says(["member", "demote", b.memberId], / b +learner/);
  await says(["member", "replace", a.memberId, b.memberId], /^id .*\n\w+ +b +voter.*\n$/);
});
