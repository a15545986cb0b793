/** Implements the Cluster interface: leadership and membership calls. */
import { isMemberId } from "../../core/raft/configuration-codec.ts";
import { invalidArgument } from "../../errors.ts";
import { areDialable } from "../../host/network/address.ts";
import { randomId, type Random } from "../../host/random.ts";
import { checkOptions, describeValue } from "../validation.ts";
import type { SenderContext } from "../calls/client-context.ts";
import type { CallOptions } from "../kv.ts";
import type { Cluster, Member, Members, NewMember } from "../cluster.ts";
import type { MemberId } from "../../core/raft/configuration.ts";
import type { ClusterChange, MemberChange } from "../../core/raft/membership.ts";

const KNOWN_NEW_MEMBER: ReadonlySet<string> = new Set(["peerAddress", "role"]);

export class ClusterCalls implements Cluster {
  readonly #context: SenderContext;

  readonly #members: () => Members;
  readonly #random: Random;

  /** `members` returns the membership last reported by the node. */
  constructor(context: SenderContext, members: () => Members, random: Random) {
    this.#context = context;
    this.#members = members;
    this.#random = random;
  }

  async moveLeader(to?: MemberId, options: CallOptions = {}): Promise<void> {
    if (to !== undefined) checkId(to, "to");
    await this.#context.request(this.#context.checkCall(options), { kind: "moveLeader", to }, true);
  }

  async add(member: NewMember, options?: CallOptions): Promise<Member> {
    checkOptions(member, KNOWN_NEW_MEMBER, "member");
    const { peerAddress, role = "voter" } = member;
    checkAddress(peerAddress, "member.peerAddress");
    if (role !== "voter" && role !== "learner")
      throw invalidArgument("member.role", `must be "voter" or "learner", got ${describeValue(role)}`);
    const id = randomId(this.#random);
    const added: Member = {
      id,
      name: "",
      peerAddress,
      clientAddresses: [],
      role: "learner",
      promotable: role === "voter",
      isAlive: false,
      isLeader: false,
    };
    const { members } = await this.#changeMember({ what: "add", id, peerAddress, promotable: added.promotable }, options);
    // An earlier attempt may have added the member under a different ID.
    return members.find((other) => other.id === id) ?? members.find((other) => other.peerAddress === peerAddress) ?? added;
  }

  remove(id: MemberId, options?: CallOptions): Promise<Members> {
    return this.#changeMember({ what: "remove", id }, options);
  }

  promote(id: MemberId, options?: CallOptions): Promise<Members> {
    return this.#changeMember({ what: "promote", id }, options);
  }

  demote(id: MemberId, options?: CallOptions): Promise<Members> {
    return this.#changeMember({ what: "demote", id }, options);
  }

  async replace(id: MemberId, by: MemberId, options?: CallOptions): Promise<Members> {
    checkId(by, "by");
    return this.#changeMember({ what: "replace", id, by }, options);
  }

  repair(id: MemberId, options?: CallOptions): Promise<Members> {
    return this.#changeMember({ what: "repair", id }, options);
  }

  // oxlint-disable-next-line require-await -- async turns a thrown error into a rejection
  async updateAddress(id: MemberId, peerAddress: string, options?: CallOptions): Promise<Members> {
    checkAddress(peerAddress, "peerAddress");
    return this.#changeMember({ what: "update", id, peerAddress }, options);
  }

  async finishUpgrade(options?: CallOptions): Promise<number> {
    await this.#sendChange({ what: "finishUpgrade", featureLevel: 0 }, options);
    return this.#context.calls.featureLevel;
  }

  async #changeMember(change: MemberChange, options?: CallOptions): Promise<Members> {
    checkId(change.id, "id");
    await this.#sendChange(change, options);
    return this.#members();
  }

  async #sendChange(change: ClusterChange, options: CallOptions = {}): Promise<void> {
    await this.#context.request(this.#context.checkCall(options), { kind: "changeMember", change }, true);
  }
}

function checkAddress(address: unknown, argument: string): void {
  if (areDialable(address)) return;
  throw invalidArgument(argument, `must be a "host:port" address that peers can reach, got ${describeValue(address)}`);
}

function checkId(id: unknown, argument: string): void {
  if (isMemberId(id)) return;
  throw invalidArgument(argument, `must be a member ID of 16 lowercase hex digits, got ${describeValue(id)}`);
}
