/** The diagnostics as members exchange them. They cross the network as JSON, so each Date `xAt` is a number `xAtMs`. */
import { dateOf } from "../host/clock.ts";
import type * as Public from "./diagnostics.ts";

type Encoded<T> = T extends Date
  ? number
  : T extends readonly (infer Element)[]
    ? readonly Encoded<Element>[]
    : T extends object
      ? { [K in keyof T as K extends `${string}At` ? `${K}Ms` : K]: Encoded<T[K]> }
      : T;

export type BackupStatus = Encoded<Public.BackupStatus>;
export type CertificateStatus = Encoded<Public.CertificateStatus>;
export type Diagnostics = Encoded<Public.Diagnostics>;
export type MemberDiagnostics = Encoded<Public.MemberDiagnostics>;
export type MemberEvent = Encoded<Public.MemberEvent>;
export type MemberReport = Encoded<Public.MemberReport>;
export type MemberSample = Encoded<Public.MemberSample>;
export type SlowRequest = Encoded<Public.SlowRequest>;
export type ThreadDelay = Public.ThreadDelay;

/** Converts a message to its public form. */
export function withDates<T>(message: NoInfer<Encoded<T>>): T {
  if (typeof message !== "object" || message === null) return message as T;
  if (Array.isArray(message)) return message.map(withDates<unknown>) as T;
  const fields = Object.entries(message).map(([name, value]: [string, unknown]) =>
    name.endsWith("AtMs")
      ? [name.slice(0, -"Ms".length), typeof value === "number" ? dateOf(value) : undefined]
      : [name, withDates<unknown>(value)],
  );
  return Object.fromEntries(fields) as T;
}
