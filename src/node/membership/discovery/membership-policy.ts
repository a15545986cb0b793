/** What discovery decides for a node: who votes, who breaks a tie, how a member leaves, and whether it is a copy. */
import type { MemberId } from "../../../core/raft/configuration.ts";
import type { NodeContext } from "../../context/node-context.ts";
import type { MemberPlacement } from "../../frames/member-frames.ts";
import type { PeerLiveness } from "../liveness/peer-liveness.ts";
import { Departures } from "./departures.ts";
import { LeaderSearch, type LeaderSearchEvents } from "./leader-search.ts";
import { LedgerLink, type BackupFacts } from "./ledger-link.ts";
import { PairReadiness } from "./pair-readiness.ts";
import { Probation } from "./probation.ts";
import { ReleasePairing } from "./release-pairing.ts";
import { TiebreakDetector } from "./tiebreak-detector.ts";
import { TwinGuard } from "./twins.ts";

/** What the policy needs of the node's membership. */
interface PolicyHost extends LeaderSearchEvents {
  readonly liveness: PeerLiveness;
  readonly backup: BackupFacts;
  /** Whether the node joins a cluster, rather than creating or resuming it. */
  readonly isJoining: boolean;
  placementOf(id: MemberId | undefined): MemberPlacement | undefined;
}

export class MembershipPolicy {
  /** Whether this node still serves its probation, and so asks for no vote. */
  isDeferringVote: boolean;
  readonly tiebreak: TiebreakDetector;
  readonly ledger: LedgerLink;
  readonly probation: Probation;
  readonly releases: ReleasePairing;
  readonly readiness: PairReadiness;
  readonly departures: Departures;
  readonly leaderSearch: LeaderSearch;
  readonly twins: TwinGuard;

  constructor(context: NodeContext, host: PolicyHost) {
    const { liveness, backup, placementOf } = host;
    this.isDeferringVote = context.options.defersVote === true && host.isJoining;
    this.tiebreak = new TiebreakDetector(context, liveness);
    const ledger = (this.ledger = new LedgerLink(context, this.tiebreak, backup));
    this.probation = new Probation(context, liveness, ledger);
    this.releases = new ReleasePairing(context, { liveness, ledger, probation: this.probation, placementOf });
    this.readiness = new PairReadiness(context, ledger, this.releases, () => this.isDeferringVote);
    this.departures = new Departures(context, liveness, ledger, () => backup.isBackupLagging());
    this.leaderSearch = new LeaderSearch(context, host);
    this.twins = new TwinGuard(context);
  }
}
