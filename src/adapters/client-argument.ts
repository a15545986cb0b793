/** Validates the client that an application passes to an adapter. */
import { invalidArgument } from "../errors.ts";
import type { Client } from "../client/client.ts";
import { describeValue } from "../client/validation.ts";

/** Throws INVALID_ARGUMENT at startup. The usual mistake is a missing `await`. */
export function checkClient(client: Client): void {
  if (typeof client?.rateLimiter === "function") return;
  throw invalidArgument("client", `must be the result of await Engine.open() or await connect(), got ${describeValue(client)}`);
}
