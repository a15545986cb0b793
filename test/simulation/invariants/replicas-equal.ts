/** @guarantee identical-members */
/**
 * All members apply the same changes, and members at the same applied index have the same state.
 * This also collects the changes from the members' own event logs into the model against which
 * client responses are checked.
 */
import { CheckFailure, type DataChange, type DataEvent, type DataModel } from "../checkers/history.ts";
import type { Invariant, MachineView, MemberView } from "./invariant.ts";
import { stateHash } from "../../../src/core/kv/test/state-hash.ts";

/** States are compared only at multiples of this index, because hashing is expensive. */
const HASH_EVERY = 16;

export class ReplicasEqual implements Invariant {
  readonly #model: DataModel;
  readonly #hashes = new Map<number, { readonly hash: number; readonly member: string }>();
  /** The last revision compared, per state machine. */
  readonly #seen = new WeakMap<MachineView, number>();

  constructor(model: DataModel) {
    this.#model = model;
  }

  onRevision(member: MemberView, machine: MachineView): void {
    this.#compareChanges(member, machine);
  }

  onApplied(member: MemberView, machine: MachineView): void {
    if (machine.appliedIndex % HASH_EVERY === 0 && !machine.applying) this.compareHashes(member, machine);
  }

  /** Must also be called at the end, when all members have reached the same applied index. */
  compareHashes(member: MemberView, machine: MachineView): void {
    const hash = stateHash(machine);
    const other = this.#hashes.get(machine.appliedIndex);
    if (other === undefined) this.#hashes.set(machine.appliedIndex, { hash, member: member.name });
    else if (other.hash !== hash) {
      throw new CheckFailure(
        "replicas equal",
        `${member.name} and ${other.member} have different states at index ${machine.appliedIndex}`,
      );
    }
  }

  #compareChanges(member: MemberView, machine: MachineView): void {
    const { table } = machine;
    const from = Math.max(this.#seen.get(machine) ?? 0, machine.compactRevision) + 1;
    // Compare only complete revisions, as indicated by the state machine's own revision.
    let position = table.seekEvent(from);
    let revision = from;
    const fail = (finding: string): never => {
      throw new CheckFailure("replicas equal", `${member.name}: ${finding}`);
    };
    for (; revision <= machine.revision; revision++) {
      const events: DataEvent[] = [];
      for (; position < table.endEvent && table.revision(table.event(position)) === revision; position++)
        events.push(readEvent(table, position));
      if (revision === 1) continue;
      const known = this.#model.change(revision);
      const change: DataChange = { revision, events };
      if (known === undefined) {
        if (revision !== this.#model.revision + 1) fail(`revision ${revision} appears before ${this.#model.revision + 1}`);
        if (events.length === 0) fail(`revision ${revision} changes nothing`);
        this.#model.apply(change);
      } else if (!sameEvents(known.events, events)) {
        fail(`revision ${revision} is ${JSON.stringify(events)}, but another member has ${JSON.stringify(known.events)}`);
      }
    }
    this.#seen.set(machine, machine.revision);
  }
}

const decoder = new TextDecoder();

function readEvent(table: MachineView["table"], position: number): DataEvent {
  const ref = table.event(position);
  const key = text(table.key(ref));
  const cause = table.deletionCause(ref);
  return cause === undefined
    ? { kind: "put", key, value: text(table.value(ref)), cause }
    : { kind: "delete", key, value: "", cause };
}

/** TextDecoder rejects views of shared memory. */
function text(bytes: Uint8Array): string {
  return decoder.decode(bytes.slice());
}

function sameEvents(a: readonly DataEvent[], b: readonly DataEvent[]): boolean {
  return (
    a.length === b.length &&
    a.every((event, i) => {
      const match = b[i] as DataEvent;
      return event.kind === match.kind && event.key === match.key && event.value === match.value && event.cause === match.cause;
    })
  );
}
