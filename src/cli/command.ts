/** Defines CLI commands and their parsed command lines on top of commander, and --output, which selects text or JSON. */
import type { Readable } from "node:stream";
import { Command, InvalidArgumentError, Option, type CommanderError, type ParseOptionsResult } from "commander";
import { EXIT, ExitError, usageError, type ExitCode } from "./exit.ts";
import { parseBooleanFlag, parseDurationMs } from "../options/setting-values.ts";
import { assert } from "../core/assert.ts";
import { formatJson } from "./json-text.ts";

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

/** The outcome of a command that prints one result, as text or JSON. */
export interface CommandResult {
  readonly json: unknown;
  readonly text: string;
  /** Printed to stderr. */
  readonly warning?: string | undefined;
  /** Whether to exit with EXIT.negative instead of EXIT.ok. */
  readonly isNegative?: boolean;
}

/** A command that prints its own output resolves with its exit status. */
export type CommandOutcome = CommandResult | ExitCode;
export type Run = (line: CommandLine, io: ProcessIo) => Promise<CommandOutcome>;

/** A feature's commands, by the section of the help in which they appear. */
export type FeatureCli = { readonly [Section in "keys" | "coordination" | "inspection"]?: readonly CliCommand[] };

export function parseInteger(text: string): number {
  if (!/^-?\d+$/.test(text)) throw new InvalidArgumentError("It must be an integer.");
  if (!Number.isSafeInteger(Number(text))) throw new InvalidArgumentError("It is too large.");
  return Number(text);
}

/** Parses a list whose option may be repeated. By default, only the last occurrence would count. */
export const appendToList = (text: string, previous: string | undefined): string => (previous ? `${previous},${text}` : text);

/** Returns an option whose choices ignore case, because etcdctl spells some of them in uppercase. */
export function choiceOption(flags: string, description: string, choices: readonly string[]): Option {
  const option = new Option(flags, description).choices(choices);
  const parseChoice = option.parseArg!;
  return option.argParser((text: string, previous: string) => parseChoice(text.toLowerCase(), previous));
}

/** A parsed command line. Options and positional arguments are looked up by name. */
export class CommandLine {
  readonly #values: ReadonlyMap<string, unknown>;
  readonly #positionals: ReadonlyMap<string, string | undefined>;
  /** The arguments of a variadic positional. */
  readonly rest: readonly string[];

  constructor(
    values: ReadonlyMap<string, unknown>,
    positionals: ReadonlyMap<string, string | undefined>,
    rest: readonly string[],
  ) {
    this.#values = values;
    this.#positionals = positionals;
    this.rest = rest;
  }

  /** Returns a copy with one more option set. */
  with(name: string, value: string): CommandLine {
    return new CommandLine(new Map(this.#values).set(name, value), this.#positionals, this.rest);
  }

  /** Returns whether an option was given, even as --flag=false. */
  has(name: string): boolean {
    return this.#values.get(name) !== undefined;
  }

  flag(name: string): boolean {
    return this.#values.get(name) === true;
  }

  text(name: string): string | undefined {
    const value = this.#values.get(name);
    return typeof value === "string" ? value : undefined;
  }

  /** Throws ExitError (usage) if the value is out of range. */
  number(
    name: string,
    { min = -Infinity, max = Infinity }: { readonly min?: number; readonly max?: number } = {},
  ): number | undefined {
    const value = this.#values.get(name);
    if (typeof value !== "number") return undefined;
    if (value >= min && value <= max) return value;
    if (max !== Infinity) throw usageError(`--${name} must be from ${min} to ${max}`);
    throw usageError(min === 0 ? `--${name} cannot be negative` : `--${name} must be at least ${min}`);
  }

  durationMs(name: string): number | undefined {
    const text = this.text(name);
    return text === undefined ? undefined : parseDurationMs(text, `--${name}`);
  }

  positional(name: string): string {
    const value = this.#positionals.get(name);
    assert(value !== undefined, "the argument is required");
    return value;
  }

  nonEmptyPositional(name: string): string {
    if (this.positional(name) === "") throw usageError(`${name.toUpperCase()} must not be empty`);
    return this.positional(name);
  }

  positivePositional(name: string): number {
    const value = /^\d+$/.test(this.positional(name)) ? Number(this.positional(name)) : 0;
    if (!Number.isSafeInteger(value) || value < 1) throw usageError(`${name.toUpperCase()} must be a positive integer`);
    return value;
  }

  optionalPositional(name: string): string | undefined {
    return this.#positionals.get(name);
  }
}

/** Thrown instead of exiting the process, when a command line is invalid or asks for help. */
export class ParseError extends ExitError {
  readonly command: CliCommand;
  readonly showsHelp: boolean;

  constructor(origin: CliCommand, { code, exitCode, message }: CommanderError) {
    // Commander lists excess arguments, which may be a password or a secret value.
    const safeMessage = code === "commander.excessArguments" ? message.replace(/(?<=but got \d+): .*/s, ".") : message;
    super(exitCode === 0 ? EXIT.ok : EXIT.usage, safeMessage.replace(/^error: /, "").replace("\n(", " ("));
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
      // Drop the value of an unknown option. It may be a password, and it would spoil commander's "did you mean" suggestion.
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
    const child = this.commands.find((each) => [each.name(), ...each.aliases()].includes(this.args[0]!));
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
  const output = line.text("output") ?? (io.environment["D_ENGINE_OUTPUT"]?.trim().toLowerCase() || "text");
  if (output !== "text" && output !== "json")
    throw usageError(`D_ENGINE_OUTPUT must be text or json, not ${JSON.stringify(output)}`);
  return output === "json";
}

/** Prints `json` if JSON output is selected, and `text` otherwise. */
export function printResult(line: CommandLine, io: ProcessIo, json: unknown, text: string): Promise<void> {
  return io.print(isJson(line, io) ? `${formatJson(json)}\n` : text);
}
