/**
 * Runs streaming scenarios against a real etcd and this server. Many requests are pipelined in
 * every order, and leases expire while their holders wait for a lock or an election.
 */
import assert from "node:assert/strict";
import { test } from "node:test";
import { messageToJson } from "../../src/wire/codec/json-codec.ts";
import type { MessageInit } from "../../src/wire/schema/messages.ts";
import { RpcError } from "../../src/rpc/index.ts";
import { id, collectEvents, waitForKeyCount, compareWithEtcd } from "../../src/server/test/differential-scenario.ts";
import { StepRandom } from "../../src/server/test/differential-steps.ts";
import { bytes, comparable, skipWithout, text, type WireClient } from "../../src/server/test/wire.ts";
import { listenTo } from "../../src/rpc/test/streams.ts";
import { until } from "../../src/host/test/until.ts";
import { isOpenEnd } from "../../src/server/services/kv-requests.ts";
import { seeds } from "../support/depth.ts";

const SKIP = skipWithout();
const REQUESTS = 120;
const LAST_WATCH_ID = id(0x7777);
const NO_WATCH = "ffffffffffffffff";

type Create = MessageInit<"etcdserverpb.WatchCreateRequest">;

/** Writes 40 revisions and compacts some. The latest revision is 41, and the oldest readable one is 12. */
async function fill(client: WireClient, hasAllEvents: () => boolean): Promise<void> {
  for (let i = 0; i < 40; i++) {
    const key = bytes(`k${i % 9}`);
    if (i % 7 === 6) await client.call("etcdserverpb.KV", "DeleteRange", { key: bytes(`k${(i - 1) % 9}`) });
    else await client.call("etcdserverpb.KV", "Put", { key, value: bytes(`v${i}`) });
  }
  await until(hasAllEvents);
  await client.call("etcdserverpb.KV", "Compact", { revision: 12 });
}

function createRequest(random: StepRandom): Create {
  return {
    key: random.chance(30) ? Uint8Array.of(0) : bytes(`k${random.below(9)}`),
    range_end: random.chance(50) ? new Uint8Array(0) : random.chance(70) ? Uint8Array.of(0) : bytes(`k${random.below(9)}`),
    start_revision: random.pick([0, 0, 5, 11, 12, 13, 20, 30, 40, 41, 42, 45]),
    prev_kv: random.chance(50),
    fragment: random.chance(30),
    progress_notify: random.chance(20),
    filters: random.chance(25) ? random.list(2, () => random.below(2)) : [],
    watch_id: random.chance(60) ? id(0) : random.chance(10) ? "fffffffffffffffe" : id(random.below(12)),
  };
}

interface ReceivedEvent {
  readonly type?: "DELETE";
  readonly kv: { readonly key: string; readonly mod_revision: string };
}

/** Returns the events that a watch created at revision `createRevision` must receive. */
function expectedEvents(
  { key, range_end, start_revision, prev_kv, filters }: Create,
  createRevision: number,
  history: readonly unknown[],
): unknown[] {
  const from = start_revision === 0 ? createRevision + 1 : (start_revision as number);
  const matching = (history as readonly ReceivedEvent[]).filter(({ type, kv }) => {
    const name = Buffer.from(kv.key, "base64");
    const isInRange =
      range_end!.length === 0
        ? Buffer.compare(name, key!) === 0
        : Buffer.compare(name, key!) >= 0 && (isOpenEnd(range_end!) || Buffer.compare(name, range_end!) < 0);
    return isInRange && Number(kv.mod_revision) >= from && !filters!.includes(type === "DELETE" ? 1 : 0);
  });
  return prev_kv === true ? matching : matching.map((event) => ({ ...event, prev_kv: undefined }));
}

