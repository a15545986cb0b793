import assert from "node:assert/strict";
import { test } from "node:test";
import { simulate } from "./auth/test/decisions.ts";

/**
 * @guarantee authorization
 *
 * A user can do only what its roles allow.
 *
 * A write is authorized against the permissions in effect at its position in the log. A watch receives no events
 * from after the revocation of its permission. No member honors a permission that was revoked more than ten
 * seconds ago.
 *
 * Exceptions: the embedding application and anyone with access to the peer port or the disk are not restricted.
 * A member that was partitioned before auth was enabled serves serializable reads of its stale data until it
 * reconnects. The ten seconds are measured by the member's own clocks, so the window is longer on a machine
 * whose wall clock is set back while it is suspended.
 *
 * The simulator grants and revokes permissions during partitions, crashes, pauses and snapshots (`npm run sim --
 * --profile permissionChanges`, `calmPermissions` and `stalePermissions`, plus a quarter of all other seeds). It
 * checks that no write or linearizable read succeeds if it starts after the revocation was acknowledged; that a
 * watch is canceled within a second on a member with a quorum, and within twelve seconds on any other running
 * member; and that a valid permission is never denied.
 */
test("1,000,000 authorization decisions match the reference model", (context) => {
  const verdicts = simulate({ seed: 1, decisions: 1_000_000 });
  context.diagnostic(JSON.stringify(verdicts));
  for (const [verdict, count] of Object.entries(verdicts))
    assert.ok(count > 50_000, `verdict ${verdict} occurred only ${count} times`);
});
