import assert from "node:assert/strict";
import { test } from "node:test";
import { SimMachine, SimProcess } from "../../testing/simulated/sim-process.ts";
import { SimScheduler } from "../../testing/simulated/sim-scheduler.ts";
import { Credentials } from "./credentials.ts";

/** @guarantee remote-clients */
test("a token provider is called halfway through a token's lifetime, and retried if it fails or hangs", async () => {
  const scheduler = new SimScheduler();
  const { clock } = new SimProcess(new SimMachine({ name: "client", scheduler }));
  const jwt = `e30.${Buffer.from(JSON.stringify({ exp: clock.wallNow() / 1_000 + 600 })).toString("base64url")}.x`;
  const responses = [
    () => jwt,
    () => assert.fail("down"),
    () => new Promise<string>(() => {}),
    () => "bad\n",
    () => "opaque",
    () => "next",
  ];
  const providerCalls: [number, string | undefined][] = [];
  const token = (): string | Promise<string> =>
    responses[providerCalls.push([Math.round(scheduler.now), credentials.token]) - 1]!();
  const credentials = new Credentials({ auth: { token }, connectTimeoutMs: 2_000, log: () => {} }, clock);
  await credentials.renew(() => assert.fail("there is no password"));
  await scheduler.advance(400_000);
  credentials.close();
  await scheduler.advance(400_000);
  const times = [0, 300_000, 300_500, 303_000, 303_500, 363_500];
  assert.deepEqual(
    providerCalls,
    [undefined, jwt, jwt, jwt, jwt, "opaque"].map((currentToken, index) => [times[index], currentToken]),
  );
});
