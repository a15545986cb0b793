/** Tests the warning about the peer port. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { Engine, type PeerOptions } from "../../index.ts";
import { freePorts } from "../../host/network/node-free-ports.ts";
import { serve } from "../../server/index.ts";
import { certificateFor } from "../../server/test/http-users.ts";
import { getPeerPortWarning } from "./peer-port-warning.ts";

const PEER_CA = certificateFor("one", "ca");
const OTHER_CA = certificateFor("other", "ca");
const MEMBER = { ...certificateFor("member", "server", PEER_CA), ca: PEER_CA.cert };

const CASES: readonly (readonly [string, Partial<PeerOptions>, string | undefined, RegExp | undefined])[] = [
  ["the user key", {}, undefined, undefined],
  ["plaintext", { insecure: true }, undefined, /does not verify certificates/],
  ["TLS without verification", { tls: { ...MEMBER, rejectUnauthorized: false }, insecure: true }, undefined, /does not verify/],
  ["the client CA", { tls: MEMBER }, PEER_CA.cert, /trusts the client CA/],
  ["the client CA and allowed names", { tls: { ...MEMBER, certNames: ["member"] } }, PEER_CA.cert, undefined],
  ["its own CA", { tls: MEMBER }, OTHER_CA.cert, undefined],
  ["a join key", { joinKey: "0123456789abcdef".repeat(2) }, PEER_CA.cert, undefined],
];

for (const [name, peer, clientCa, expected] of CASES) {
  test(`with auth enabled, a peer port with ${name} gets ${expected === undefined ? "no" : "a"} warning`, async () => {
    const logged: string[] = [];
    await using engine = await Engine.open({
      dataDir: "memory:",
      thread: "inline",
      bootstrap: true,
      peer: { listen: `127.0.0.1:${(await freePorts(1))[0]}`, ...peer },
      log: ({ level, message }) => void (level === "warn" && message.includes("peer port") && logged.push(message)),
    });
    await using _server =
      clientCa === undefined ? undefined : await serve(engine, { listen: "127.0.0.1:0", tls: { ...MEMBER, ca: clientCa } });
    await engine.auth.addUser({ name: "root", roles: ["root"] });
    const warnings = async (): Promise<readonly string[]> => (await engine.maintenance.status()).warnings;
    assert.deepEqual(await warnings(), []);
    await engine.auth.enable();
    assert.deepEqual(await warnings(), logged);
    assert.equal(logged.length, expected === undefined ? 0 : 1);
    if (expected !== undefined) assert.match(logged[0]!, expected);
    await engine.auth.disable();
    assert.deepEqual(await warnings(), []);
  });
}

test("an intermediate of the peer CA counts as the peer CA", () => {
  const clients = OTHER_CA.cert + certificateFor("below", "ca", PEER_CA).cert;
  assert.match(getPeerPortWarning("ca", { members: PEER_CA.cert, clients })!, /trusts the client CA/);
});
