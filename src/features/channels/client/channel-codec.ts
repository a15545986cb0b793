/** Encodes, decodes and validates the messages of a channel. */
import { types } from "node:util";
import type { ChannelEvent, ChannelOptions } from "../api.ts";
import { stringifyLossless } from "../../../client/lossless-json.ts";
import { messageOf } from "../../../errors.ts";
import { toValueIssues, checkSchema, checkCodec, type SchemaResult } from "../../../client/schema.ts";
import { decodeUtf8OrThrow } from "../../../client/decoded-kv.ts";
import { CHANNEL_MESSAGE_BYTES_MAX } from "../../../protocol/channel-batch.ts";

/** A promise only if the schema is asynchronous. */
export type DecodedMessage<T> = ChannelEvent<T> | Promise<ChannelEvent<T>>;

/** For the JSON API and the CLI. Messages stay text, because JSON.parse() would round the 64-bit integers of other languages. */
export const JSON_TEXT_CODEC = {
  encode: (text: unknown): Uint8Array => Buffer.from(text as string),
  decode: (bytes: Uint8Array): string => {
    const text = decodeUtf8OrThrow(bytes, "value");
    JSON.parse(text);
    // In valid JSON, a line break is only whitespace. In an event stream, it would start another field.
    return text.replaceAll(/[\r\n]/g, " ");
  },
};

export class ChannelCodec<T> {
  readonly #schema: ChannelOptions["schema"];
  readonly #codec: ChannelOptions["codec"];

  constructor({ schema, codec }: ChannelOptions<unknown, T>) {
    if (schema !== undefined) checkSchema(schema);
    if (codec !== undefined) checkCodec(codec);
    this.#schema = schema;
    this.#codec = codec;
  }

  /** Returns JSON text or bytes. Throws whatever the codec throws. */
  encode(message: unknown): string | Buffer {
    if (message instanceof Promise) throw new TypeError("it is a promise; await it first");
    const encoded: unknown =
      this.#codec === undefined ? stringifyLossless(message, CHANNEL_MESSAGE_BYTES_MAX) : this.#codec.encode(message);
    if (this.#codec === undefined && typeof encoded === "string") return encoded;
    // A codec may reuse its buffer for the next message.
    if (types.isUint8Array(encoded)) return Buffer.from(encoded);
    throw new TypeError(this.#codec === undefined ? `${typeof message} is not a JSON value` : "encode must return a Uint8Array");
  }

  /** Returns what a subscriber with the same schema would receive, or undefined if there is no schema. */
  preview(channel: string, encoded: string | Buffer): DecodedMessage<T> | undefined {
    if (this.#schema === undefined) return undefined;
    const bytes = Buffer.from(encoded);
    return this.decode(channel, bytes, 0, bytes.length);
  }

  /** Never throws or rejects, so that one bad message cannot end a subscription. */
  decode(channel: string, bytes: Buffer, start: number, end: number): DecodedMessage<T> {
    try {
      // Other subscribers on this thread share the bytes, so a codec gets a copy.
      const data: unknown =
        this.#codec === undefined
          ? JSON.parse(bytes.toString("utf8", start, end))
          : this.#codec.decode(Buffer.from(bytes.subarray(start, end)));
      if (this.#schema === undefined) return { kind: "message", channel, data: data as T };
      const result = this.#schema["~standard"].validate(data);
      if (!("then" in result)) return toEvent(channel, result);
      return (async () => toEvent<T>(channel, await result))().catch((error: unknown) => toInvalid(channel, error));
    } catch (error) {
      return toInvalid(channel, error);
    }
  }
}

function toEvent<T>(channel: string, { value, issues }: SchemaResult): ChannelEvent<T> {
  return issues === undefined
    ? { kind: "message", channel, data: value as T }
    : { kind: "invalid", channel, issues: toValueIssues(issues) };
}

function toInvalid(channel: string, error: unknown): ChannelEvent<never> {
  return { kind: "invalid", channel, issues: [{ message: messageOf(error) }] };
}
