/** Runs space-separated command lines in-process as a given user. */
import assert from "node:assert/strict";
import { EventEmitter, once } from "node:events";
import type { CleanupScope } from "../../server/test/wire.ts";
import { EXIT, type ExitCode } from "../exit.ts";
import { run, type CliResult, type RunOptions } from "./run-cli.ts";

/** Flags for fast startup and cheap password checks. */
export const QUICK_AUTH: readonly string[] = ["--heartbeat-interval", "50", "--election-timeout", "500", "--bcrypt-cost", "4"];

export interface CliClient {
  exec(command: string, options?: RunOptions): Promise<CliResult>;
  /** Asserts that the command succeeds with the given output. */
  expectOutput(command: string, stdout: string | RegExp, options?: RunOptions): Promise<void>;
  /** Asserts that the command exits with the given status and message, and prints no result. */
  expectFailure(command: string, code: ExitCode, stderr: RegExp, options?: RunOptions): Promise<void>;
}

/** `user` is NAME:PASSWORD. If it is omitted, commands do not authenticate. */
export function createCliClient(endpoints: string, user = ""): CliClient {
  const exec: CliClient["exec"] = (command, options) =>
    run(command.split(" "), { ...options, environment: { D_ENGINE_ENDPOINTS: endpoints, D_ENGINE_USER: user } });
  return {
    exec,
    expectOutput: async (command, stdout, options) => {
      const result = await exec(command, options);
      assert.equal(result.code, EXIT.ok, `${command}: ${result.stderr}`);
      if (typeof stdout === "string") assert.equal(result.stdout, stdout);
      else assert.match(result.stdout, stdout);
    },
    expectFailure: async (command, code, stderr, options) => {
      const result = await exec(command, options);
      assert.deepEqual([result.code, result.stdout], [code, ""], `${command}: ${result.stderr}`);
      assert.match(result.stderr, stderr);
    },
  };
}

export interface StartedCommand {
  readonly exited: Promise<CliResult>;
  isRunning(): boolean;
  stdout(): string;
  /** Resolves when the output matches. Rejects if the command exits first. */
  waitForOutput(pattern: RegExp): Promise<void>;
}

/** Starts a command that runs until signaled, and signals it when the test ends. */
export function startCommand(context: CleanupScope, client: CliClient, command: string): StartedCommand {
  const controller = new AbortController();
  const changes = new EventEmitter();
  let stdout = "";
  let outcome: CliResult | undefined;
  const onPrint = (text: string): void => {
    stdout += text;
    changes.emit("change");
  };
  const exited = client.exec(command, { signal: controller.signal, onPrint }).then((result) => {
    outcome = result;
    changes.emit("change");
    return result;
  });
  context.after(async () => {
    controller.abort();
    await exited;
  });
  return {
    exited,
    isRunning: () => outcome === undefined,
    stdout: () => stdout,
    waitForOutput: async (pattern) => {
      while (!pattern.test(stdout)) {
        assert.equal(outcome, undefined, `${command} has exited: ${outcome?.stderr}`);
        await once(changes, "change");
      }
    },
  };
}
