/**
 * The one interface through which the rest of the kernel reaches discovery. scripts/check-layers.ts forbids any other.
 * Every node has a policy. The other parts are loaded only by the thread that runs them.
 */
export { checkForTwin } from "./node/twins.ts";
export { MembershipPolicy } from "./node/membership-policy.ts";
export { loadLedgerAgent, loadLedgerTools, loadReplicaStartup } from "./lazy-parts.ts";
