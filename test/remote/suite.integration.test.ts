/** Runs the client conformance suite through connect() against this package's server. */
import { describe, test } from "node:test";
import { clientSuite } from "../../src/client/test/client-suite.ts";
import { startServed } from "../../src/server/test/wire.ts";
import { connectForTest } from "../../src/remote/test/clients.ts";
import { APP_CREDENTIALS, ROOT_CREDENTIALS, startServerWithUsers } from "../../src/remote/test/users.ts";
import { sampleIfShort } from "../support/depth.ts";

const LONG_TIMEOUTS = { connectTimeoutMs: 10_000, timeoutMs: 30_000 };

describe("connect() to this package's server", () => {
  for (const { name, run } of clientSuite) {
    test(name, { timeout: 60_000 }, async (context) => {
      const { address } = await startServed(context, {}, { thread: "inline" });
      const client = await connectForTest(context, { endpoints: [address], ...LONG_TIMEOUTS });
      await run(client);
      await client.close();
    });
  }
});

/** Name prefixes of the cases that compact, hash, back up or list all leases. */
const ROOT_ONLY_CASES: readonly string[] = [
  "after a compaction",
  "the hash of a revision",
  "a backup has everything",
  "a revoked lease deletes",
  "a key with a time to live has a lease",
  "invalid options of a lease",
];

describe("connect() to this package's server, as a user with auth enabled", { concurrency: 4 }, () => {
  for (const { name, run } of sampleIfShort(clientSuite)) {
    test(name, { timeout: 60_000 }, async (context) => {
      const { address } = await startServerWithUsers(context, { all: true });
      const auth = ROOT_ONLY_CASES.some((prefix) => name.startsWith(prefix)) ? ROOT_CREDENTIALS : APP_CREDENTIALS;
      await run(await connectForTest(context, { endpoints: [address], ...LONG_TIMEOUTS, thread: "inline", auth }));
    });
  }
});
