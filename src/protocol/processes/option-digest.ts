import { createHash } from "../../host/node-builtins.ts";

/** Lets two processes compare an option without sending its value, which may be a secret. */
export function digestOption(value: string): string {
  return createHash("sha256").update(value).digest("hex");
}
