/** The user of the dashboard, and what that user may see and do. */
import type { Client } from "../client/client.ts";
import { AFTER_ALL_KEYS, type Span } from "../core/key-spans.ts";
import { permittedSpans } from "../core/kv/auth/authorizer.ts";
import type { Caller } from "../core/kv/auth/caller.ts";
import type { Engine } from "../engine/engine.ts";
import { internalsOf } from "../engine/engine-internals.ts";
import { VERSION } from "../version.ts";
import type { DashboardSession } from "./protocol.ts";

/** Permitted key ranges that are sent to the page. Beyond that it offers every action, and the server denies some. */
const DASHBOARD_SESSION_SPANS_MAX = 200;
const ALL_KEYS: readonly Span[] = [["", AFTER_ALL_KEYS]];

export interface Viewer {
  readonly caller: Caller;
  /** Authorizes and audits each call as `caller`. The dashboard itself decides nothing but `isReadOnly`. */
  readonly client: Client;
  readonly isReadOnly: boolean;
}

/** Returns the keys that the viewer may read or write, according to this member's auth cache. */
export async function findViewerSpans(engine: Engine, { caller }: Viewer, access: "read" | "write"): Promise<readonly Span[]> {
  const { authCache } = internalsOf(engine)!;
  await authCache.open();
  return authCache.isAdmin(caller) ? ALL_KEYS : permittedSpans(authCache.authStore, caller, access);
}

/** Returns what the page needs to hide the actions that would be denied. */
export async function describeSession(engine: Engine, viewer: Viewer): Promise<DashboardSession> {
  const { authCache, context } = internalsOf(engine)!;
  const { caller, isReadOnly } = viewer;
  const listSpans = async (access: "read" | "write"): Promise<readonly Span[]> => {
    const spans = await findViewerSpans(engine, viewer, access);
    return spans.length > DASHBOARD_SESSION_SPANS_MAX ? ALL_KEYS : spans;
  };
  return {
    readable: await listSpans("read"),
    writable: isReadOnly ? [] : await listSpans("write"),
    member: engine.name,
    version: VERSION,
    nowMs: context.clock.wallNow(),
    user: caller.user,
    canLogOut: (caller.revision ?? caller.issuerToken) !== undefined,
    isAdmin: authCache.isAdmin(caller),
    isReadOnly,
  };
}
