/**
 * Limits the number of fields in a request while it is parsed. A field takes two bytes on the wire, less
 * if it is compressed, but hundreds once it is decoded, so a limit on bytes bounds neither CPU nor memory.
 */
import type { MessageName } from "../schema/messages.ts";
import { MalformedMessage } from "./malformed-message.ts";

/** Every occurrence of a field counts, at any depth, as does each element of a list. */
export const REQUEST_FIELDS_MAX = 512;

/** The requests that have long lists. */
const FIELDS_MAX: Readonly<Partial<Record<MessageName, number>>> = {
  // TXN_OPS_CEILING comparisons and operations, with six fields each.
  "etcdserverpb.TxnRequest": 60_000,
  // READ_KEYS_MAX keys. The handler rejects a few more with a better message.
  "d_engine.client.ClientReadRequest": 66_000,
};

export function requestFieldsMax(name: MessageName): number {
  return FIELDS_MAX[name] ?? REQUEST_FIELDS_MAX;
}

export class TooManyFields extends MalformedMessage {
  constructor(max: number) {
    super(`the request has more than ${max} fields and list elements`);
  }
}
