/** The only error that the decoders throw. */

/** The bytes are not a valid message of the expected type. */
export class MalformedMessage extends Error {
  override readonly name = "MalformedMessage";
}

export class TooManyFields extends MalformedMessage {
  constructor(max: number) {
    super(`request has more than ${max} fields and list elements`);
  }
}
