/**
 * Keys for signed tokens, in the file formats that etcd uses. The files may be rotated while the
 * server runs. A key that was removed from them is still accepted for one token TTL.
 */
import { createPrivateKey, createPublicKey, createSecretKey, type KeyObject } from "node:crypto";
import { statSync } from "node:fs";
import path from "node:path";
import { isPem } from "../../host/tls/node-pem.ts";
import { checkChoice, checkOptions } from "../../client/validation.ts";
import { invalidArgument, messageOf, blameArgument } from "../../errors.ts";
import { readFileSync } from "../../host/files/node-files.ts";

/** Maximum size of a key file for signed tokens. The file is read synchronously at every reload. */
const TOKEN_KEY_FILE_BYTES_MAX = 65_536;
/**
 * Maximum number of verification keys, and separately of retired keys. It limits the cost of an
 * invalid token, which is tried against every key.
 */
const TOKEN_KEYS_MAX = 8;
/** Minimum HMAC secret size, from RFC 7518. A short secret could be brute-forced from a single token. */
const TOKEN_SECRET_BYTES_MIN = 32;
/** The minimum RSA key size of RFC 7518. */
const TOKEN_RSA_BITS_MIN = 2_048;
/** The key type that each algorithm requires. For ECDSA, the curve name. */
const KEY_TYPES = {
  RS256: "rsa",
  RS384: "rsa",
  RS512: "rsa",
  PS256: "rsa",
  PS384: "rsa",
  PS512: "rsa",
  ES256: "prime256v1",
  ES384: "secp384r1",
  ES512: "secp521r1",
  EdDSA: "ed25519",
  HS256: "secret",
  HS384: "secret",
  HS512: "secret",
} as const;

export type TokenAlgorithm = keyof typeof KEY_TYPES;

/** Algorithm names, as spelled in tokens and in etcd's `sign-method`. */
export const TOKEN_ALGORITHMS = Object.keys(KEY_TYPES) as readonly TokenAlgorithm[];

/**
 * Token signing settings. A key is a path, PEM text or bytes. Files are reloaded every 5 seconds.
 *
 * The algorithms are RS, PS, ES and HS with 256, 384 or 512 bits, and EdDSA. An RSA key needs 2,048 bits. For HMAC,
 * the whole file is the secret, and members reject each other's tokens while it is being replaced.
 */
export interface SignedTokenOptions {
  /** Tokens with any other algorithm are rejected. */
  readonly algorithm: TokenAlgorithm;
  /**
   * The signing key. For HMAC, a secret of at least 32 bytes. Without it, this server cannot issue
   * tokens.
   */
  readonly privateKey?: string | Uint8Array | undefined;
  /** Up to 8 public keys or certificates for verifying tokens. Default: derived from `privateKey`. */
  readonly publicKey?: string | Uint8Array | undefined;
}

/** A key as loaded at startup, with its path if the file can be reloaded. */
interface KeyMaterial {
  readonly bytes: Uint8Array;
  readonly file: string | undefined;
}

export interface KeySource {
  readonly algorithm: TokenAlgorithm;
  readonly privateKey: KeyMaterial | undefined;
  readonly publicKey: KeyMaterial | undefined;
}

/** A verification key that is accepted until the wall-clock time `expiresAtMs`. */
export interface AcceptedKey {
  readonly key: KeyObject;
  expiresAtMs: number;
}

const OPTION = "auth.signedTokens";
const OPTION_NAMES = new Set(["algorithm", "privateKey", "publicKey"]);
const PEM_BLOCK = /-----BEGIN [A-Z ]+-----[^-]+-----END [A-Z ]+-----/g;

/** Loads and validates the keys. Throws INVALID_ARGUMENT. */
export function resolveKeySource(options: SignedTokenOptions): KeySource {
  checkOptions(options, OPTION_NAMES, OPTION);
  const { algorithm } = options;
  checkChoice(algorithm ?? "", `${OPTION}.algorithm`, TOKEN_ALGORITHMS);
  const privateKey = readKeyMaterial(options.privateKey, `${OPTION}.privateKey`);
  const source = { algorithm, privateKey, publicKey: readKeyMaterial(options.publicKey, `${OPTION}.publicKey`) };
  parseKeys(source);
  return source;
}

function readKeyMaterial(value: string | Uint8Array | undefined, argument: string): KeyMaterial | undefined {
  if (value === undefined) return undefined;
  if (value instanceof Uint8Array) return { bytes: Uint8Array.from(value), file: undefined };
  if (typeof value !== "string") throw invalidArgument(argument, "must be a path, a PEM string or bytes");
  if (isPem(value)) return { bytes: new TextEncoder().encode(value), file: undefined };
  try {
    const stats = statSync(value);
    if (stats.size > TOKEN_KEY_FILE_BYTES_MAX) throw new RangeError(`file exceeds ${TOKEN_KEY_FILE_BYTES_MAX / 1_024} KiB`);
    // Only regular files are reloaded, since a second read of a pipe would block.
    return { bytes: Uint8Array.from(readFileSync(value)), file: stats.isFile() ? path.resolve(value) : undefined };
  } catch (cause) {
    // Do not echo the value, which may be a secret that was passed in place of a path.
    throw invalidArgument(argument, `failed to read key file: ${(cause as NodeJS.ErrnoException).code ?? messageOf(cause)}`);
  }
}

