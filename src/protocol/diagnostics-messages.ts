/** The diagnostics as members exchange them. They cross the network as JSON, so each Date `xAt` is a number `xAtMs`. */
import type * as Public from "./diagnostics.ts";

export type Encoded<T> = T extends Date
  ? number
  : T extends readonly (infer Element)[]
    ? readonly Encoded<Element>[]
    : T extends object
      ? { [K in keyof T as K extends `${string}At` ? `${K}Ms` : K]: Encoded<T[K]> }
      : T;

export type EncodedBackupStatus = Encoded<Public.BackupStatus>;
export type EncodedCertificateStatus = Encoded<Public.CertificateStatus>;
export type EncodedDiagnostics = Encoded<Public.Diagnostics>;
export type EncodedMemberDiagnostics = Encoded<Public.MemberDiagnostics>;
export type EncodedMemberEvent = Encoded<Public.MemberEvent>;
export type EncodedMemberReport = Encoded<Public.MemberReport>;
export type EncodedMemberSample = Encoded<Public.MemberSample>;
export type EncodedSlowRequest = Encoded<Public.SlowRequest>;
export type FeatureFinding = NonNullable<Public.MemberReport["findings"]>[number];
export type { ThreadDelay } from "./diagnostics.ts";
