/** Defines CLI commands on top of commander, and --output, which selects text or JSON output. */
import { addAbortSignal, type Readable } from "node:stream";
import { Command, type CommanderError, type Option, type ParseOptionsResult } from "commander";
import { CommandLine, choiceOption } from "./command-line.ts";
import { EXIT, ExitError, usageError, type ExitCode } from "./exit.ts";
import { parseBooleanFlag } from "../engine/settings/setting.ts";

/** Maximum size of a value read from standard input. No server accepts a larger request. */
const STDIN_BYTES_MAX = 64 << 20;
/** The width of the help. It is fixed, because the notes of commands are wrapped by hand. */
const HELP_COLUMNS = 150;

/** A command's view of its process. Tests inject their own, and need not spawn a process. */
export interface ProcessIo {
  readonly environment: Readonly<Record<string, string | undefined>>;
  readonly stdin: Readable;
  /** Whether each stream is a terminal. */
  readonly isTerminal: { readonly stdin: boolean; readonly stdout: boolean; readonly stderr: boolean };
  /** Aborted on the first SIGINT or SIGTERM. A second one terminates the process. */
  readonly signal: AbortSignal;
  /** From now on, only SIGINT counts as a second signal. */
  ignoreRepeatedSigterm?(): void;
  /** Registers a SIGHUP handler, after which SIGHUP no longer terminates the process. */
  onHangup(callback: () => void): void;
  /** Redirects to `callback` what Node.js would write to stderr: warnings and uncaught errors. */
  onNodeMessage(callback: (level: "warn" | "error", text: string) => void): void;
  /** Prints a result. Resolves when stdout can take more, so that a slow reader applies backpressure. */
  print(text: string | Uint8Array): Promise<void>;
  /** Prints anything other than a result, to stderr. */
  printStderr(text: string): void;
  /** Overwrites the current line of stderr, without ending it. Undefined unless stderr is a terminal. */
  readonly redrawStderr?: ((text: string) => void) | undefined;
}

export type Run = (line: CommandLine, io: ProcessIo) => Promise<ExitCode>;

/** Thrown instead of exiting the process, when a command line is invalid or asks for help. */
export class ParseError extends ExitError {
  readonly command: CliCommand;
  readonly showsHelp: boolean;

  constructor(origin: CliCommand, { code, exitCode, message }: CommanderError) {
    super(exitCode === 0 ? EXIT.ok : EXIT.usage, message.replace(/^error: /, "").replace("\n(", " ("));
    this.command = origin;
    this.showsHelp = code.startsWith("commander.help");
  }
}

/**
 * A command, or a group of them. Parsing is synchronous and separate from running, so that one process can run
 * several command lines. `Action` is the type of function that implements the command.
 */
export class CliCommand<Action = never> extends Command {
  /** One or two words, such as "put" or "lease grant". */
  readonly path: string;
  run!: Run;
  /** Custom reporting of why the command cannot run. Resolves to false to fall back to the default output. */
  fail?: (message: string, args: readonly string[], io: ProcessIo) => Promise<boolean>;
  readonly #toRun: ((action: Action) => Run) | undefined;
  #childCommand: string[] | undefined;

