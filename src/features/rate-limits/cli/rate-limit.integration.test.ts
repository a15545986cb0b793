import assert from "node:assert/strict";
import { test } from "node:test";
import { Engine } from "../../../index.ts";
import { serve } from "../../../server/index.ts";
import { EXIT } from "../../../cli/exit.ts";
import { run } from "../../../cli/test/run-cli.ts";
import { temporaryDirectory } from "../../../../test/support/temporary-directory.ts";

test("the CLI and the metrics show a rate limiter, and the CLI resets it", { timeout: 120_000 }, async (context) => {
  const engine = await Engine.open({ dataDir: temporaryDirectory(), timeoutMs: 60_000 });
  const server = await serve(engine, { listen: "127.0.0.1:0" });
  context.after(() => server.close().then(() => engine.close()));
  const address = server.addresses[0]!;
  const expectOutput = async (words: readonly string[], text: RegExp, code: number = EXIT.ok): Promise<string> => {
    const result = await run(["rate-limit", ...words, "--endpoints", address, "--timeout", "30s"]);
    assert.match(result.stdout + result.stderr, text);
    assert.equal(result.code, code);
    return result.stdout;
  };
  const limit = { max: 2, windowMs: 3_600_000 };
  const logins = engine.rateLimiter("logins", limit);
  for (const key of ["bob", "bob", "bob", "a".repeat(200)]) await logins.consume(key);
  await engine.namespace("app/").rateLimiter("inner", limit).consume("ann");

  const scrape = async (): Promise<string> => (await fetch(`http://${address}/metrics`)).text();
  const metrics = await scrape();
  assert.match(metrics, /^d_engine_rate_limit_keys\{limiter="logins"\} 2$/m);
  assert.match(metrics, /^d_engine_rate_limit_keys\{limiter="inner",prefix="app\/"\} 1$/m);
  assert.match(metrics, /^d_engine_rate_limit_requests_total\{limiter="logins",outcome="denied"\} 1$/m);

  await expectOutput(["list"], /^LIMITER +KEYS\nlogins +2\ninner \(in app\/\) +1\n$/);
  await expectOutput(["list", "--namespace", "app/"], /\ninner +1\n$/);
  await expectOutput(["top", "logins", "--limit", "1"], /IN\nbob +2 +3\d{3} s\n$/);
  const [hash] = /#\S+/.exec(await expectOutput(["top", "logins"], /\nbob .*\n#/))!;
  await expectOutput(["get", "logins", hash], /\n#\S+ +1 /);
  await expectOutput(["reset", "logins"], /either KEY or --all/, EXIT.usage);
  await expectOutput(["reset", "logins", "bob"], /^reset 1 key\n$/);
  await expectOutput(["get", "logins", "bob"], /no open window/, EXIT.negative);
  assert.ok((await logins.consume("bob")).allowed);
  await expectOutput(["reset", "logins", "--all"], /^reset 2 keys\n$/);

  await engine.auth.addUser({ name: "root", roles: ["root"] });
  await engine.auth.enable();
  assert.doesNotMatch(await scrape(), /logins/);
});