function parseKeys({ algorithm, privateKey, publicKey }: KeySource): { signing: KeyObject | undefined; accepted: KeyObject[] } {
  if (KEY_TYPES[algorithm] === "secret") {
    if (privateKey === undefined || privateKey.bytes.length < TOKEN_SECRET_BYTES_MIN)
      throw invalidArgument(`${OPTION}.privateKey`, `${algorithm} requires a secret of at least ${TOKEN_SECRET_BYTES_MIN} bytes`);
    const secret = createSecretKey(privateKey.bytes);
    return { signing: secret, accepted: [secret] };
  }
  const signing = privateKey && parseKey(algorithm, "privateKey", () => createPrivateKey(Buffer.from(privateKey.bytes)));
  const derivedPublicKey = signing && createPublicKey(signing);
  if (publicKey === undefined) {
    if (derivedPublicKey === undefined)
      throw invalidArgument(OPTION, (spell) => `${spell(`${OPTION}.privateKey`)} or ${spell(`${OPTION}.publicKey`)} is required`);
    return { signing, accepted: [derivedPublicKey] };
  }
  const text = Buffer.from(publicKey.bytes).toString("latin1");
  const blocks = text.match(PEM_BLOCK) ?? [];
  if (blocks.length === 0 || blocks.length > TOKEN_KEYS_MAX || blocks.length !== text.split("-----BEGIN").length - 1)
    throw invalidArgument(`${OPTION}.publicKey`, `must contain 1 to ${TOKEN_KEYS_MAX} complete PEM-encoded keys`);
  const accepted = blocks.map((block) => parseKey(algorithm, "publicKey", () => createPublicKey(block)));
  if (derivedPublicKey !== undefined && !accepted.some((key) => key.equals(derivedPublicKey)))
    throw invalidArgument(`${OPTION}.publicKey`, "no public key matches the private key");
  return { signing, accepted };
}

function parseKey(algorithm: TokenAlgorithm, name: string, parse: () => KeyObject): KeyObject {
  const key = blameArgument(`${OPTION}.${name}`, parse, "failed to parse PEM key");
  const { namedCurve, modulusLength = TOKEN_RSA_BITS_MIN } = key.asymmetricKeyDetails ?? {};
  const keyType = namedCurve ?? key.asymmetricKeyType;
  if (keyType !== KEY_TYPES[algorithm])
    throw invalidArgument(`${OPTION}.${name}`, `${algorithm} requires a key of type ${KEY_TYPES[algorithm]}, got ${keyType}`);
  if (modulusLength < TOKEN_RSA_BITS_MIN)
    throw invalidArgument(`${OPTION}.${name}`, `RSA key must have at least ${TOKEN_RSA_BITS_MIN} bits`);
  return key;
}

/** One thread's key set. It has no timer; the caller supplies the wall-clock time. */
export class TokenKeys {
  /** The key that signs new tokens. */
  signing: KeyObject | undefined;
  /** Current keys first, then retired keys, some of which may have expired. */
  accepted: readonly AcceptedKey[] = [];
  readonly #ttlMs: number;
  #source: KeySource;

  constructor(source: KeySource, ttlMs: number) {
    this.#ttlMs = ttlMs;
    this.#source = source;
    try {
      // A restarted thread must not resurrect a key that was retired long ago.
      this.#install(rereadKeyFiles(source), 0);
    } catch {
      this.#install(source, 0);
    }
  }

  /** If the files are invalid or do not match each other, throws INVALID_ARGUMENT and keeps the old keys. */
  reload(wallMs: number): void {
    const reloaded = rereadKeyFiles(this.#source);
    const isSame = (name: "privateKey" | "publicKey"): boolean =>
      reloaded[name] === undefined || Buffer.compare(reloaded[name].bytes, this.#source[name]!.bytes) === 0;
    if (!isSame("privateKey") || !isSame("publicKey")) this.#install(reloaded, wallMs);
  }

  #install(source: KeySource, wallMs: number): void {
    const { signing, accepted } = parseKeys(source);
    for (const old of this.accepted) old.expiresAtMs = Math.min(old.expiresAtMs, wallMs + this.#ttlMs);
    const retired = this.accepted.filter((old) => old.expiresAtMs > wallMs && !accepted.some((key) => key.equals(old.key)));
    this.accepted = [...accepted.map((key) => ({ key, expiresAtMs: Infinity })), ...retired.slice(0, TOKEN_KEYS_MAX)];
    this.signing = signing;
    this.#source = source;
  }
}

function rereadKeyFiles(source: KeySource): KeySource {
  const rereadKey = (name: "privateKey" | "publicKey"): KeyMaterial | undefined => {
    const file = source[name]?.file;
    return file === undefined ? source[name] : readKeyMaterial(file, `${OPTION}.${name}`);
  };
  return { algorithm: source.algorithm, privateKey: rereadKey("privateKey"), publicKey: rereadKey("publicKey") };
}
