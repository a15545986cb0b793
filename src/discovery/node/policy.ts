/** All that a node uses of discovery: who votes, who breaks a tie, how a member leaves, and how a copy is found. */
export { Departures } from "./departures.ts";
export { LeaderSearch } from "./leader-search.ts";
export { LedgerLink } from "./ledger-link.ts";
export { PairReadiness } from "./pair-readiness.ts";
export { Probation } from "./probation.ts";
export { ReleasePairing, type MemberPlacement } from "./release-pairing.ts";
export { TiebreakDetector } from "./tiebreak-detector.ts";
export { checkForTwin, copyError, TWIN_REJECTION, TwinGuard } from "./twins.ts";
