/** The dashboard's calls about locks. */
import type { Client } from "../../../client/client.ts";
import { staleViewError, type DashboardFeature } from "../../../dashboard/calls/handler.ts";
import { DASHBOARD_PAGE_ROWS } from "../../../dashboard/limits.ts";
import { SEMAPHORES_PREFIX } from "../client/semaphore.ts";

/** Levels of a filter that may be a namespace. */
const NAMESPACE_DEPTH_MAX = 3;

export type LockReads = { locks: [{ prefix: string }, Awaited<ReturnType<Client["inspect"]["listLocks"]>>] };
export type LockWrites = { forceRelease: [{ name: string; token: number }, void] };

export const LOCK_DASHBOARD: DashboardFeature<LockReads, LockWrites> = {
  reads: {
    async locks(params, { client, signal }) {
      const list = (prefix: string) => client.inspect.listLocks({ prefix, limit: DASHBOARD_PAGE_ROWS, signal });
      const pages = await Promise.all(storedPrefixesOf(params.text("prefix")).map(list));
      const locks = new Map(pages.flatMap((page) => page.locks.map((lock) => [lock.name, lock])));
      const isIncomplete = pages.some((page) => page.isIncomplete || page.cursor !== undefined);
      return { ...pages[0]!, locks: [...locks.values()], isIncomplete };
    },
  },
  writes: {
    async forceRelease(params, { client, signal }) {
      if (!(await client.admin.forceRelease(params.text("name"), { token: params.number("token"), signal })))
        throw staleViewError("that holder has already released the lock");
    },
  },
};

/** A semaphore is stored with a reserved segment between its namespace and the name that the page shows. */
function storedPrefixesOf(prefix: string): string[] {
  if (prefix === "") return [prefix];
  const namespaceEnds = [
    0,
    ...prefix
      .matchAll(/\//g)
      .take(NAMESPACE_DEPTH_MAX)
      .map(({ index }) => index + 1),
  ];
  return [prefix, ...namespaceEnds.map((at) => prefix.slice(0, at) + SEMAPHORES_PREFIX + prefix.slice(at))];
}
