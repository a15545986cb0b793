/** Calls the server. */
import { CALL_CONTENT_TYPE, type DashboardCalls } from "../../protocol.ts";
import { Store } from "./store.ts";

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
  const type = response.headers.get("content-type") ?? "";
  const result = type.startsWith("application/json") ? JSON.parse(text) : undefined;
  if (response.ok && result !== undefined) return result;
  if (typeof result?.error === "string") throw new CallError(result);
  // A proxy or the application's login has responded.
  if (type.startsWith("text/plain")) throw new CallError({ error: `status ${response.status}: ${text.trim().slice(0, 300)}` });
  if (response.status >= 500)
    throw new CallError({ error: `a proxy responded with status ${response.status}`, code: "UNREACHABLE" });
  throw new CallError({ error: "the request did not reach the dashboard; your login may have expired, so reload the page" });
}
