import assert from "node:assert/strict";
import { test } from "node:test";
import { until } from "../../src/host/test/until.ts";
import { PostgresServer, WITHOUT_POSTGRES } from "./postgres.ts";

test("a standby is promoted although it has a vacuum left to replay", { skip: WITHOUT_POSTGRES }, async (context) => {
  const primary = await PostgresServer.start({ max_standby_streaming_delay: "5s" });
  context.after(() => primary.close());
  await primary.query("CREATE TABLE leases AS SELECT 1 AS term");
  const standby = await primary.startStandby();
  context.after(() => standby.close());
  const untilTrue = (condition: string) => until(async () => (await standby.query(`SELECT WHERE ${condition}`)).length > 0);

  await standby.query("SELECT pg_wal_replay_pause()");
  await untilTrue("pg_get_wal_replay_pause_state() = 'paused'");
  for (const statement of ["UPDATE leases SET term = 2", "VACUUM leases", "UPDATE leases SET term = 3"])
    await primary.query(statement);
  const [{ lsn } = {}] = await primary.query("SELECT pg_current_wal_flush_lsn() AS lsn");
  await untilTrue(`pg_last_wal_receive_lsn() >= '${String(lsn)}'`);

  await standby.promote();
  assert.deepEqual(await standby.query("UPDATE leases SET term = term + 1 RETURNING term"), [{ term: 4 }]);
});
