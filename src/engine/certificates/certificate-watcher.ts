/** Connects an in-process node to the watcher that reloads its certificates. */
import type { ToNode } from "../../protocol/messages.ts";
import type { ClientContext } from "../../client/calls/client-context.ts";
import type { StatusTracker } from "../../client/cluster/status-tracker.ts";
import { CertificateManager } from "./certificate-manager.ts";
import { toPeerTlsConfig, type PeerCertificateConfig } from "./peer-certificate.ts";
import type { PeerAdmission } from "./peer-port-warning.ts";

export interface CertificateSettings {
  /** The peer certificate. The thread that opened the node watches its files. */
  readonly peerCertificate: PeerCertificateConfig | undefined;
  /** Who is admitted on the peer port. Set only on the thread that opened the node. */
  readonly peerAdmission?: PeerAdmission | undefined;
}

/** Watches the peer certificates, if there are any, and sends renewed ones to the node. */
export function watchCertificates(
  settings: CertificateSettings,
  { calls, clock }: ClientContext,
  status: StatusTracker,
): CertificateManager {
  const send = (message: ToNode): void => calls.send(message);
  const { peerCertificate, peerAdmission = "members" } = settings;
  const certificates = new CertificateManager({ clock, peerAdmission, send, log: (...record) => status.log(...record) });
  if (peerCertificate !== undefined) {
    let presented = peerCertificate;
    const present = (renewed: Partial<PeerCertificateConfig>): void => {
      presented = { ...presented, ...renewed };
      send({ kind: "reloadPeerTls", tls: toPeerTlsConfig(presented) });
    };
    const { source, current, client } = peerCertificate;
    certificates.add({ use: "members", source, current, onRenewed: (renewed) => present({ current: renewed }) });
    if (client !== undefined)
      certificates.add({
        use: "members",
        ...client,
        onRenewed: (renewed) => present({ client: { ...client, current: renewed } }),
      });
  }
  certificates.setAuthEnabled(status.node.isAuthEnabled === true);
  return certificates;
}
