/** Exchanges signed tokens with a real etcd. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { Servers } from "../test/servers.ts";
import { ETCDS, skipWithout, WireClient } from "../test/wire.ts";
import { setUpAuth, logIn, readWith, startWithAuth } from "./test/auth-server.ts";
import { SIGNING_KEYS } from "./test/signing-keys.ts";

test("etcd and this server accept each other's signed tokens", { skip: skipWithout("3.7") }, async (t) => {
  const { program } = ETCDS.find(({ version }) => version === "3.7")!;
  await Promise.all(
    SIGNING_KEYS.map(async (kind) => {
      const flags = () => [
        ...["--heartbeat-interval", "10", "--election-timeout", "100", "--bcrypt-cost", "4"],
        ...["--auth-token", `jwt,sign-method=${kind.algorithm},priv-key=${kind.privateKey}`],
      ];
      const theirs = new WireClient(t, (await Servers.start(t, program, 1, { flags })).addresses[0]!);
      await setUpAuth(theirs);
      const { client: ours } = await startWithAuth(t, { signedTokens: kind });
      assert.equal(await readWith(ours, await logIn(theirs, "ann")), "ok", kind.algorithm);
      assert.equal(await readWith(theirs, await logIn(ours, "ann")), "ok", kind.algorithm);
    }),
  );
});
