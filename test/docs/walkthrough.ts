/** Extracts the commands and programs of the README, the tutorials and the server page for the tests that run them. */
import assert from "node:assert/strict";
import { rmSync, writeFileSync } from "node:fs";
import path from "node:path";
import type { TestContext } from "node:test";
import { CliProcess } from "../../src/cli/test/processes.ts";
import { freePorts } from "../../src/host/network/node-free-ports.ts";
import { until } from "../../src/host/test/until.ts";
import { readText } from "../support/paths.ts";

/** The pages in the order in which a new user follows them. */
const TEXT: string = [
  ...["README.md", "docs/tutorial.md", "docs/replacing-redis.md"].map((page) => readText(page)),
  // The later sections of this page do not continue the session.
  readText("docs/server.md").split("\n## Serve an embedded engine")[0],
].join("");

export interface ShellCommand {
  readonly command: string;
  /** The standard output that the page shows. Only `console` blocks have it. */
  readonly output?: string;
}

/** Every shell command, in document order. */
export const COMMANDS: readonly ShellCommand[] = [...TEXT.matchAll(/^```(sh|console)\n([\s\S]*?)^```$/gm)].flatMap(
  ([, language, text = ""]): ShellCommand[] =>
    language === "sh"
      ? [...text.matchAll(/^.+$/gm)].map(([command]) => ({ command }))
      : [...text.matchAll(/^\$ (.*)\n((?:(?!\$ ).*\n)*)/gm)].map(([, command = "", output = ""]) => ({ command, output })),
);

/** The code that follows "Save this as `NAME`", by name. */
export const FILES: ReadonlyMap<string, string> = new Map(
  [...TEXT.matchAll(/Save this as `([^`]+)`[\s\S]*?^```(?:ts|text).*\n([\s\S]*?)^```$/gm)].map(([, name = "", code = ""]) => [
    name,
    code,
  ]),
);

/** The application of the tutorial without Redis, in a directory that has its dependencies, and a browser that visits it. */
export class RedisTutorial {
  readonly #context: TestContext;
  readonly #cwd: string;
  #cookie = "";
  #visits = 0;

  private constructor(context: TestContext, cwd: string) {
    this.#context = context;
    this.#cwd = cwd;
  }

  /** Saves its files, with free ports and with `url` as the reader's database. */
  static async create(context: TestContext, cwd: string, url: string): Promise<RedisTutorial> {
    const ports = new Map((await freePorts(4)).map((port, at) => [["8080", "8082", "7381", "7382"][at]!, String(port)]));
    for (const [name, text] of FILES)
      writeFileSync(
        path.join(cwd, name),
        text.replaceAll(/\b(?:808[02]|738[12])\b/g, (port) => ports.get(port)!).replaceAll(/postgres:\S+/g, url),
      );
    return new RedisTutorial(context, cwd);
  }

  /** Step 2. */
  async runAlone(): Promise<void> {
    const server = this.#start(0);
    await this.#visit(server);
    await this.#visit(server);
    await stopServer(server);
    // The cluster starts empty.
    this.#visits = 0;
  }

  /** Step 3, and the crash of step 4. Returns the survivor. */
  async crashOneOfTwo(): Promise<CliProcess> {
    const [one, two] = [this.#start(1), this.#start(2)];
    await Promise.all([one, two].map(portOf));
    const remaining = [await this.#visit(one), await this.#visit(two)];
    assert.ok(remaining[1]! < 99, "the replicas share the rate limit");
    const countJobs = (): number => (one.stdout + two.stdout).split("mailing about visit").length - 1;
    await until(() => countJobs() === 2);
    one.child.kill("SIGKILL");
    await one.exited;
    await this.#visit(two);
    await two.waitForOutput(/mailing about visit 3\n/);
    return two;
  }

  /** The rest of step 4. */
  async restartFromBackup(survivor: CliProcess): Promise<void> {
    const restarted = this.#start(1);
    await this.#visit(restarted);
    for (const server of [survivor, restarted]) await stopServer(server);
    for (const name of ["data-one", "data-two"]) rmSync(path.join(this.#cwd, name), { recursive: true });
    const successor = this.#start(1);
    await this.#visit(successor);
    await stopServer(successor);
  }

  /** Runs the nth command that starts the application. */
  #start(index: number): CliProcess {
    const { command } = COMMANDS.filter((each) => each.command.endsWith(" server.mjs"))[index]!;
    return new CliProcess(this.#context, command.split(" ").slice(1), { command: [process.execPath], cwd: this.#cwd });
  }

  /** Checks that the session has counted every visit, and returns what remains of the rate limit. */
  async #visit(server: CliProcess): Promise<number> {
    const response = await fetch(`http://127.0.0.1:${await portOf(server)}`, { headers: { cookie: this.#cookie } });
    assert.equal(await response.text(), `visit ${++this.#visits}, served by process ${server.child.pid}`);
    this.#cookie = response.headers.get("set-cookie")?.split(";")[0] ?? this.#cookie;
    return Number(response.headers.get("x-ratelimit-remaining"));
  }
}

const portOf = async (server: CliProcess): Promise<string> => (await server.waitForOutput(/listening on (\d+)\n/))[1]!;

async function stopServer(server: CliProcess): Promise<void> {
  server.child.kill("SIGINT");
  assert.equal(await server.exited, 0, server.stderr);
  assert.match(server.stderr, /^(?:d-engine: created a store in .*\n)?$/);
}
