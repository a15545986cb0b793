/** What a feature adds to the server. features/server.ts lists the features. */
import type { Rule } from "./auth/rule.ts";
import type { ServiceHandlers, ServedMethod } from "./grpc/handlers.ts";
import type { ServiceContext } from "./grpc/service-context.ts";
import type { Route } from "./http/route.ts";
import type { MessageName, ProtoMessage } from "../wire/schema/messages.ts";
import type { ServiceName } from "../wire/schema/services.ts";
import type { SERVICES } from "../wire/schema/tables.generated.ts";
import type { OperationTable } from "./operations/operation.ts";

type RuleOf<Row> = Row extends readonly [infer Kind, infer Request extends MessageName, unknown]
  ? Rule<Kind extends "bidi" ? unknown : ProtoMessage<Request>>
  : never;

/** A new method does not compile until it has a rule. */
export type ServiceRules<Name extends ServiceName> = {
  readonly [Method in keyof (typeof SERVICES)[Name]]: RuleOf<(typeof SERVICES)[Name][Method]>;
};

/** One of the gRPC services of wire/proto. */
export type Service = {
  [Name in ServiceName]: {
    readonly name: Name;
    readonly rules: ServiceRules<Name>;
    readonly handlers: ServiceHandlers<Name>;
    /** Every call passes ServiceContext.checkLeader() before its handler runs. */
    readonly checksLeader?: boolean;
  };
}[ServiceName];

/** Each server thread calls these functions once. */
export interface ServerFeature {
  services?(context: ServiceContext): readonly Service[];
  /** `methods` has the guarded methods of all services. */
  routes?(context: ServiceContext, methods: readonly ServedMethod[]): readonly Route[];
  /** Describes the routes in the OpenAPI document. */
  readonly operations?: OperationTable;
}
