/**
 * A peer with several addresses. Those that hang need network namespaces (test/integration/private-networks.integration.test.ts).
 */
import assert from "node:assert/strict";
import { test } from "node:test";
import { freePorts } from "../host/network/node-free-ports.ts";
import { TestMember } from "./test/test-member.ts";

test("another member at a peer's first address does not delay the dial to its second", { timeout: 30_000 }, async (context) => {
  const dialer = await new TestMember(1).open({ limits: { backoffRejectedMs: 600_000 } });
  const [other, peer] = [await new TestMember(2).open(), await new TestMember(3).open()];
  context.after(() => Promise.all([dialer, other, peer].map(({ transport }) => transport.close())));
  dialer.transport.setPeers([{ id: peer.id, address: `${other.address.address},${peer.address.address}` }]);
  await dialer.waitForReport(`up ${peer.id}`);
  assert.ok(dialer.send(peer, "snapshot", "chunk"));
  await peer.waitUntil(() => peer.received.length === 1);
});

test("a request skips an address that refuses it, and one that is the requester's own", async (context) => {
  const open = (member: TestMember, response: number): Promise<TestMember> => {
    const ignore = (): void => {};
    const onRequest = (): Uint8Array => Uint8Array.of(response);
    return member.open({
      events: { admit: () => "", onFrame: ignore, onUp: ignore, onDown: ignore, onRejected: ignore, onRequest },
    });
  };
  const [requester, peer] = [await open(new TestMember(1), 1), await open(new TestMember(2), 2)];
  context.after(() => Promise.all([requester, peer].map(({ transport }) => transport.close())));
  requester.hello = { ...requester.hello, peerAddress: requester.address.address };
  const address = [requester.address.address, `127.0.0.1:${(await freePorts(1))[0]}`, peer.address.address].join();
  const responses = await Promise.all(
    Array.from({ length: 12 }, () => requester.transport.sendRequest!(address, Uint8Array.of(0))),
  );
  assert.ok(responses.every(([response]) => response === 2));
});
