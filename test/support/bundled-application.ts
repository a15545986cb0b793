/** The application that the bundler tests build, and its expected output. */

/** Serves an on-disk engine, writes to it through connect() under a lock, and reads over HTTP. */
export const APPLICATION = `
import { Engine } from "d-engine";
import { connect } from "d-engine/client";
import { serve } from "d-engine/server";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";

async function main() {
  const dataDir = mkdtempSync(join(tmpdir(), "d-engine-toolchain-data-"));
  const engine = await Engine.open({ dataDir });
  const server = await serve(engine, { listen: "127.0.0.1:0", serverThreads: 2 });
  engine.schedule("needs the cron library", "0 3 * * *", () => {});
  let onThread;
  const threadHasSpoken = new Promise((resolve) => (onThread = resolve));
  const log = ({ level, message, fields }) => (level === "error" || fields.thread === "leases") && onThread(message);
  const client = await connect({ endpoints: server.addresses, connectTimeoutMs: 20000, log });
  await client.withLock("l", async () => client.put("a", (await threadHasSpoken).replace("connected", "served")));
  await client.close();
  console.log(await (await fetch("http://" + server.addresses[0] + "/kv/a")).text(), "by", server.serverThreads);
  await server.close();
  await engine.close();
  rmSync(dataDir, { recursive: true, force: true });
}
// Node.js would print the line of an error too, which is the whole program after a bundler.
main().catch((error) => {
  console.error(String(error));
  process.exitCode = 1;
});
`;

export const EXPECTED_OUTPUT: string = `served by ${process.platform === "linux" ? 2 : 1}\n`;
/** If the package itself is in the bundle, it has one server thread. */
export const BUNDLED_OUTPUT = "served by 1\n";

/** The minifier in webpack 5.114.1 can drop a function's code, as docs/production.md warns. */
export const WEBPACK = "webpack@5.114.6";
