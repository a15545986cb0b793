/** The dashboard as it is deployed: with TLS, an identity provider, a backup, and behind a proxy. */
import assert from "node:assert/strict";
import { request } from "node:http";
import { test } from "node:test";
import { createCertificate, generatePrivateKey } from "../../src/host/tls/node-x509.ts";
import { startIssuer } from "../../src/server/auth/test/issuer.ts";
import { startWithUsers } from "../../src/server/test/http-users.ts";
import { startServed } from "../../src/server/test/wire.ts";
import { WITHOUT_BROWSER as skip } from "../support/browser.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";
import { listen } from "./applications.ts";
import { DashboardPage } from "./dashboard-page.ts";

test("a user logs in with a token of OpenID Connect, and one for another audience is rejected", { skip }, async (context) => {
  const { oidc, sign } = await startIssuer(context);
  const { address, engine } = await startWithUsers(context, { auth: { bcryptCost: 4, oidc } }, { log: () => {} });
  for (const key of ["a/1", "secret/1"]) await engine.put(key, "needle");
  const dashboard = await DashboardPage.open(context, `http://${address}/`);
  await dashboard.go("keys?q=needle");
  await dashboard.click("Use a token instead");
  await dashboard.page.getByLabel("Token").fill(await sign({ aud: "other" }));
  await dashboard.click("Log in");
  await dashboard.sees(/token/i, dashboard.page.getByRole("alert"));
  await dashboard.page.getByLabel("Token").fill(await sign({}));
  await dashboard.click("Log in");
  await dashboard.sees("a/1");
  assert.doesNotMatch(await dashboard.page.innerText("body"), /secret/);
});

test("over TLS, the page warns of an expiring certificate, and shows how far the backup reaches", { skip }, async (context) => {
  const key = generatePrivateKey();
  const cert = createCertificate({ name: "server", kind: "server", hosts: ["127.0.0.1"], validityMs: 90_000 }, key);
  const options = { dataDir: temporaryDirectory(), backup: { url: `file://${temporaryDirectory()}` }, log: () => {} };
  const { address, engine } = await startServed(context, { tls: { cert, key } }, options);
  const dashboard = await DashboardPage.open(context, `https://${address}/`);
  await dashboard.sees(/certificate.*expire/i);
  await dashboard.sees(/^in \d+ (?:s|min)$| ago$/, dashboard.row("n1"));
  const { revision } = await engine.put("key", "value");
  await dashboard.sees(`Restorable to revision ${revision}`);
  await dashboard.sees("Up to date");
});

test("behind a reverse proxy with a path prefix, a user logs in, edits a key and logs out", { skip }, async (context) => {
  const { address, engine } = await startWithUsers(context);
  const url = await listen(context, (incoming, response) => {
    const [, path] = /^\/ops\/admin(\/.*)$/.exec(incoming.url!) ?? [];
    if (path === undefined) return void response.writeHead(404).end();
    const upstream = request(`http://${address}${path}`, { method: incoming.method, headers: incoming.headers }, (reply) =>
      reply.pipe(response.writeHead(reply.statusCode!, reply.headers)),
    );
    incoming.pipe(upstream.on("error", () => response.destroy()));
  });
  await engine.put("a/1", "old");
  const dashboard = await DashboardPage.open(context, `${url}/`);
  await dashboard.go("keys?key=a/1");
  await dashboard.logIn("ann");
  await dashboard.click("Edit");
  await dashboard.dialog.getByLabel("Value").fill("new");
  await dashboard.confirm("Save");
  assert.equal((await engine.get("a/1"))?.text(), "new");
  await dashboard.click("Log out");
  await dashboard.sees("This cluster requires authentication");
});
