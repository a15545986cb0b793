import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import type { PeerSecurity } from "./peer-tls.ts";
import { MEMBER_TLS } from "./test/certificates.ts";
import { eventually, TestMember } from "./test/test-member.ts";

const TEST_TIMEOUT = { timeout: 20_000 };
const OLD = "o".repeat(32);
const NEW = "n".repeat(32);

/** Opens two members that dial each other. */
async function pair(
  t: TestContext,
  ...settings: readonly (PeerSecurity | undefined)[]
): Promise<readonly [TestMember, TestMember]> {
  const members = await Promise.all(settings.map((tls, i) => new TestMember(i + 1).open(tls === undefined ? {} : { tls })));
  t.after(() => Promise.all(members.map(({ transport }) => transport.close())));
  for (const { transport } of members) transport.setPeers(members.map(({ address }) => address));
  return [members[0]!, members[1]!];
}

const failure = (member: TestMember, peer: TestMember): string => member.problems.get(peer.id) ?? "";

test("members communicate at each step of a join key rotation", TEST_TIMEOUT, async (t) => {
  const steps = [[OLD], [OLD, NEW], [NEW, OLD], [NEW], [NEW]];
  for (let step = 1; step < steps.length; step++) {
    const [a, b] = await pair(t, { joinKeys: steps[step - 1]! }, { joinKeys: steps[step]! });
    await Promise.all([a.waitForReport(`up ${b.id}`), b.waitForReport(`up ${a.id}`)]);
    a.send(b, "bulk", "text");
    await b.waitUntil(() => b.texts(a).includes("text"));
  }
});

test("no connection is established without the join key, whichever side dials", TEST_TIMEOUT, async (t) => {
  for (const other of [{ joinKeys: [NEW] }, MEMBER_TLS, { ...MEMBER_TLS, rejectUnauthorized: false }, undefined]) {
    const [member, outsider] = await pair(t, { joinKeys: [OLD] }, other);
    await eventually(
      () => failure(member, outsider) !== "" && failure(outsider, member) !== "" && member.rejectedCallers.length > 0,
    );
    assert.deepEqual([...member.reports, ...outsider.reports], []);
    assert.equal(member.transport.connections.accepted + outsider.transport.connections.accepted, 0);
    assert.equal(member.rejectedCallers[0]?.problem, "the peer did not present the join key");
    if (other !== undefined && "joinKeys" in other) assert.match(failure(member, outsider), /join key/);
  }
});
