/** An application in a real process, which evaluates the expressions that a test sends it. */
import { spawn, type ChildProcess } from "node:child_process";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import path from "node:path";
import type { TestContext } from "node:test";
import { copyPackage } from "./edited-package.ts";
import { temporaryDirectory } from "./temporary-directory.ts";

const PROGRAM = `import { Engine } from "./dist/index.js";
let engine;
process.on("message", (expression) =>
  eval("(async () => " + expression + ")()").then(
    (value) => process.send({ value }),
    ({ code, message }) => process.send({ error: { code, message } }),
  ),
);`;

/** Returns the path of the program, beside a copy of the package, because another user may be unable to read the repository. */
export function installApplication(): string {
  const project = temporaryDirectory();
  copyPackage(project);
  const program = path.join(project, "main.mjs");
  writeFileSync(program, PROGRAM);
  return program;
}

export class ScriptedApplication {
  stderr = "";
  readonly #child: ChildProcess;
  readonly #closed: Promise<unknown>;

  constructor(context: TestContext, [command, ...args]: readonly string[]) {
    this.#child = spawn(command!, args, { cwd: "/", stdio: ["ignore", "ignore", "pipe", "ipc"] });
    this.#child.stderr!.on("data", (chunk: Buffer) => (this.stderr += String(chunk)));
    this.#closed = once(this.#child, "close");
    context.after(() => this.kill());
  }

  async open(options: object): Promise<this> {
    await this.run(`void (engine = await Engine.open(${JSON.stringify({ timeoutMs: 120_000, ...options })}))`);
    return this;
  }

  /** Takes the body of an async arrow function. Only one may run at a time. */
  async run<T>(body: string): Promise<T> {
    this.#child.send(body);
    const exited = this.#closed.then(() => [{ error: { message: `the application has exited: ${this.stderr}` } }]);
    const [{ value, error }] = (await Promise.race([once(this.#child, "message"), exited])) as [{ value: T; error?: Error }];
    if (error !== undefined) throw Object.assign(new Error(error.message), error);
    return value;
  }

  async close(): Promise<void> {
    await this.run("engine.close()");
    await this.kill();
  }

  async kill(): Promise<void> {
    this.#child.kill("SIGKILL");
    await this.#closed;
  }
}
