import assert from "node:assert/strict";
import { chmodSync, statSync, writeFileSync } from "node:fs";
import path from "node:path";
import { test, type TestContext } from "node:test";
import { Engine, type OpenOptions } from "d-engine";
import { IS_WINDOWS } from "../../../test/support/platform.ts";
import { freeAddresses } from "../../host/test/free-addresses.ts";
import { temporaryDirectory } from "../../../test/support/temporary-directory.ts";
import { until } from "../../host/test/until.ts";

// oxlint-disable-next-line node/no-process-env -- each directory stands for the home of another user
const { env } = process;

async function openAs(context: TestContext, home: string, options: OpenOptions): Promise<Engine> {
  env["XDG_STATE_HOME"] = env["USERPROFILE"] = home;
  const engine = await Engine.open({ dataDir: temporaryDirectory(), log: () => {}, ...options });
  context.after(() => engine.close());
  return engine;
}

test("a member on loopback admits the processes of its user, and no others", async (context) => {
  const [ann, eve] = [temporaryDirectory(), temporaryDirectory()];
  const addresses = await freeAddresses(["n1", "n2", "keyed", "plain"]);
  const join = [addresses["n1"]!];
  const logged: string[] = [];
  const log: OpenOptions["log"] = ({ message, fields }) => void logged.push(`${message} ${JSON.stringify(fields)}`);
  const first = await openAs(context, ann, { name: "n1", peer: { listen: join[0]! }, bootstrap: { n1: join[0]! } });
  await first.put("mode", "private");
  await openAs(context, eve, { name: "keyed", peer: { listen: addresses["keyed"]! }, join, log });
  await openAs(context, eve, { name: "plain", peer: { listen: addresses["plain"]!, insecure: true }, join, log });
  const second = await openAs(context, ann, { name: "n2", peer: { listen: addresses["n2"]! }, join });
  await second.waitReady();
  assert.equal((await second.get("mode"))?.text(), "private");
  await until(() => [/"keyed".*the same user and home/, /not joined.*"plain"/].every((text) => text.test(logged.join("\n"))));
  assert.deepEqual((await first.listMembers()).members.map(({ name }) => name).toSorted(), ["n1", "n2"]);
});

test("a user key that others can read is not used", { skip: IS_WINDOWS && "Windows has no file modes" }, async (context) => {
  const home = temporaryDirectory();
  const bootstrap = await freeAddresses(["n1", "n2"]);
  const options = { name: "n1", peer: { listen: bootstrap["n1"]! }, bootstrap };
  await (await openAs(context, home, options)).close();
  const file = path.join(home, "d-engine/secret");
  assert.equal(statSync(file).mode & 0o777, 0o600);
  chmodSync(file, 0o644);
  await assert.rejects(openAs(context, home, options), { code: "INVALID_ARGUMENT", message: /mode 0600.*set a join key/ });
});

test("a lone member needs no home directory", async (context) => {
  const home = path.join(temporaryDirectory(), "file");
  writeFileSync(home, "");
  const engine = await openAs(context, home, { bootstrap: true, peer: { listen: (await freeAddresses(["n1"]))["n1"]! } });
  await engine.put("a", "1");
});
