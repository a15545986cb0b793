/** etcd's Lock and Election services, with their authorization rules. */
import { isCandidateKey, candidateInterval, LockQueue } from "./lock-queue.ts";
import type { ServiceHandlers } from "../../../server/grpc/handlers.ts";
import { etcdError } from "../../../server/grpc/etcd-errors.ts";
import type { ProtoMessage } from "../../../wire/schema/messages.ts";
import type { ServiceContext } from "../../../server/grpc/service-context.ts";
import type { RequiredPermission } from "../../../core/kv/auth/authorizer.ts";
import { writePermissions } from "../../../core/kv/commands/command-permissions.ts";
import type { Rule } from "../../../server/auth/rule.ts";
import type { ServiceRules, ServerFeature } from "../../../server/server-feature.ts";
import { electionService, leaderKeyOf } from "./election-service.ts";

const isOperation = (): boolean => true;
const readsCandidates = ({ name }: { readonly name: Uint8Array }): readonly RequiredPermission[] => [
  { kind: "read", where: candidateInterval(name) },
];

const CANDIDATE: Rule<{ readonly name: Uint8Array }> = {
  mode: "continuous",
  isOperation,
  isConcurrencyCall: true,
  mayBlock: true,
  requiredPermissions: ({ name }) => writePermissions(candidateInterval(name), true),
};

const LEADER_KEY: Rule<Pick<ProtoMessage<"v3electionpb.ResignRequest">, "leader">> = {
  mode: "write",
  isConcurrencyCall: true,
  requiredPermissions: (request) => writePermissions(leaderKeyOf(request).key, true),
};

export const LOCK_RULES: ServiceRules<"v3lockpb.Lock"> = {
  Lock: CANDIDATE,
  Unlock: {
    mode: "write",
    isConcurrencyCall: true,
    requiredPermissions: (request) => writePermissions(lockKeyOf(request), false),
  },
};

export const ELECTION_RULES: ServiceRules<"v3electionpb.Election"> = {
  Campaign: CANDIDATE,
  Proclaim: { ...LEADER_KEY, isOperation },
  Resign: LEADER_KEY,
  Leader: { mode: "read", isOperation, isConcurrencyCall: true, requiredPermissions: readsCandidates },
  Observe: { mode: "continuous", isWatch: true, isConcurrencyCall: true, mayBlock: true, requiredPermissions: readsCandidates },
};

export const LOCK_SERVER: ServerFeature = {
  services: (context) => [
    { name: "v3lockpb.Lock", rules: LOCK_RULES, handlers: lockService(context), checksLeader: true },
    { name: "v3electionpb.Election", rules: ELECTION_RULES, handlers: electionService(context), checksLeader: true },
  ],
};

/** A lock is held as long as its key exists: until Unlock is called or its lease expires or is revoked. */
function lockService(context: ServiceContext): ServiceHandlers<"v3lockpb.Lock"> {
  return {
    Lock: (request, call, caller) => {
      const queue = new LockQueue(context, caller);
      return queue.withBudget(request, async () => {
        const name = Uint8Array.from(request.name);
        const candidacy = await queue.enqueue(name, request.lease);
        const revision = (await queue.waitForTurn(name, candidacy, call, "sessionExpired")) ?? candidacy.revision;
        return { header: context.header(revision), key: candidacy.key };
      });
    },
    Unlock: async (request, _call, caller) => {
      const key = lockKeyOf(request);
      // Leave the key alone unless it is a lock key. Read it as the server, because the caller may
      // have only write permission.
      const kv = await context.backend.get(key, "linearizable");
      if (kv === undefined || !isCandidateKey(key, kv.lease)) return { header: context.header() };
      return context.writeForHeader(caller, (batch) => batch.deleteKey(key));
    },
  };
}

function lockKeyOf({ key }: ProtoMessage<"v3lockpb.UnlockRequest">): Uint8Array {
  if (key.length === 0) throw etcdError("concurrencyEmptyKey");
  return key;
}
