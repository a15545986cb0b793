/** @guarantee availability */
/**
 * An entry that changes a member's addresses changes nothing else: voters, learners and
 * incarnations stay the same. Such an entry can therefore never change a quorum, whatever the
 * member reports and however late it arrives.
 */
import type { Configuration, MemberRecord } from "../../../src/core/raft/configuration.ts";
import type { LogWrite } from "../../../src/storage/storage.ts";
import { CheckFailure } from "../checkers/history.ts";
import type { Invariant, MemberView } from "./invariant.ts";
import { configurationInLog } from "./member-log.ts";

export class AddressOnlyChange implements Invariant {
  onWrite(member: MemberView, write: LogWrite): void {
    const [first] = write.entries;
    if (first === undefined) return;
    let before = member.log.configurations.filter((item) => item.index < first.index).at(-1)?.configuration;
    for (const entry of write.entries) {
      const next = configurationInLog(entry);
      if (next === undefined) continue;
      if (before !== undefined && hasAddressChange(before, next) && withoutAddresses(before) !== withoutAddresses(next)) {
        throw new CheckFailure(
          "address-only change",
          `entry ${entry.index} on ${member.name} changes more than ` +
            `addresses:\n  ${withoutAddresses(before)}\n  ${withoutAddresses(next)}`,
        );
      }
      before = next;
    }
  }
}

function hasAddressChange(before: Configuration, next: Configuration): boolean {
  const addressesOf = ({ peerAddress, clientAddresses }: MemberRecord): string => JSON.stringify([peerAddress, clientAddresses]);
  return next.members.some((record) => {
    const known = before.members.find(({ id }) => id === record.id);
    return known !== undefined && addressesOf(known) !== addressesOf(record);
  });
}

function withoutAddresses({ members, ...rest }: Configuration): string {
  const records = members.map((record) => ({ ...record, peerAddress: "", clientAddresses: [] }));
  return JSON.stringify({ ...rest, members: records });
}
