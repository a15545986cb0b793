/** Tests the effect of the flags that no scenario of another file uses. */
import assert from "node:assert/strict";
import { once } from "node:events";
import { connect as connectHttp2 } from "node:http2";
import { test } from "node:test";
import { connect as connectTls } from "node:tls";
import { certificateFor } from "../server/test/http-users.ts";
import { startServed } from "../server/test/wire.ts";
import { EXIT } from "./exit.ts";
import { createCliClient } from "./test/cli-client.ts";

test("the flags of queue add, queue list-jobs, search and limit set take effect, and contradictory ones are rejected", async (context) => {
  const { expectOutput, expectFailure } = createCliClient((await startServed(context)).address);
  for (const flags of ["--name first --unique u", "--name second --throttle t --window 1h"]) {
    await expectOutput(`queue add q 1 ${flags}`, /^\S+\n$/);
    await expectOutput(`queue add q 1 ${flags}`, /already exists/);
  }
  await expectFailure("queue add q 1 --window 1h", EXIT.usage, /--throttle and --window must be used together/);
  await expectOutput("queue list-jobs q", /first[^]*second/);
  await expectOutput("queue list-jobs q --order descend", /second[^]*first/);
  await expectOutput("put greeting Hello", /revision/);
  await expectFailure("search hELLO", EXIT.negative, /^$/);
  await expectOutput("search hELLO --ignore-case", /greeting/);
  await expectFailure("get greeting --keys-only --print-value-only", EXIT.usage, /mutually exclusive/);
  await expectOutput("user add ann --no-password", /created/);
  await expectOutput("limit set user ann --max-sessions 2 --max-scans 3", /ann/);
  await expectOutput("limit list", /of 2 sessions, 3 scans/);
});

test(
  "the options behind --tls-min-version and --grpc-keepalive-interval reach the listener",
  { timeout: 50_000 },
  async (context) => {
    const { cert, key } = certificateFor("server", "server");
    const { address } = await startServed(context, { tls: { cert, key, minVersion: "TLSv1.3" }, keepAliveMs: 100 });
    const old = connectTls({ host: "127.0.0.1", port: Number(address.split(":")[1]), ca: cert, maxVersion: "TLSv1.2" });
    await assert.rejects(once(old, "secureConnect"), /protocol version/);
    const session = connectHttp2(`https://${address}`, { rejectUnauthorized: false });
    await once(session, "ping").finally(() => session.destroy());
  },
);