for (const seed of seeds(2)) {
  /** @guarantee etcd-clients */
  void test(
    `pipelined requests on a stream get responses in the same order as in etcd, sequence ${seed}`,
    { skip: SKIP },
    async (context) => {
      await compareWithEtcd(context, async (client, side) => {
        const random = new StepRandom(seed ^ 0x57a3);
        const log = collectEvents(client);
        await fill(client, () => log.received.length === 40);
        const call = client.stream("etcdserverpb.Watch", "Watch");
        /**
         * The responses to requests, in order. Cancellations due to compaction are excluded,
         * because a server may detect those at any later time.
         */
        const responses: { readonly watch_id: string; readonly created: boolean }[] = [];
        const cancelled = new Set<string>();
        const eventsByWatch = new Map<string, unknown[]>();
        listenTo(call, {
          onMessage: ({ watch_id, created, canceled, cancel_reason, compact_revision, events }) => {
            if (compact_revision === 0 && (created || canceled))
              responses.push({ watch_id, created, ...{ canceled, cancel_reason } });
            if (canceled) cancelled.add(watch_id);
            const received = eventsByWatch.get(watch_id) ?? [];
            eventsByWatch.set(watch_id, received);
            for (const event of events) received.push(comparable(messageToJson("mvccpb.Event", event)));
          },
        });
        const creates: Create[] = [];
        for (let i = 0; i < REQUESTS; i++) {
          if (random.chance(70)) {
            creates.push(createRequest(random));
            call.send({ create_request: creates.at(-1)! });
          } else call.send({ cancel_request: { watch_id: random.chance(5) ? "fffffffffffffffe" : id(random.below(20)) } });
        }
        call.send({ create_request: { key: bytes("last"), watch_id: LAST_WATCH_ID } });
        await until(() => responses.some(({ watch_id }) => watch_id === LAST_WATCH_ID));
        for (let i = 0; i < 9; i++) await client.call("etcdserverpb.KV", "Put", { key: bytes(`k${i}`), value: bytes("after") });
        await client.call("etcdserverpb.KV", "Put", { key: bytes("last"), value: bytes("x") });
        await until(() => (eventsByWatch.get(LAST_WATCH_ID)?.length ?? 0) > 0 && log.received.length === 50);
        // Compare this server's events with the full history instead, because etcd 3.4 loses some
        // events for watches created in such quick succession.
        const createResponses = responses.filter(({ created }) => created);
        for (const [i, request] of side === "ours" ? creates.entries() : []) {
          const watch = createResponses[i]!.watch_id;
          if (watch === NO_WATCH || cancelled.has(watch)) continue;
          const expected = expectedEvents(request, 41, log.received);
          await until(() => (eventsByWatch.get(watch)?.length ?? 0) >= expected.length);
          assert.deepEqual(
            JSON.parse(JSON.stringify(eventsByWatch.get(watch) ?? [])),
            JSON.parse(JSON.stringify(expected)),
            `watch ${watch}`,
          );
        }
        call.cancel();
        log.close();
        return responses;
      });
    },
  );
}

/** Sends IDs on one keep-alive stream. Returns the responses, followed by how the stream ended. */
async function renew(client: WireClient, ids: readonly string[]): Promise<unknown[]> {
  const call = client.stream("etcdserverpb.Lease", "LeaseKeepAlive");
  const responses: unknown[] = [];
  let isEnded = false;
  listenTo(call, {
    onMessage: (response) => responses.push(comparable(messageToJson("etcdserverpb.LeaseKeepAliveResponse", response))),
    onEnd: (error) => {
      responses.push(RpcError.is(error) ? `${error.code} ${error.message}` : "the end");
      isEnded = true;
    },
  });
  for (const ID of ids) call.send({ ID });
  call.end();
  await until(() => isEnded);
  return responses;
}

void test(
  "one stream renews several leases, reports which exist, and ends when its client closes it",
  { skip: SKIP },
  async (context) => {
    await compareWithEtcd(context, async (client) => {
      for (const [n, TTL] of [
        [1, 600],
        [2, 700],
        [3, 800],
        [4, 2],
      ] as const)
        await client.call("etcdserverpb.Lease", "LeaseGrant", { ID: id(n), TTL });
      await client.call("etcdserverpb.Lease", "LeaseRevoke", { ID: id(3) });
      const { received, close } = collectEvents(client);
      await client.call("etcdserverpb.KV", "Put", { key: bytes("short"), lease: id(4) });
      await until(() => received.length === 2, 15_000);
      close();
      return [
        await renew(client, [id(1), id(2), id(1), id(3), id(99), id(4), id(0), id(2), "ffffffffffffffff", id(1)]),
        await renew(client, []),
        await renew(client, [id(2)]),
      ];
    });
  },
);

void test(
  "a client whose lease ends while waiting for a lock is rejected, and the next one gets the lock",
  { skip: SKIP },
  async (context) => {
    await compareWithEtcd(context, async (client, side) => {
      const { received, close } = collectEvents(client);
      for (const n of [1, 2, 3]) await client.call("etcdserverpb.Lease", "LeaseGrant", { ID: id(n), TTL: 600 });
      const lock = (n: number, name = "L"): Promise<unknown> =>
        client.outcome("v3lockpb.Lock", "Lock", { name: bytes(name), lease: id(n) });
      const first = await lock(1);
      // The same holder locks again. The next lock's name has the first one's as a prefix.
      const again = await lock(1);
      const other = await lock(2, "L/x");
      const second = lock(2);
      await waitForKeyCount(client, "L", 3);
      const third = lock(3);
      await waitForKeyCount(client, "L", 4);
      await client.call("etcdserverpb.Lease", "LeaseRevoke", { ID: id(2) });
      // When the previous holder leaves, the waiter is either granted the lock or rejected.
      await client.call("v3lockpb.Lock", "Unlock", { key: bytes("L/1") });
      const secondOutcome = await second;
      const last = await third;
      const unlocked = [
        await client.outcome("v3lockpb.Lock", "Unlock", { key: bytes("L/1") }),
        await client.outcome("v3lockpb.Lock", "Unlock", { key: bytes("L/3") }),
        await client.outcome("v3lockpb.Lock", "Unlock", { key: bytes("L/3") }),
      ];
      await until(() => received.length >= 8);
      close();
      // etcd 3.4 grants the lock even though its key is gone. Later versions reject the request.
      const sessionExpired = "2 mutex: session is expired";
      assert.ok(
        secondOutcome === sessionExpired || (side === "theirs" && typeof secondOutcome === "object"),
        String(secondOutcome),
      );
      return { first, again, other, last, unlocked, told: received };
    });
  },
);

