/**
 * Keeps a scan away from the dead rows at the head of the index, which vacuum cannot remove while any transaction stays open. A
 * position alone would skip a row that commits late, so a cursor describes one snapshot, and the next scan first looks up the
 * rows of the transactions that have ended since.
 *
 * Waiting for the oldest transaction would be stalled by the very one that causes the problem, and ordering by transaction ID
 * would break the order of a group.
 */
import type { SqlRow, SqlValue } from "../../../postgres/drivers.ts";

export interface OutboxCursor {
  readonly snapshot: string;
  /** When the server started. Another server, such as a promoted standby, may issue the same transaction IDs again. */
  readonly server: string;
  /** No unheld row that the snapshot sees has a lower position. Null if it sees none. */
  readonly first: string | null;
  /** If false, the snapshot sees no held row. */
  readonly mayHaveHeld: boolean;
}

/** A statement selects these first. */
export const CURSOR_COLUMNS = `pg_catalog.pg_current_snapshot()::text,
  extract(epoch FROM pg_catalog.pg_postmaster_start_time())::text`;

export const CURRENT_XMAX = "pg_catalog.pg_snapshot_xmax(pg_catalog.pg_current_snapshot())";

/**
 * Returns a query whose one row has `first` and `may_have_held` for the current snapshot, and its values from $2 on. $1 is the
 * outbox. OFFSET and the ranges leave the planner no better choice than the index on `xid`, whatever its statistics say.
 */
export function selectBounds(table: string, cursor: OutboxCursor | undefined): { text: string; values: readonly SqlValue[] } {
  if (cursor === undefined) return { text: "SELECT 0::bigint AS first, true AS may_have_held", values: [] };
  const text = `SELECT least($2::text::bigint, pg_catalog.min(position) FILTER (WHERE held_in = '')) AS first,
      $3::text::boolean OR pg_catalog.bool_or(held_in <> '') IS TRUE AS may_have_held
    FROM (SELECT xip, xip FROM pg_catalog.pg_snapshot_xip($4::text::pg_snapshot) xip
        WHERE pg_catalog.pg_visible_in_snapshot(xip, pg_catalog.pg_current_snapshot())
      UNION ALL SELECT pg_catalog.pg_snapshot_xmax($4::text::pg_snapshot), ${CURRENT_XMAX}) ended (low, high),
      LATERAL (SELECT outbox, held_in, position FROM ${table}
        WHERE xid BETWEEN low AND high AND xid < ${CURRENT_XMAX} OFFSET 0) written
    WHERE outbox = $1`;
  return { text, values: [cursor.first, String(cursor.mayHaveHeld), cursor.snapshot] };
}

/** If the snapshot saw no row and no open transaction, returns the lowest `xid` that a row can have now. */
export function findLowestXid({ snapshot, first, mayHaveHeld }: OutboxCursor): string | undefined {
  const [, xmax, open] = snapshot.split(":");
  return first === null && !mayHaveHeld && open === "" ? xmax : undefined;
}

/** Takes a row that starts with CURSOR_COLUMNS, `first` and `may_have_held`. */
export function toCursor([snapshot, server, first, mayHaveHeld]: SqlRow): OutboxCursor {
  return { snapshot: snapshot!, server: server!, first: first ?? null, mayHaveHeld: mayHaveHeld === "true" };
}

/** Returns false after a failover, or a crash that has forgotten transactions. */
export function isSameHistory(earlier: OutboxCursor, later: OutboxCursor): boolean {
  const xmaxOf = ({ snapshot }: OutboxCursor): bigint => BigInt(snapshot.split(":")[1]!);
  return earlier.server === later.server && xmaxOf(earlier) <= xmaxOf(later);
}
