/** Application code that uses everything that the package loads at run time. */

/** The optional peers that it needs. They are ranges, because Yarn does not install a release that is only days old. */
export const LAZY_FEATURE_PEERS: readonly string[] = ["@aws-sdk/credential-provider-node@^3", "@opentelemetry/api@^1"];

/** A module whose useLazyFeatures(directory) resolves with "served". */
export const LAZY_FEATURES = `
import assert from "node:assert/strict";
import { generateKeyPairSync } from "node:crypto";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import http from "node:http";
import { pathToFileURL } from "node:url";
import { Engine } from "d-engine";
import { connect } from "d-engine/client";
import { serve } from "d-engine/server";

export async function useLazyFeatures(directory) {
  const timeoutMs = 60000;
  const backup = { url: pathToFileURL(directory + "/bucket").href };
  const engine = await Engine.open({ dataDir: directory + "/data", backup, timeoutMs, closeTimeoutMs: timeoutMs });
  await engine.put("a", "served");
  await new Promise((resolve) => engine.schedule("job", "* * * * * *", () => resolve()));
  const privateKey = generateKeyPairSync("ec", { namedCurve: "P-256" }).privateKey.export({ type: "pkcs8", format: "pem" });
  const server = await serve(engine, { listen: "127.0.0.1:0", serverThreads: 2, auth: { signedTokens: { algorithm: "ES256", privateKey } } });
  const url = "http://" + server.addresses[0];
  for (const file of ["index.html", "app.js"]) assert.equal((await fetch(url + "/?file=" + file)).status, 200);
  const upgrade = { connection: "upgrade", upgrade: "websocket", "sec-websocket-version": 13, "sec-websocket-key": "A".repeat(22) + "==" };
  (await once(http.get(url + "/v3/watch", { headers: upgrade }), "upgrade"))[1].destroy();
  await engine.auth.addUser({ name: "root", password: "secret", roles: ["root"] });
  await engine.auth.enable();
  const auth = { username: "root", password: "secret" };
  const client = await connect({ endpoints: server.addresses, auth, timeoutMs, connectTimeoutMs: timeoutMs });
  const value = await client.withLock("lock", () => client.get("a"));
  for (const each of [client, server, engine]) await each.close();
  assert.ok((await Engine.restore({ from: backup, dataDir: directory + "/restored" })).keys > 0);

  let signature = "";
  const s3 = http.createServer((request, response) => {
    signature = request.headers.authorization;
    response.writeHead(403, { connection: "close" }).end();
  });
  await once(s3.listen(0, "127.0.0.1"), "listening");
  delete process.env.AWS_ACCESS_KEY_ID;
  process.env.AWS_ENDPOINT_URL = "http://127.0.0.1:" + s3.address().port;
  process.env.AWS_SHARED_CREDENTIALS_FILE = directory + "/profiles";
  writeFileSync(directory + "/profiles", "[default]\\naws_access_key_id=PROFILE\\naws_secret_access_key=x");
  const denied = await Engine.restore({ from: { url: "s3://bucket/x" }, dataDir: directory + "/denied" }).catch(String);
  s3.close();
  assert.match(signature, /PROFILE/, denied);
  return value.text();
}
`;