void test(
  "a leader's second campaign proclaims, a second resignation is a no-op, and observers see each new leader",
  { skip: SKIP },
  async (context) => {
    await compareWithEtcd(context, async (client) => {
      const name = bytes("E");
      for (const n of [1, 2]) await client.call("etcdserverpb.Lease", "LeaseGrant", { ID: id(n), TTL: 600 });
      const observed: string[] = [];
      const observation = new AbortController();
      // The observer starts while there is no leader.
      const observer = (async () => {
        for await (const { kv } of client.serverStream("v3electionpb.Election", "Observe", { name })) {
          observed.push(`${text(kv!.key)} ${text(kv!.value)}`);
          if (observation.signal.aborted || observed.length === 4) return;
        }
      })();
      const beforeCampaign = await client.outcome("v3electionpb.Election", "Leader", { name });
      const campaign = async (n: number, value: string): Promise<unknown> => {
        const outcome = await client.outcome("v3electionpb.Election", "Campaign", { name, lease: id(n), value: bytes(value) });
        return typeof outcome === "string" ? outcome : { ...(outcome as object), header: undefined };
      };
      const firstCampaign = (await campaign(1, "one")) as { leader: { rev: string } };
      await until(() => observed.length === 1);
      const again = await campaign(1, "once more");
      await until(() => observed.length === 2);
      const leader = { name, key: bytes("E/1"), rev: Number(firstCampaign.leader.rev), lease: id(1) };
      const proclaimed = [
        await client.outcome("v3electionpb.Election", "Proclaim", { leader, value: bytes("third") }),
        await client.outcome("v3electionpb.Election", "Proclaim", {
          leader: { ...leader, rev: leader.rev + 1 },
          value: bytes("no"),
        }),
        await client.outcome("v3electionpb.Election", "Proclaim", {
          leader: { ...leader, key: bytes("E/9") },
          value: bytes("no"),
        }),
      ];
      await until(() => observed.length === 3);
      const resigned = [
        await client.outcome("v3electionpb.Election", "Resign", { leader: { ...leader, rev: 1 } }),
        await client.outcome("v3electionpb.Election", "Resign", { leader }),
        await client.outcome("v3electionpb.Election", "Resign", { leader }),
      ];
      const vacant = await client.outcome("v3electionpb.Election", "Leader", { name });
      const secondCampaign = await campaign(2, "two");
      await observer;
      return { nobody: beforeCampaign, one: firstCampaign, again, proclaimed, resigned, vacant, two: secondCampaign, observed };
    });
  },
);

void test(
  "a candidate whose lease ends while waiting is rejected and does not become leader",
  { skip: SKIP },
  async (context) => {
    await compareWithEtcd(context, async (client, side) => {
      const name = bytes("E");
      for (const n of [1, 2]) await client.call("etcdserverpb.Lease", "LeaseGrant", { ID: id(n), TTL: 600 });
      const campaign = (n: number): Promise<unknown> =>
        client.outcome("v3electionpb.Election", "Campaign", { name, lease: id(n), value: bytes(String(n)) });
      await campaign(1);
      const second = campaign(2);
      await waitForKeyCount(client, "E", 2);
      await client.call("etcdserverpb.Lease", "LeaseRevoke", { ID: id(2) });
      await client.call("etcdserverpb.Lease", "LeaseRevoke", { ID: id(1) });
      // This server deliberately differs: etcd reports the candidate as elected even though its
      // lease has ended.
      const outcome = await second;
      assert.equal(typeof outcome === "string" ? outcome : "elected", side === "ours" ? "2 election: not leader" : "elected");
      return {
        remaining: await client.outcome("etcdserverpb.KV", "Range", { key: bytes("E/"), range_end: bytes("E0") }),
      };
    });
  },
);

void test(
  "unknown requests on a stream are ignored, and a half-closed stream still receives events",
  { skip: SKIP },
  async (context) => {
    await compareWithEtcd(context, async (client) => {
      const call = client.stream("etcdserverpb.Watch", "Watch");
      const responses: unknown[] = [];
      listenTo(call, {
        onMessage: ({ watch_id, created, canceled }) => responses.push({ watch_id, created, canceled }),
        onEnd: (error) => responses.push(RpcError.is(error) ? `${error.code} ${error.message}` : "the end"),
      });
      call.send({});
      call.send({ cancel_request: { watch_id: id(3) } });
      call.send({ create_request: {} });
      call.send({ create_request: { key: bytes("b"), range_end: bytes("a") } });
      call.send({ create_request: { key: bytes("b"), filters: [0, 1, 7] } });
      await until(() => responses.length === 3);
      // The client sends no more requests but must still receive events.
      call.end();
      await client.call("etcdserverpb.KV", "Put", { key: Uint8Array.of(0), value: bytes("v") });
      await until(() => responses.length >= 4);
      call.cancel();
      return responses.slice(0, 4);
    });
  },
);
