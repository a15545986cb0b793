/** Calls the server. */
import { CALL_CONTENT_TYPE } from "../../protocol.ts";
import { Store } from "./store.ts";
import type { DashboardCalls } from "../../dashboard-service.ts";
import { INTERNAL_ERROR_TEXT } from "../../../host/internal-error.ts";
import { bestEffort } from "../../../host/best-effort.ts";

/** A type as it arrives through JSON. */
export type Json<T> = T extends Date ? string : T extends object ? { [K in keyof T]: Json<T[K]> } : T;
export type CallName = keyof DashboardCalls;
export type Params<Name extends CallName> = DashboardCalls[Name][0];
export type Result<Name extends CallName> = Json<DashboardCalls[Name][1]>;

export class CallError extends Error {
  /** One of the engine's error codes, or "UNREACHABLE". */
  readonly code: string;
  readonly mayHaveApplied: boolean;

  constructor({ error, code = "INTERNAL", mayHaveApplied = true }: { error: string; code?: string; mayHaveApplied?: boolean }) {
    super(error);
    this.code = code;
    this.mayHaveApplied = mayHaveApplied;
  }
}

export const hasCode = (error: unknown, code: string) => error instanceof CallError && error.code === code;

/** A token that the user has pasted. It stays in memory, whereas a password login sets an HttpOnly cookie. */
export const bearerToken = new Store<string | undefined>(undefined);

export function call<Name extends CallName>(name: Name, params: Params<Name>, signal?: AbortSignal): Promise<Result<Name>> {
  return post(`?call=${name}`, params, signal) as Promise<Result<Name>>;
}

export async function post(url: string, body: object, signal: AbortSignal | null = null): Promise<unknown> {
  const headers = new Headers({ "content-type": CALL_CONTENT_TYPE });
  if (bearerToken.value !== undefined) headers.set("authorization", `Bearer ${bearerToken.value}`);
  let response: Response;
  let text: string;
  try {
    response = await fetch(url, { method: "POST", headers, body: JSON.stringify(body), signal, redirect: "manual" });
    text = await response.text();
  } catch {
    throw new CallError({ error: "the server is not responding", code: "UNREACHABLE" });
  }
  return readResponse(response, text);
}

const PROXY_HINTS: Readonly<Record<number, string>> = {
  401: "your login may have expired, so reload the page",
  403: "it denies access, or your login has expired",
  404: "it does not forward this path to the dashboard",
  405: "it must allow POST requests",
  413: "the request exceeds its size limit",
  429: "it limits the rate of requests",
  502: "it cannot reach the server",
  503: "the server is unavailable",
  504: "the server did not respond in time",
};

/** Returns the result of a call, or throws its CallError. */
export function readResponse({ ok, status, headers }: Pick<Response, "ok" | "status" | "headers">, text: string): unknown {
  const type = headers.get("content-type") ?? "";
  const result = type.startsWith("application/json") ? bestEffort(() => JSON.parse(text)) : undefined;
  if (ok && result !== undefined) return result;
  // A gateway's JSON can have an `error` too.
  if (typeof result?.mayHaveApplied === "boolean" || result?.error === INTERNAL_ERROR_TEXT) throw new CallError(result);
  // A redirect has status 0.
  if (status < 400)
    throw new CallError({ error: "the response is not from the dashboard; your login may have expired, so reload the page" });
  const outcome = status >= 500 ? { code: "UNREACHABLE" } : { mayHaveApplied: false };
  // The server itself rejects an origin or a host name in plain text.
  if (type.startsWith("text/plain") && status < 500)
    throw new CallError({ error: `status ${status}: ${excerpt(text)}`, ...outcome });
  const detail = type.startsWith("text/plain") ? text : (result?.message ?? result?.error);
  const reason = typeof detail === "string" ? excerpt(detail) : PROXY_HINTS[status];
  throw new CallError({
    error: `a proxy or middleware responded with status ${status}${reason ? `: ${reason}` : ""}`,
    ...outcome,
  });
}

const excerpt = (text: string) => text.trim().slice(0, 300);
