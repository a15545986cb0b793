/** Converts between bytes and the text that the page shows and accepts. */
import { mapKey, mapKeyToBytes } from "../../../core/bytes.ts";
import { decodeText, encodeText } from "../../../host/text.ts";
import type { Base64, ByteString } from "../../protocol.ts";

export const fromBase64 = (text: Base64) => mapKeyToBytes(atob(text));
export const toBase64 = (bytes: Uint8Array): Base64 => btoa(mapKey(bytes));
export const textToKey = (text: string): ByteString => mapKey(encodeText(text));

const toHexByte = (byte: number) => byte.toString(16).padStart(2, "0");
const escapeBytes = (bytes: Uint8Array) => Array.from(bytes, (byte) => `\\x${toHexByte(byte)}`).join("");

/** More accents than any script puts on one letter. They would cover the neighboring lines. */
const STACKED_MARKS = /\p{M}{9,}/gu;

/** What can be joined: a pictograph, or a letter of a script other than Latin. */
const JOINABLE = String.raw`[[\p{L}\p{M}\p{Extended_Pictographic}\p{Emoji_Modifier}]--[\p{Script=Latin}]]`;
/** Characters that a page would hide or merge. A joiner within an emoji or a word is visible, and so is a lone space. */
const INVISIBLE = new RegExp(
  String.raw`(?!(?<=${JOINABLE})[\u200c\u200d]${JOINABLE})[\p{Cc}\p{Cf}]|[\p{Z}--[ ]]|(?<=^|[ \/]) | (?=$|[ \/])|\\(?=x)`,
  "gv",
);

export const withoutStackedMarks = (text: string) => text.replaceAll(STACKED_MARKS, "\uFFFD");
const escapeText = (text: string) => escapeBytes(encodeText(text));

/** Shows a key unambiguously: invalid bytes and invisible characters become `\xNN`. parseKey() is its inverse. */
export function showKey(key: ByteString): string {
  return (
    decodeText(mapKeyToBytes(key))?.replaceAll(INVISIBLE, escapeText).replaceAll(STACKED_MARKS, escapeText) ??
    key.replaceAll(/[^!-~]|\\(?=x)/g, (char) => escapeBytes(mapKeyToBytes(char)))
  );
}

export function parseKey(text: string): ByteString {
  return textToKey(text).replaceAll(/\\x([0-9a-fA-F]{2})/g, (_, hex: string) => String.fromCharCode(Number.parseInt(hex, 16)));
}

/** Returns undefined for binary data. */
export function toPrintable(bytes: Uint8Array): string | undefined {
  const text = decodeText(bytes);
  return text === undefined || /[\0-\x08\x0e-\x1f]/.test(text) ? undefined : text;
}

/** Shows the start of a value, which may end in the middle of a character. */
export function showExcerpt(value: Base64): string {
  const text = new TextDecoder().decode(fromBase64(value), { stream: true });
  return /[\0-\x08\x0e-\x1f\uFFFD]/.test(text) ? "(binary)" : withoutStackedMarks(text);
}

export const toHex = (bytes: Uint8Array) => Array.from(bytes, toHexByte).join(" ");

export function parseHex(text: string): Uint8Array {
  const digits = text.replaceAll(/\s/g, "");
  if (digits.length % 2 !== 0 || /[^0-9a-f]/i.test(digits)) throw new Error("the value must consist of pairs of hex digits");
  return Uint8Array.from(digits.match(/../g) ?? [], (pair) => Number.parseInt(pair, 16));
}

export function toHexDump(bytes: Uint8Array): string {
  return Array.from({ length: Math.ceil(bytes.length / 16) }, (_, row) => {
    const line = bytes.subarray(16 * row, 16 * row + 16);
    return `${(16 * row).toString(16).padStart(6, "0")}  ${toHex(line).padEnd(47)}  ${mapKey(line).replaceAll(/[^ -~]/g, ".")}`;
  }).join("\n");
}
