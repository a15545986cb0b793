/**
 * Limits the number of fields in a request while it is parsed. A field takes two bytes on the wire, less
 * if it is compressed, but hundreds once it is decoded, so a limit on bytes bounds neither CPU nor memory.
 */
import { TXN_OPS_CEILING } from "../../core/limits.ts";
import type { MessageName } from "../schema/messages.ts";
import { READ_KEYS_MAX, REQUEST_FIELDS_MAX } from "../limits.ts";

/** The requests that have long lists. */
const FIELDS_MAX_BY_MESSAGE: Readonly<Partial<Record<MessageName, number>>> = {
  // Comparisons and operations have six fields each.
  "etcdserverpb.TxnRequest": 6 * TXN_OPS_CEILING,
  // Leave some slack, so that a request with slightly too many keys reaches the handler, which has a clearer error message.
  "d_engine.client.ClientReadRequest": READ_KEYS_MAX + 512,
};

export function maxRequestFields(name: MessageName): number {
  return FIELDS_MAX_BY_MESSAGE[name] ?? REQUEST_FIELDS_MAX;
}
