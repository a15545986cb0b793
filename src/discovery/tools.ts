/** What a program that is no replica may do with a deployment. */
export { Ledger, withoutSocketPaths } from "./ledger/ledger.ts";
export { StoreProbe } from "./ledger/store-probe.ts";
export { BOOTSTRAP_REQUEST_FILE } from "./startup/bootstrap-request.ts";
export { checkDeploymentKeys } from "./startup/deployment-keys.ts";
