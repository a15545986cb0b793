/**
 * Certificates for auto-tls and peer-auto-tls. Reading the settings creates no files: only `serve`
 * generates the certificates and fills their paths into the settings.
 */
import { parseAddress } from "../../host/address.ts";
import type { SelfSignedCertificateRequest } from "../certificates/self-signed-certificate.ts";
import type { ListenUrl } from "../../engine/settings/listen-urls.ts";
import type { SettingsReader } from "../../engine/settings/settings-reader.ts";

/** Largest accepted value of self-signed-cert-validity, which keeps the expiry date in a sensible range. */
const SELF_SIGNED_VALIDITY_YEARS_MAX = 100;
/** Placeholder for the path of a file that has yet to be generated. */
export const PENDING_FILE = "";

const YEAR_MS: number = 365 * 86_400_000;

/**
 * Returns whether the server must generate its own certificate. As in etcd, an explicit certificate
 * takes precedence.
 */
export function needsSelfSigned(settings: SettingsReader, setting: string, file: string): boolean {
  if (!settings.flag(setting)) return false;
  if (settings.text(file) === undefined) return true;
  settings.warn(`${setting} is ignored because ${file} is set`);
  return false;
}

export function selfSignedRequest(
  settings: SettingsReader,
  use: SelfSignedCertificateRequest["use"],
  urls: readonly ListenUrl[],
): SelfSignedCertificateRequest {
  const years = settings.number("self-signed-cert-validity", { min: 1, max: SELF_SIGNED_VALIDITY_YEARS_MAX }) ?? 1;
  return { use, hosts: urls.flatMap(({ address }) => parseAddress(address)?.host ?? []), validityMs: years * YEAR_MS };
}