  /** `usage` is the path and the arguments, as in "lease grant <seconds>". */
  constructor(usage: string, toRun?: (action: Action) => Run) {
    const [path = "", ...positionals] = usage.split(/ (?=[<[])/);
    super(path.split(" ").at(-1));
    this.path = path;
    this.#toRun = toRun;
    for (const positional of positionals) this.argument(positional);
    const commandUsage = (): string => ["d-engine", path, this.usage()].filter(Boolean).join(" ");
    this.configureHelp({ helpWidth: HELP_COLUMNS, commandUsage });
    this.configureOutput({ writeOut() {}, writeErr() {} });
    this.exitOverride((error) => {
      throw new ParseError(this, error);
    });
  }

  addOptions(options: readonly Option[]): this {
    for (const option of options) this.addOption(option);
    return this;
  }

  /** Adds a paragraph to the description. */
  notes(...lines: readonly string[]): this {
    return this.description(`${this.description()}\n\n${lines.join("\n")}`);
  }

  /** Completes the definition. */
  runs(action: Action): CliCommand {
    this.run = this.#toRun!(action);
    return this.summary(this.description().split(/\.(?:\s|$)/)[0]!);
  }

  /**
   * Translates the syntax of Go programs such as etcd: -name for --name, and --flag=false. Also sets aside the
   * `[command...]` of lock and watch, which has its own options, and may follow an omitted argument after "--".
   */
  override parseOptions(args: string[]): ParseOptionsResult {
    const childPosition = this.registeredArguments.findIndex((argument) => argument.name() === "command");
    const maxOperands = this.commands.length > 0 ? 0 : childPosition;
    const own: string[] = [];
    const rest = [...args];
    for (let operands = 0; rest[0] !== undefined && rest[0] !== "--";) {
      const [, name, value] = /^--?([a-z][^=]*)(?:=(.*))?$/is.exec(rest[0]) ?? [];
      if (name === undefined && operands++ === maxOperands) break;
      const arg = rest.shift()!;
      const option = this.options.find((each) => each.name() === name || each.short === arg);
      // Without the value of an unknown option, which may be a password, and spoils the suggestion.
      if (option === undefined) own.push(name === undefined || !arg.startsWith("--") ? arg : `--${name}`);
      else if (option.required) own.push(option.long!, ...(value === undefined ? rest.splice(0, 1) : [value]));
      else if (option.optional) own.push(`${option.long}=${value ?? "true"}`);
      else {
        const isSet = parseBooleanFlag(value ?? "true") ?? this.error(`${option.long} takes no value other than =true or =false`);
        this.setOptionValue(option.attributeName(), isSet);
      }
    }
    if (childPosition < 0) return super.parseOptions([...own, ...rest]);
    this.#childCommand = rest.slice(rest[0] === "--" ? 1 : 0);
    return super.parseOptions(own);
  }

  /** Returns the selected command, which is this one or a descendant, and its command line. Throws ParseError. */
  parseLine(args: readonly string[]): { readonly command: CliCommand; readonly line: CommandLine } {
    // Node.js decodes arguments as UTF-8, replacing invalid bytes, so the CLI would otherwise write a
    // different key than intended.
    const invalid = args.find((arg) => arg.includes("\uFFFD"));
    if (invalid !== undefined)
      this.error(
        `argument ${JSON.stringify(invalid)} is not valid UTF-8 or contains U+FFFD; pass binary values on standard input`,
      );
    const selected = this.parse(args, { from: "user" }).#selected();
    const given = { ...this.opts(), ...selected.opts() };
    const values = new Map(selected.options.map((option) => [option.name(), given[option.attributeName()]]));
    const misplaced = this.options.find((option) => option.attributeName() in given && !values.has(option.name()));
    if (misplaced !== undefined) selected.error(`unknown option '${misplaced.long}'`);
    const single = selected.registeredArguments.filter(({ variadic }) => !variadic);
    const positionals = new Map(single.map((argument, i) => [argument.name(), selected.args[i]]));
    const rest = selected.#childCommand ?? selected.args.slice(single.length);
    return { command: selected, line: new CommandLine(values, positionals, rest) };
  }

  #selected(): CliCommand {
    const child = this.commands.find((each) => each.name() === this.args[0]);
    return child instanceof CliCommand ? child.#selected() : this;
  }
}

/** Starts the definition of a command. `shared` are the options that it has in common with others. */
export function defineCommand(usage: string, shared: readonly Option[] = []): CliCommand<Run> {
  return new CliCommand(usage, (run: Run) => run).addOptions(shared);
}

export const OUTPUT_OPTION: Option = choiceOption("-o, --output <format>", "Output format. Default: D_ENGINE_OUTPUT, text", [
  "text",
  "json",
]);

/**
 * Reads --output, falling back to D_ENGINE_OUTPUT. Throws ExitError (usage) if the variable is
 * neither text nor json.
 */
export function isJson(line: CommandLine, io: ProcessIo): boolean {
  const output = line.text("output") ?? io.environment["D_ENGINE_OUTPUT"] ?? "text";
  if (output !== "text" && output !== "json")
    throw usageError(`D_ENGINE_OUTPUT must be text or json, not ${JSON.stringify(output)}`);
  return output === "json";
}

/** Prints `json` if JSON output is selected, and `text` otherwise. */
export function printResult(line: CommandLine, io: ProcessIo, json: unknown, text: string): Promise<void> {
  return io.print(isJson(line, io) ? `${JSON.stringify(json)}\n` : text);
}

/** Reads all of stdin. Rejects with an ExitError if it is too large or a signal interrupts the read. */
export async function readStdin(io: ProcessIo): Promise<Uint8Array> {
  const chunks: Buffer[] = [];
  let bytes = 0;
  const stdin = addAbortSignal(io.signal, io.stdin);
  if (io.isTerminal.stdin) io.printStderr("reading from standard input; press Ctrl-D to finish");
  try {
    for await (const chunk of stdin) {
      const buffer = Buffer.from(chunk as Uint8Array | string);
      chunks.push(buffer);
      bytes += buffer.length;
      if (bytes > STDIN_BYTES_MAX) throw new ExitError(EXIT.usage, `standard input exceeds ${STDIN_BYTES_MAX >> 20} MiB`);
    }
  } catch (error) {
    if (io.signal.aborted) throw new ExitError(EXIT.unavailable, "interrupted", { cause: error });
    throw error;
  }
  return Buffer.concat(chunks);
}
