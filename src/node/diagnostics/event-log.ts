/** Retains a member's recent events: its log messages, and the changes of its status. */
import type { Clock } from "../../host/time/clock.ts";
import type { EncodedMemberEvent } from "../../protocol/diagnostics-messages.ts";
import { withMemberNames, withMemberNamesInFields } from "../../protocol/member-names.ts";
import type { FromNode, NodeStatus } from "../../protocol/messages.ts";

/** Events that a member retains, and their length. They keep a full report under 500 KB. */
const EVENTS_MAX = 200;
const EVENT_LENGTH_MAX = 500;

export class EventLog {
  /** Oldest first. */
  readonly recent: EncodedMemberEvent[] = [];
  readonly #clock: Clock;
  #status: NodeStatus | undefined;
  #backupError: string | undefined;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  add(level: EncodedMemberEvent["level"], message: string): void {
    this.#add(level, withMemberNames(message, this.#status?.members.members ?? []));
  }

  onLog({ level, message, fields, isRoutine }: FromNode & { readonly kind: "log" }): void {
    if (isRoutine === true) return;
    const members = this.#status?.members.members ?? [];
    const details = Object.entries(withMemberNamesInFields(fields, members)).map(([name, value]) => `${name}: ${value}`);
    this.#add(level, withMemberNames(message, members) + (details.length === 0 ? "" : ` (${details.join(", ")})`));
  }

  onStatus(status: NodeStatus): void {
    const previous = this.#status;
    this.#status = status;
    if (previous === undefined) return this.add("info", "started");
    const { leader, term, state } = status;
    if (leader !== undefined && (leader !== previous.leader || term !== previous.term))
      this.add("info", `${leader} is the leader in term ${term}`);
    else if (leader === undefined && previous.leader !== undefined && term === previous.term)
      this.add("warn", `lost the leader of term ${term}`);
    if (previous.members.index > 0) this.#compareMembers(previous, status);
    if (state.kind === previous.state.kind) return;
    if (state.kind === "full") this.add("error", `alarm NOSPACE raised: ${state.error.message}`);
    if (state.kind === "corrupt") this.add("error", "alarm CORRUPT raised");
    if (state.kind === "failed") this.add("error", `failed: ${state.error.message}`);
    if (state.kind === "ready" && previous.state.kind === "full") this.add("info", "alarm NOSPACE cleared");
  }

  /** Called with each report of this member's uploader. */
  onBackupReport(error: string | undefined): void {
    if ((error === undefined) === (this.#backupError === undefined)) return;
    this.#backupError = error;
    if (error === undefined) this.add("info", "backup has recovered");
    else this.add("error", `backup is failing: ${error}`);
  }

  #compareMembers({ members: { members: before } }: NodeStatus, { members: { members: after } }: NodeStatus): void {
    for (const { id, name, role } of after) {
      const previousRole = before.find((member) => member.id === id)?.role;
      if (previousRole !== role)
        this.#add("info", `${name || id} ${previousRole === undefined ? "was added as" : "is now"} a ${role}`);
    }
    for (const { id, name } of before)
      if (!after.some((member) => member.id === id)) this.#add("info", `${name || id} was removed`);
  }

  #add(level: EncodedMemberEvent["level"], message: string): void {
    const event = { recordedAtMs: Math.round(this.#clock.wallNow()), level, message: message.slice(0, EVENT_LENGTH_MAX) };
    if (this.recent.push(event) > EVENTS_MAX) this.recent.shift();
  }
}
