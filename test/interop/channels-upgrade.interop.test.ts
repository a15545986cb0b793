/** Large messages while a member and a client still run 1.0.0-rc.2, which `scripts/install-peers.sh rc.2` builds. */
import assert from "node:assert/strict";
import path from "node:path";
import { test } from "node:test";
import { pathToFileURL } from "node:url";
import * as current from "d-engine";
import * as currentServer from "d-engine/server";
import { freeAddresses } from "../../src/host/test/free-addresses.ts";
import { TEST_TIMEOUT, waitUntil } from "../adapters/replicas.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";

const PREVIOUS = process.env["D_ENGINE_PREVIOUS_DIST"];
const skip = PREVIOUS === undefined && "1.0.0-rc.2 is not built: run scripts/install-peers.sh rc.2";
const LARGE_BYTES = 3 << 20;
/** Like any codec for binary data, it would take a part for a message. */
const codec = { encode: (bytes: unknown) => new Uint8Array(bytes as number), decode: ({ length }: Uint8Array) => length };

/** Returns the growing list of the sizes of the messages, and of the gaps. */
async function record(client: current.Client): Promise<unknown[]> {
  const seen: unknown[] = [];
  const subscription = client.channel("pages", { codec }).subscribe();
  await subscription.ready();
  const readAll = async (): Promise<void> => {
    for await (const event of subscription) seen.push(event.kind === "message" ? event.data : event.kind);
  };
  readAll().catch(() => {}); // It ends with its client.
  return seen;
}

test("the previous release gets a large message whole, or a gap", { ...TEST_TIMEOUT, skip }, async (context) => {
  const load = (file: string): Promise<unknown> => import(pathToFileURL(path.join(PREVIOUS!, file)).href);
  const previous = (await load("index.js")) as typeof current;
  const previousServer = (await load("server.js")) as typeof currentServer;
  const bootstrap = await freeAddresses(["new", "old"]);
  const open = ({ Engine }: typeof current, name: string) =>
    Engine.open({ name, bootstrap, dataDir: temporaryDirectory(), peer: { listen: bootstrap[name]! } });
  const [newMember, oldMember] = await Promise.all([open(current, "new"), open(previous, "old")]);
  const opened: { close(): Promise<void> }[] = [newMember, oldMember];
  context.after(async () => {
    for (const resource of opened.toReversed()) await resource.close();
  });
  await Promise.all([newMember.waitReady(), oldMember.waitReady()]);
  const newServer = await currentServer.serve(newMember, { listen: "127.0.0.1:0" });
  const oldServer = await previousServer.serve(oldMember, { listen: "127.0.0.1:0" });
  opened.push(newServer, oldServer);
  const oldClient = await previous.connect({ endpoints: newServer.addresses, discoverMembers: false });
  const newClient = await current.connect({ endpoints: oldServer.addresses, discoverMembers: false });
  opened.push(oldClient, newClient);
  const [onOldMember, onOldClient] = await Promise.all([record(oldMember), record(oldClient)]);
  const channel = newMember.channel("pages", { codec });
  const publishUntilSeen = (bytes: number): Promise<void> =>
    waitUntil(() => channel.publish(bytes).then(() => onOldMember.includes(bytes) && onOldClient.includes(bytes)));

  await publishUntilSeen(1);
  onOldMember.length = 0;
  await assert.rejects(newClient.channel("pages", { codec }).publish(LARGE_BYTES), { code: "UNSUPPORTED" });
  await channel.publish(LARGE_BYTES);
  await publishUntilSeen(2);
  assert.deepEqual(new Set(onOldMember.filter((each) => each !== 1)), new Set(["gap", 2]));
  assert.deepEqual(
    onOldClient.filter((each) => Number(each) > 2),
    [LARGE_BYTES],
  );
});
