/** The function that infers a machine's types. It is all that an application loads of the feature before it opens a machine. */
import type { DefinedMachine, MachineCommands, MachineDefinition, MachineSchemas, SynchronousCommands } from "../api.ts";

/**
 * Returns `definition`, with the types of its state, inputs and results inferred. Open it with `client.machine()`.
 *
 * @experimental
 * @example
 * const counter = defineMachine({
 *   name: "counter",
 *   initial: { count: 0 },
 *   commands: { add: (state, amount: number) => (state.count += amount) },
 * });
 */
export function defineMachine<
  State extends object,
  Commands extends MachineCommands<State, Schemas>,
  Schemas extends MachineSchemas = Record<never, never>,
  Previous = State,
>(
  definition: MachineDefinition<State, Commands, Schemas, Previous> & {
    readonly commands: NoInfer<SynchronousCommands<Commands>>;
  } & ([Previous] extends [State] ? unknown : { readonly migrate: unknown }),
): NoInfer<DefinedMachine<State, Commands, Schemas>> {
  return definition as unknown as DefinedMachine<State, Commands, Schemas>;
}
