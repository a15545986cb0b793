/** Traces the runs of singletons and schedules. */
import { inSpan } from "../../../host/tracing.ts";
import type { LockContext } from "../../locks/api.ts";
import type { RecipeHost } from "../../../client/scope/scope.ts";

/** Returns a function that calls `work` in a new trace. The span that was active when the task was declared is unrelated to its runs. */
export function traceRuns<Context extends LockContext>(
  { tracing }: RecipeHost,
  kind: "singleton" | "schedule",
  name: string,
  work: (context: Context) => unknown,
): (context: Context) => unknown {
  if (tracing === undefined) return work;
  return (context) => {
    const attributes = { "d_engine.task.name": name, "d_engine.lock.token": context.token };
    return inSpan(
      tracing.startRemote(`${kind} ${name}`, { kind: "internal", attributes }, undefined),
      async () => await work(context),
    );
  };
}
