/**
 * The contents of a backup object (docs/formats.md).
 *
 *   header   "dbko" | u8 version | u8 1 if encrypted | u16 0
 *   plain    header | body | SHA-256 of the object's name, the header and the body
 *   secret   header | 32 bytes of salt | body under AES-256-GCM | its tag
 *   body     Brotli of: u32 length | the metadata as JSON | the payload
 *
 * The digest and the tag cover the name, so an object cannot pass for another. Each object has its own key,
 * derived from its salt, so the constant nonce is never reused.
 */
import { createCipheriv, createDecipheriv, createHash, hkdfSync, randomBytes } from "node:crypto";
import { brotliCompressSync, brotliDecompressSync, constants } from "node:zlib";
import { isFeatureLevel } from "../core/raft/configuration-codec.ts";
import { EngineError } from "../errors.ts";
import { freeBuffer } from "../host/memory/free-buffer.ts";
import { decodeJson, encodeJson } from "../host/text.ts";
import { checkFeatureLevel, formatVersionError, corruptDataError } from "../storage/storage-errors.ts";
import { BACKUP_OBJECT_BYTES_MAX } from "./limits.ts";

export interface ObjectMetadata {
  readonly featureLevel: number;
  readonly writtenBy: string;
  /** In an increment, the fingerprint of the entry before its first. */
  readonly follows?: string | undefined;
  /** Bucket.clockId() of the writer. */
  readonly clockId?: string | undefined;
  /** In the last part of a base, the hash of the member's state (SnapshotSerializer.hash). */
  readonly stateHash?: number | undefined;
}

export interface ObjectContents {
  readonly metadata: ObjectMetadata;
  readonly payload: Uint8Array;
}

/** The key ID of objects that are not encrypted. */
export const NO_KEY_ID = "plain";

const MAGIC = Buffer.from("dbko");
export const BACKUP_OBJECT_VERSION = 5;
const HEADER_BYTES = 8;
const SALT_BYTES = 32;
const TAG_BYTES = 16;
const DIGEST_BYTES = 32;
const CIPHER = "aes-256-gcm";
const NONCE = new Uint8Array(12);
/** The fastest setting that finds repetitions across a whole part. */
const BROTLI_OPTIONS = { chunkSize: 256 << 10, params: { [constants.BROTLI_PARAM_QUALITY]: 1 } };

export function corruptObjectError(name: string, expected: string, found: string): EngineError<"CORRUPT"> {
  const message = `backup object ${name} is corrupt: expected ${expected}, found ${found}`;
  return corruptDataError(message, name, expected, found);
}

export class ObjectCodec {
  /** Identifies the key in the objects' names, without revealing it. */
  readonly keyId: string;
  readonly #secret: string | undefined;
  readonly #header: Buffer;

  constructor(encryptionKey: string | undefined) {
    this.#secret = encryptionKey;
    this.#header = Buffer.concat([MAGIC, Uint8Array.of(BACKUP_OBJECT_VERSION, Number(encryptionKey !== undefined), 0, 0)]);
    this.keyId = encryptionKey === undefined ? NO_KEY_ID : this.#derive(MAGIC, "key ID").toString("hex", 0, 4);
  }

  encode(name: string, metadata: ObjectMetadata, payload: readonly Uint8Array[]): Uint8Array {
    const json = encodeJson(metadata);
    const length = Buffer.alloc(4);
    length.writeUInt32LE(json.byteLength);
    // Each step copies a whole part. Left to V8, those copies can exhaust a small container.
    const uncompressed = Buffer.concat([length, json, ...payload]);
    const body = brotliCompressSync(uncompressed, BROTLI_OPTIONS);
    freeBuffer(uncompressed);
    const pieces = this.#secret === undefined ? [body, this.#digest(name, body)] : this.#encrypt(name, body);
    const object = Buffer.concat([this.#header, ...pieces]);
    for (const piece of [body, ...pieces]) freeBuffer(piece);
    return object;
  }

  #encrypt(name: string, body: Uint8Array): readonly Uint8Array[] {
    const salt = randomBytes(SALT_BYTES);
    const cipher = createCipheriv(CIPHER, this.#derive(salt, "object key"), NONCE).setAAD(this.#context(name));
    return [salt, cipher.update(body), cipher.final(), cipher.getAuthTag()];
  }

  /** Throws CORRUPT, or INCOMPATIBLE if another version wrote the object. */
  decode(name: string, object: Uint8Array): ObjectContents {
    const bytes = Buffer.from(object.buffer, object.byteOffset, object.byteLength);
    if (bytes.byteLength < HEADER_BYTES + DIGEST_BYTES || !MAGIC.equals(bytes.subarray(0, 4)))
      throw corruptObjectError(name, "a backup object", "other data");
    const version = bytes[4]!;
    if (version !== BACKUP_OBJECT_VERSION)
      throw formatVersionError(`backup object ${name}`, { found: version, supported: BACKUP_OBJECT_VERSION });
    const body = this.#header.equals(bytes.subarray(0, HEADER_BYTES))
      ? this.#verify(name, bytes.subarray(HEADER_BYTES))
      : undefined;
    if (body === undefined) throw corruptObjectError(name, "a matching checksum", "a mismatch");
    const contents = parseBody(body);
    if (contents === undefined) throw corruptObjectError(name, "a compressed body", "malformed data");
    const { featureLevel, writtenBy } = contents.metadata;
    checkFeatureLevel("the backup", featureLevel, writtenBy);
    return contents;
  }

  /** Returns the body, or undefined if the digest or the tag does not match. */
  #verify(name: string, bytes: Buffer): Buffer | undefined {
    if (this.#secret === undefined) {
      const body = bytes.subarray(0, -DIGEST_BYTES);
      return this.#digest(name, body).equals(bytes.subarray(-DIGEST_BYTES)) ? body : undefined;
    }
    try {
      const decipher = createDecipheriv(CIPHER, this.#derive(bytes.subarray(0, SALT_BYTES), "object key"), NONCE);
      decipher.setAAD(this.#context(name)).setAuthTag(bytes.subarray(-TAG_BYTES));
      const body = decipher.update(bytes.subarray(SALT_BYTES, -TAG_BYTES));
      decipher.final();
      return body;
    } catch {
      return undefined;
    }
  }

  #context(name: string): Buffer {
    return Buffer.concat([Buffer.from(name), this.#header]);
  }

  #digest(name: string, body: Uint8Array): Buffer {
    return createHash("sha256").update(this.#context(name)).update(body).digest();
  }

  #derive(salt: Uint8Array, purpose: string): Buffer {
    return Buffer.from(hkdfSync("sha256", this.#secret!, salt, `d-engine backup ${purpose}`, 32));
  }
}

function parseBody(body: Uint8Array): ObjectContents | undefined {
  try {
    const bytes = brotliDecompressSync(body, { chunkSize: BROTLI_OPTIONS.chunkSize, maxOutputLength: BACKUP_OBJECT_BYTES_MAX });
    const end = 4 + bytes.readUInt32LE(0);
    const metadata = decodeJson(bytes.subarray(4, end)) as ObjectMetadata | undefined;
    if (metadata === undefined || !isFeatureLevel(metadata.featureLevel) || typeof metadata.writtenBy !== "string")
      return undefined;
    // A Buffer's slice() does not copy, which the state machine relies on.
    return { metadata, payload: new Uint8Array(bytes.buffer, bytes.byteOffset + end, bytes.byteLength - end) };
  } catch {
    return undefined;
  }
}
