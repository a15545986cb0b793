/** Runs space-separated command lines in-process as a given user. */
import assert from "node:assert/strict";
import { EventEmitter, once } from "node:events";
import type { Ending } from "../../server/test/wire.ts";
import { EXIT, type ExitCode } from "../exit.ts";
import { run, type Ran, type RunOptions } from "./world.ts";

/** Flags for fast startup and cheap password checks. */
export const QUICK_AUTH: readonly string[] = ["--heartbeat-interval", "50", "--election-timeout", "500", "--bcrypt-cost", "4"];

export interface Asker {
  ask(command: string, options?: RunOptions): Promise<Ran>;
  /** Asserts that the command succeeds with the given output. */
  says(command: string, stdout: string | RegExp, options?: RunOptions): Promise<void>;
  /** Asserts that the command exits with the given status and message, and prints no result. */
  fails(command: string, code: ExitCode, stderr: RegExp, options?: RunOptions): Promise<void>;
}

/** `user` is NAME:PASSWORD. If it is omitted, commands do not authenticate. */
export function askerOf(endpoints: string, user = ""): Asker {
  const ask: Asker["ask"] = (command, options) =>
    run(command.split(" "), { ...options, environment: { D_ENGINE_ENDPOINTS: endpoints, D_ENGINE_USER: user } });
  return {
    ask,
    says: async (command, stdout, options) => {
      const ran = await ask(command, options);
      assert.equal(ran.code, EXIT.done, `${command}: ${ran.stderr}`);
      if (typeof stdout === "string") assert.equal(ran.stdout, stdout);
      else assert.match(ran.stdout, stdout);
    },
    fails: async (command, code, stderr, options) => {
      const ran = await ask(command, options);
      assert.deepEqual([ran.code, ran.stdout], [code, ""], `${command}: ${ran.stderr}`);
      assert.match(ran.stderr, stderr);
    },
  };
}

export interface StartedCommand {
  readonly ended: Promise<Ran>;
  isRunning(): boolean;
  stdout(): string;
  /** Resolves when the output matches. Rejects if the command exits first. */
  printed(pattern: RegExp): Promise<void>;
}

/** Starts a command that runs until signaled, and signals it when the test ends. */
export function startCommand(context: Ending, asker: Asker, command: string): StartedCommand {
  const controller = new AbortController();
  const changes = new EventEmitter();
  let stdout = "";
  let ran: Ran | undefined;
  const onPrint = (text: string): void => {
    stdout += text;
    changes.emit("change");
  };
  const ended = asker.ask(command, { signal: controller.signal, onPrint }).then((result) => {
    ran = result;
    changes.emit("change");
    return result;
  });
  context.after(async () => {
    controller.abort();
    await ended;
  });
  return {
    ended,
    isRunning: () => ran === undefined,
    stdout: () => stdout,
    printed: async (pattern) => {
      while (!pattern.test(stdout)) {
        assert.equal(ran, undefined, `${command} has exited: ${ran?.stderr}`);
        await once(changes, "change");
      }
    },
  };
}
