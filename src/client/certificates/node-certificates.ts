/** Connects an in-process node to the watcher that reloads its certificates. */
import type { ToNode } from "../../node/context/boundary.ts";
import type { EngineContext } from "../calls/call-context.ts";
import type { EngineStatus } from "../cluster/state-and-members.ts";
import type { EngineSettings } from "../options/engine-options.ts";
import { Certificates } from "./certificates.ts";
import { linkTls, type LinkCertificate } from "./link-certificate.ts";

/** Watches the peer certificates, if there are any, and sends renewed ones to the node. */
export function watchCertificates(settings: EngineSettings, { calls, clock }: EngineContext, status: EngineStatus): Certificates {
  const tell = (message: ToNode): void => calls.tell(message);
  const { linkCertificate, peerAdmission = "members" } = settings;
  const certificates = new Certificates({ clock, peerAdmission, tell, log: (...record) => status.log(...record) });
  if (linkCertificate !== undefined) {
    let presented = linkCertificate;
    const present = (renewed: Partial<LinkCertificate>): void => {
      presented = { ...presented, ...renewed };
      tell({ kind: "renewLinks", tls: linkTls(presented) });
    };
    const { source, current, client } = linkCertificate;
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
