import assert from "node:assert/strict";
import { test } from "node:test";
import { eventually, TestMember } from "./test/test-member.ts";

for (const order of ["before", "after"]) {
  test(`a member that only dials receives all lanes, if it becomes a peer ${order} it dials`, async (context) => {
    const [listener, dialer] = [await new TestMember(1).open(), await new TestMember(2).open({ listen: undefined })];
    context.after(() => Promise.all([listener.transport.close(), dialer.transport.close()]));
    const peers = [{ id: dialer.id, address: "" }];
    if (order === "before") listener.transport.setPeers(peers);
    assert.equal(listener.send(dialer, "urgent", "too early"), false);
    dialer.transport.setPeers([listener.address]);
    await dialer.waitForReport(`up ${listener.id}`);
    listener.transport.setPeers(peers);
    for (const lane of ["urgent", "bulk", "snapshot"] as const) assert.ok(listener.send(dialer, lane, lane));
    await dialer.waitUntil(() => dialer.received.length === 3);
    assert.ok(dialer.received.every(({ lane, text }) => lane === text));
    await eventually(() => listener.transport.roundTripMs(dialer.id) > 0);
    await dialer.transport.close();
    await listener.waitForReport(`down ${dialer.id}`);
    assert.deepEqual(listener.reports, [`up ${dialer.id}`, `down ${dialer.id}`]);
  });
}
