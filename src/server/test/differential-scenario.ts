/**
 * Runs scenarios against a real etcd and this server, covering what single-step sequences cannot,
 * such as waiting and concurrent requests.
 */
import assert from "node:assert/strict";
import { messageToJson } from "../../wire/codec/json-codec.ts";
import { startEtcd } from "./servers.ts";
import { bytes, comparable, ETCDS, startServed, WireClient, type CleanupScope } from "./wire.ts";
import { listenTo } from "../../rpc/test/streams.ts";

/** Converts a number to a lease or watch ID. */
export const id = (n: number): string => n.toString(16).padStart(16, "0");

/** Runs a scenario against this server and a fresh etcd of each installed version. All results must match. */
export async function compareWithEtcd(
  context: CleanupScope,
  scenario: (client: WireClient, side: "theirs" | "ours") => Promise<unknown>,
): Promise<void> {
  const { client: ours } = await startServed(context);
  const theirs = await Promise.all(ETCDS.map(async ({ program }) => new WireClient(context, await startEtcd(context, program))));
  const [actual, ...expected] = await Promise.all([
    scenario(ours, "ours"),
    ...theirs.map((client) => scenario(client, "theirs")),
  ]);
  for (const [i, { version }] of ETCDS.entries()) assert.deepEqual({ version, result: actual }, { version, result: expected[i] });
}

/** Collects the events for all keys as JSON, in order. */
export function collectEvents(client: WireClient): { readonly received: unknown[]; readonly revisions: number[]; close(): void } {
  const received: unknown[] = [];
  const revisions: number[] = [];
  const call = client.stream("etcdserverpb.Watch", "Watch");
  listenTo(call, {
    onMessage: ({ events }) => {
      for (const event of events) {
        received.push(comparable(messageToJson("mvccpb.Event", event)));
        revisions.push(event.kv!.mod_revision);
      }
    },
  });
  call.send({ create_request: { key: Uint8Array.of(0), range_end: Uint8Array.of(0), start_revision: 1, prev_kv: true } });
  return { received, revisions, close: () => call.cancel() };
}

/** Resolves when there are `count` keys under the prefix. */
export async function waitForKeyCount(client: WireClient, prefix: string, count: number): Promise<void> {
  const range = { key: bytes(`${prefix}/`), range_end: bytes(`${prefix}0`), count_only: true };
  const deadlineMs = performance.now() + 10_000;
  while ((await client.call("etcdserverpb.KV", "Range", range)).count !== count) {
    assert.ok(performance.now() < deadlineMs, `timed out waiting for ${count} keys under ${prefix}`);
  }
}
