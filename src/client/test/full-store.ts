/** Fills a store up to its quota. */
import { EngineError } from "../../errors.ts";
import type { Client } from "../client.ts";

export const FILLER_PREFIX = "filler/";

/** Adds keys under FILLER_PREFIX until not even an empty value fits. */
export async function fillStore(client: Client): Promise<void> {
  let count = await client.count({ prefix: FILLER_PREFIX });
  for (const bytes of [100_000, 10_000, 1_000, 100, 0]) {
    try {
      for (; ; count++) await client.put(FILLER_PREFIX + count, "x".repeat(bytes));
    } catch (error) {
      if (!EngineError.is(error, "NO_SPACE")) throw error;
    }
  }
}
