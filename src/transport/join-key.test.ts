import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import type { LinkSecurity } from "./peer-tls.ts";
import { MEMBER_TLS } from "./test/certificates.ts";
import { eventually, TestMember } from "./test/test-member.ts";

const SOON = { timeout: 20_000 };
const OLD = "o".repeat(32);
const NEW = "n".repeat(32);

/** Opens two members that dial each other. */
async function pair(
  t: TestContext,
  ...settings: readonly (LinkSecurity | undefined)[]
): Promise<readonly [TestMember, TestMember]> {
  const members = await Promise.all(settings.map((tls, at) => new TestMember(at + 1).open(tls === undefined ? {} : { tls })));
  t.after(() => Promise.all(members.map(({ transport }) => transport.close())));
  for (const { transport } of members) transport.setPeers(members.map(({ address }) => address));
  return [members[0]!, members[1]!];
}

const failure = (member: TestMember, peer: TestMember): string => member.transport.linkCondition(peer.id)?.lastFailure ?? "";

test("members communicate at each step of a join key rotation", SOON, async (t) => {
  const steps = [[OLD], [OLD, NEW], [NEW, OLD], [NEW], [NEW]];
  for (let step = 1; step < steps.length; step++) {
    const [a, b] = await pair(t, { joinKeys: steps[step - 1]! }, { joinKeys: steps[step]! });
    await Promise.all([a.untilReport(`up ${b.id}`), b.untilReport(`up ${a.id}`)]);
    a.send(b, "bulk", "text");
    await b.until(() => b.texts(a).includes("text"));
  }
});

test("no connection is established without the join key, whichever side dials", SOON, async (t) => {
  for (const other of [{ joinKeys: [NEW] }, MEMBER_TLS, { ...MEMBER_TLS, rejectUnauthorized: false }, undefined]) {
    const [member, stranger] = await pair(t, { joinKeys: [OLD] }, other);
    await eventually(
      () => failure(member, stranger) !== "" && failure(stranger, member) !== "" && member.refusedCallers.length > 0,
    );
    assert.deepEqual([...member.reports, ...stranger.reports], []);
    assert.equal(member.transport.connections.accepted + stranger.transport.connections.accepted, 0);
    assert.equal(member.refusedCallers[0]?.problem, "it has not shown the join key");
    if (other !== undefined && "joinKeys" in other) assert.match(failure(member, stranger), /join key/);
  }
});
