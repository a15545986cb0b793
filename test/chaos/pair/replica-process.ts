/**
 * A replica of the pair: an engine with default settings, in its own process.
 *
 *   node replica-process.ts ENGINE-OPTIONS
 */
import { Engine, type EngineOptions, type Lock } from "d-engine";
import type { OperationBody } from "../../simulation/checkers/history.ts";
import { perform, readChanges } from "../../support/operations.ts";
import { serveCommands, tell, type CommonCommand } from "../../support/process-cluster.ts";
import { LOCK_TTL_MS } from "./limits.ts";
import type { Health } from "./oracle.ts";

export type ReplicaCommand =
  | { readonly kind: "perform"; readonly body: OperationBody }
  | { readonly kind: "changes"; readonly through: number }
  | { readonly kind: "lock"; readonly name: string }
  /** "stop" closes without leaving the cluster. */
  | { readonly kind: "health" | "canFailOver" | "isHeld" | "unlock" | "stop" };

let lock: Lock | undefined;
const engine = await serveCommands(
  () =>
    Engine.open({
      ...(JSON.parse(process.argv[2]!) as EngineOptions),
      log: ({ level, message, fields }) => tell(`${level} ${message} ${JSON.stringify(fields)}`),
    }),
  execute,
);

async function execute(command: ReplicaCommand | CommonCommand): Promise<unknown> {
  switch (command.kind) {
    case "perform":
      return perform(engine, command.body, { consistency: "linearizable" });
    case "changes":
      // With PostgreSQL, the first revision derives from the time.
      return readChanges(engine, command.through, Math.max(2, (await engine.maintenance.status()).compactRevision));
    case "health":
    case "leader": {
      const { live, ready } = engine.health();
      return { live, ready, state: engine.state.kind, memberId: engine.memberId, isLeader: engine.isLeader() } satisfies Health;
    }
    case "canFailOver":
      return /^d_engine_failures_tolerated 1$/m.test(await engine.metrics());
    case "lock":
      lock = await engine.lock(command.name, { leaseTtlMs: LOCK_TTL_MS });
      return lock.token;
    case "isHeld":
      return lock!.remainingMs() > 0;
    case "unlock":
      return lock!.close();
    case "stop":
      return engine.close({ leave: false });
    case "close":
      return engine.close();
  }
}
