/** One signing key of each type, in files that are removed after the tests. */
import { generateKeyPairSync, randomBytes, type KeyObject } from "node:crypto";
import { writeFileSync } from "node:fs";
import path from "node:path";
import type { SignedTokenOptions } from "../token-keys.ts";
import { temporaryDirectory } from "../../../../test/support/temporary-directory.ts";

export const directory: string = temporaryDirectory();

export interface KeyPair {
  readonly publicKey: KeyObject;
  readonly privateKey: KeyObject;
}

export const generateEcKeyPair = (namedCurve = "P-256"): KeyPair => generateKeyPairSync("ec", { namedCurve });
export const RSA: KeyPair = generateKeyPairSync("rsa", { modulusLength: 2048 });
export const EC: KeyPair = generateEcKeyPair();
export const ED: KeyPair = generateKeyPairSync("ed25519");

export function pem(
  key: KeyObject,
  type: "pkcs1" | "sec1" | "pkcs8" | "spki" = key.type === "public" ? "spki" : "pkcs8",
): string {
  return String(key.export({ type, format: "pem" }));
}

export function writeKeyFile(name: string, content: string | Uint8Array): string {
  writeFileSync(path.join(directory, name), content);
  return path.join(directory, name);
}

export const SIGNING_KEYS: readonly (SignedTokenOptions & { readonly privateKey: string })[] = [
  {
    algorithm: "RS256",
    privateKey: writeKeyFile("rsa", pem(RSA.privateKey, "pkcs1")),
    publicKey: writeKeyFile("rsa.pub", pem(RSA.publicKey, "pkcs1")),
  },
  { algorithm: "PS384", privateKey: writeKeyFile("pss", pem(RSA.privateKey)) },
  { algorithm: "ES512", privateKey: writeKeyFile("ec", pem(generateEcKeyPair("P-521").privateKey, "sec1")) },
  { algorithm: "EdDSA", privateKey: writeKeyFile("ed", pem(ED.privateKey)) },
  { algorithm: "HS256", privateKey: writeKeyFile("secret", Buffer.concat([randomBytes(32), Buffer.from("\n")])) },
];
