/** The user, their permissions, and the server's clock. */
import { createContext } from "preact";
import { useContext } from "preact/hooks";
import { prefixSpan, type Span } from "../../../core/key-spans.ts";
import type { ByteString, DashboardSession } from "../../protocol.ts";
import { call } from "./api.ts";

export const SessionContext = createContext<DashboardSession | undefined>(undefined);
export const useSession = () => useContext(SessionContext)!;

let clockOffsetMs = 0;
/** Set while the server does not respond, so that the ages of stale data stand still. */
let lostAtMs: number | undefined;
/** Ages are computed on the server's clock, because the browser's may be wrong. */
export const serverNowMs = () => (lostAtMs ?? Date.now()) + clockOffsetMs;

/** Returns `previous` if nothing has changed, so that a poll does not render the screen again. */
export async function loadSession(signal: AbortSignal, previous: DashboardSession | undefined): Promise<DashboardSession> {
  const session = await call("session", {}, signal).catch((error: unknown) => {
    lostAtMs ??= Date.now();
    throw error;
  });
  lostAtMs = undefined;
  clockOffsetMs = session.nowMs - Date.now();
  return JSON.stringify({ ...previous, nowMs: session.nowMs }) === JSON.stringify(session) ? previous! : session;
}

const covers = (spans: readonly Span[], [start, end]: Span) => spans.some(([from, to]) => from <= (start || "\0") && end <= to);
export const coversKey = (spans: readonly Span[], key: ByteString) => covers(spans, [key, `${key}\0`]);
export const coversPrefix = (spans: readonly Span[], prefix: ByteString) => covers(spans, prefixSpan(prefix));
