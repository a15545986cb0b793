/** The function that infers a machine's types. It is all that an application loads of the feature before it opens a machine. */
import type { DefinedMachine, MachineCommands, MachineContext, MachineDefinition, MachineSchemas } from "../api.ts";
import type { SynchronousCommands, TimerInputs } from "../api.ts";

/**
 * Returns `definition`, with the types of its state, inputs and results inferred. Open it with `client.machine()`.
 *
 * @example
 * const counter = defineMachine({
 *   name: "counter",
 *   initial: { count: 0 },
 *   commands: { add: (state, amount: number) => (state.count += amount) },
 * });
 */
export function defineMachine<
  State extends object,
  Commands extends MachineCommands<State, Schemas, MachineContext<TimerInputs<Names, Schemas>, Effects>>,
  Schemas extends MachineSchemas = Record<never, never>,
  Previous = State,
  Effects extends object = Record<never, never>,
  Names extends PropertyKey = string,
>(
  definition: MachineDefinition<State, Commands, Schemas, Previous, Effects> & {
    readonly commands: NoInfer<SynchronousCommands<Commands>> & { readonly [Name in Names]: unknown };
  } & ([Previous] extends [State] ? unknown : { readonly migrate: unknown }),
): NoInfer<DefinedMachine<State, Commands, Schemas, Effects>> {
  return definition as unknown as DefinedMachine<State, Commands, Schemas, Effects>;
}
