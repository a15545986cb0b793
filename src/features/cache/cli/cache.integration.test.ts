import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import path from "node:path";
import { test } from "node:test";
import { temporaryDirectory } from "../../../../test/support/temporary-directory.ts";
import { EXIT } from "../../../cli/exit.ts";
import { run } from "../../../cli/test/run-cli.ts";
import { until } from "../../../host/test/until.ts";
import { Engine } from "../../../index.ts";
import { serve } from "../../../server/index.ts";

test(
  "operators can measure, read and clear a cache, and the audit log has no key or value",
  { timeout: 120_000 },
  async (context) => {
    const audit = path.join(temporaryDirectory(), "audit.log");
    const engine = await Engine.open({ dataDir: "memory:", timeoutMs: 60_000, audit: { to: audit } });
    const server = await serve(engine, { listen: "127.0.0.1:0" });
    const close = (): Promise<void> => server.close().then(() => engine.close());
    context.after(close);
    const cli = async (words: string, status: number = EXIT.ok): Promise<string> => {
      const { code, stdout, stderr } = await run([
        "cache",
        ...words.split(" "),
        "--endpoints",
        server.addresses[0]!,
        "--timeout",
        "30s",
      ]);
      assert.equal(code, status, stderr);
      return stdout;
    };
    const cache = engine.namespace("app/").cache("web");
    await Promise.all([
      cache.set("secret/1", { a: "secret" }),
      cache.set("secret/2", "text", { ttlMs: 900_000 }),
      cache.set("x", 1),
    ]);
    await cache.getMany(["secret/1", "secret/2", "x", "none"]);
    const scrape = async (): Promise<string> => (await fetch(`http://${server.addresses[0]}/metrics`)).text();
    await until(async () => (await scrape()).includes('d_engine_cache_hits_total{cache="web",prefix="app/"} 3'));
    assert.match(await scrape(), /^d_engine_cache_evictions_total 0$/m);
    assert.match(await cli("list"), /^CACHE +ENTRIES +BYTES +HIT RATE\nweb \(in app\/\) +3 +\d{3} +75\.0%\n$/);
    assert.match(
      await cli("list-keys web --namespace app/ --prefix secret"),
      /^KEY +EXPIRES IN\nsecret\/1 +never\nsecret\/2 +\d{3} s\n$/,
    );
    assert.equal(await cli("get web secret/1 --namespace app/"), '{"a":"secret"}\n');
    await cli("delete web secret/1 --namespace app/");
    await cli("get web secret/1 --namespace app/", EXIT.negative);
    assert.equal(await cli("clear web --prefix secret --namespace app/"), "deleted 1 key\n");
    assert.equal(await cli("clear web --namespace app/"), "deleted 1 key\n");
    await close();
    const logged = readFileSync(audit, "utf8");
    assert.ok(logged.includes('"CacheDeletePrefix"') && !logged.includes("secret"), logged);
  },
);
