import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import path from "node:path";
import { test } from "node:test";
import { Engine } from "../../../index.ts";
import { scopeOf } from "../../../client/scope/scope.ts";
import { WebSessionStore } from "../client/web-session-store.ts";
import { connect } from "../../../remote/index.ts";
import { serve } from "../../../server/index.ts";
import { EXIT } from "../../../cli/exit.ts";
import { run } from "../../../cli/test/run-cli.ts";
import { temporaryDirectory } from "../../../../test/support/temporary-directory.ts";

/** @guarantee sessions */
test("operators can measure, restore and clear a session store, and see no session", { timeout: 120_000 }, async (context) => {
  const directory = temporaryDirectory();
  const at = (name: string): string => path.join(directory, name);
  const engine = await Engine.open({ dataDir: at("data"), timeoutMs: 60_000, audit: { to: at("audit.log") } });
  const server = await serve(engine, { listen: "127.0.0.1:0" });
  const remote = await connect({ endpoints: server.addresses, timeoutMs: 60_000 });
  const close = (): Promise<void> =>
    remote
      .close()
      .then(() => server.close())
      .then(() => engine.close());
  context.after(close);
  const cli = async (...words: string[]): Promise<string> => {
    const { code, stdout, stderr } = await run([...words, "--endpoints", server.addresses[0]!, "--timeout", "30s"]);
    assert.equal(code, EXIT.ok, stderr);
    return stdout;
  };
  const store = new WebSessionStore(scopeOf(remote.namespace("app/")), "web", {});
  const session = { cookie: {}, user: "secret-user" };
  await store.save("secret-id", store.encode(session), 3_600_000);
  await cli("snapshot", "save", at("snapshot.db"));

  const metrics = await (await fetch(`http://${server.addresses[0]}/metrics`)).text();
  assert.match(metrics, /^d_engine_web_sessions\{store="web",prefix="app\/"\} 1$/m);
  assert.match(await cli("session-store", "list"), /^STORE +SESSIONS +BYTES +MAX BYTES\nweb \(in app\/\) +1 +\d{3} +\d{7,}\n$/);
  assert.match(await cli("session-store", "list", "--namespace", "app/"), /\nweb +1 /);
  await cli("session-store", "clear", "web", "--namespace", "app/");
  assert.equal(await store.get("secret-id"), undefined);
  const indexed = new WebSessionStore(scopeOf(remote), "web", {}, { userOf: (each) => (each as typeof session).user });
  const logOut = ["session-store", "clear", "web", "--of-user", "secret-user"];
  await indexed.save("secret-id", indexed.encode(session), 3_600_000);
  assert.equal(await cli(...logOut), "ended 1 session\n");
  await indexed.save("secret-id", store.encode(session), 3_600_000);
  const { code, stderr } = await run([...logOut, "--endpoints", server.addresses[0]!, "--timeout", "30s"]);
  assert.ok(code !== EXIT.ok && stderr.includes("saved without userOf"), stderr);
  await store.save("other", store.encode(session), 3_600_000);
  await engine.auth.addUser({ name: "root", roles: ["root"] });
  await engine.auth.enable();
  const openMetrics = await (await fetch(`http://${server.addresses[0]}/metrics`)).text();
  assert.ok(!openMetrics.includes("app/"), "with auth, unauthenticated clients see no names");
  await close();

  const audit = readFileSync(at("audit.log"), "utf8");
  assert.match(audit, /WebSessionCreate.*app\/__d-engine\/web-sessions\/web\/[^]*WebSessionClear/);
  assert.doesNotMatch(audit + metrics, /secret-/);

  await Engine.restore({ from: at("snapshot.db"), dataDir: at("restored") });
  await using restored = await Engine.open({ dataDir: at("restored"), timeoutMs: 60_000 });
  const found = await new WebSessionStore(scopeOf(restored.namespace("app/")), "web", {}).get("secret-id");
  assert.deepEqual(found?.session, session, "a restore undoes logouts");
});
