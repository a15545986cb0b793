/** Completes the `peer` option for `serve`, which can generate a certificate and, like etcd, allows plaintext. */
import type { PeerOptions } from "../../engine/options/engine-options.ts";
import { warnIfExposed } from "../../engine/settings/listen-urls.ts";
import { parsePeerSettings, type MemberAddressList } from "../../engine/settings/peer-settings.ts";
import type { SettingsReader } from "../../engine/settings/settings-reader.ts";
import type { SelfSignedCertificateRequest } from "../certificates/self-signed-certificate.ts";
import { usageError } from "../exit.ts";
import { needsSelfSigned, selfSignedRequest, PENDING_FILE } from "./auto-tls.ts";

/** `peer` is undefined if the member does not listen for peers. Throws SettingError or ExitError (usage). */
export function parsePeerOptions(
  settings: SettingsReader,
  members: MemberAddressList | undefined,
): { readonly peer: PeerOptions | undefined; readonly selfSignedCertificate: SelfSignedCertificateRequest | undefined } {
  if ((settings.list("listen-peer-urls") ?? []).length === 0) return { peer: undefined, selfSignedCertificate: undefined };
  const { peer, listenUrls, advertisedUrls, isSecure, isTlsOptional } = parsePeerSettings(settings, members);
  const isSelfSigned = (isSecure || isTlsOptional) && needsSelfSigned(settings, "peer-auto-tls", "peer-cert-file");
  if (isSecure && peer.tls === undefined && !isSelfSigned && peer.joinKey === undefined)
    throw usageError("https in listen-peer-urls requires peer-cert-file, peer-key-file and peer-trusted-ca-file");
  if (isSelfSigned && settings.text("peer-trusted-ca-file") !== undefined)
    throw usageError(
      "peer-auto-tls generates a self-signed certificate, which no CA can verify: remove peer-trusted-ca-file, or set peer-cert-file and peer-key-file",
    );
  if (isSelfSigned && isSecure && !settings.flag("insecure"))
    settings.warn(
      "peer-auto-tls encrypts peer connections but does not authenticate peers: any machine that can reach listen-peer-urls can overwrite all data. Use `d-engine cert create` to issue certificates for mutual TLS",
    );
  if (peer.joinKey === undefined) warnIfExposed(settings, "listen-peer-urls", listenUrls);
  const migrating = isTlsOptional ? { optional: true } : {};
  return {
    peer: {
      ...peer,
      listen: peer.listen!,
      tls: isSelfSigned ? { cert: PENDING_FILE, key: PENDING_FILE, rejectUnauthorized: false, ...migrating } : peer.tls,
      // A warning has already been logged for this URL.
      insecure: isSecure && !isSelfSigned ? undefined : true,
    },
    selfSignedCertificate: isSelfSigned ? selfSignedRequest(settings, "peer", [...listenUrls, ...advertisedUrls]) : undefined,
  };
}
