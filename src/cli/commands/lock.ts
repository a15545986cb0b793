/** `lock` holds a lock, optionally while running a command. */
import { encodeText } from "../../host/text.ts";
import { spawn } from "node:child_process";
import { constants } from "node:os";
import { printAnswer, OUTPUT_OPTION, type ProgramCommand, type World } from "../command.ts";
import { EXIT, ExitError, usageError, type ExitCode } from "../exit.ts";
import { RenewedLease, TTL_OPTION } from "../renewed-lease.ts";
import { jsonBytes, shown } from "../output.ts";
import { REMOTE_OPTIONS, withRemote } from "../remote.ts";

export const lock: ProgramCommand = {
  spec: {
    name: "lock",
    summary:
      "Acquire a lock and run COMMAND while holding it. Exits with the status of COMMAND. Without COMMAND, hold the lock until interrupted.",
    words: [{ name: "name" }, { name: "command", optional: true, rest: "command" }],
    options: [TTL_OPTION, OUTPUT_OPTION, ...REMOTE_OPTIONS],
    notes: [
      "COMMAND runs with D_ENGINE_LOCK_KEY and D_ENGINE_LOCK_TOKEN set. If the lock is lost, COMMAND receives SIGTERM a tenth of --ttl",
      "before another client can acquire the lock, and SIGKILL as soon as one can. d-engine then exits with status 4.",
    ],
  },
  run: async (line, world) => {
    const name = line.word("name");
    if (name === "") throw usageError("NAME is empty");
    return withRemote(line, world, async (remote) => {
      const held = await RenewedLease.begin(remote, world, line.number("ttl"));
      try {
        const request = { name: encodeText(name), lease: held.lease };
        const answer = await held
          .ask(() => remote.call("v3lockpb.Lock", "Lock", request, { signal: held.signal, timeoutMs: Number.POSITIVE_INFINITY }))
          .catch((error: unknown) => {
            if (world.signal.aborted) return undefined;
            throw held.isLost ? held.lost(name) : error;
          });
        if (answer === undefined) return EXIT.no;
        const { kvs } = await held.ask(() => remote.call("etcdserverpb.KV", "Range", { key: answer.key }));
        const token = kvs[0]?.create_revision;
        if (token === undefined) throw held.lost(name);
        if (line.rest.length === 0) {
          await printAnswer(line, world, { key: jsonBytes(answer.key), token }, `${shown(answer.key)}\n`);
          await held.ended;
        } else {
          const variables = { D_ENGINE_LOCK_KEY: shown(answer.key), D_ENGINE_LOCK_TOKEN: String(token) };
          const code = await runHeld(line.rest, variables, held, world);
          if (!held.isLost) return code as ExitCode;
        }
        if (held.isLost) throw held.lost(name);
        return EXIT.done;
      } finally {
        await held.release();
      }
    });
  },
};

/** Runs the command while the lock is held, and resolves to its exit status. */
async function runHeld(
  command: readonly string[],
  variables: Readonly<Record<string, string>>,
  held: RenewedLease,
  world: World,
): Promise<number> {
  const [file = "", ...args] = command;
  if (held.signal.aborted) return EXIT.no;
  return new Promise((resolve, reject) => {
    const child = spawn(file, args, { env: { ...world.environment, ...variables }, stdio: "inherit" });
    let killer: NodeJS.Timeout | undefined;
    const end = (): void => {
      child.kill("SIGTERM");
      if (held.isLost) killer = setTimeout(() => child.kill("SIGKILL"), held.remainingMs);
    };
    held.signal.addEventListener("abort", end, { once: true });
    child.once("error", (error) => reject(new ExitError(EXIT.usage, `${file}: ${error.message}`)));
    child.once("exit", (code, signal) => {
      clearTimeout(killer);
      held.signal.removeEventListener("abort", end);
      resolve(code ?? 128 + (signal === null ? 0 : constants.signals[signal]));
    });
  });
}
