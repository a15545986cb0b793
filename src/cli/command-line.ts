/**
 * The command-line parser. Each command declares a table of its options and positional arguments
 * ("words"), which also drives help and shell completion. The error for an unknown option suggests
 * the closest known one.
 */
import { closestMatch } from "../host/closest-match.ts";
import { parseBooleanFlag } from "../engine/settings/setting.ts";
import { usageError } from "./exit.ts";

/**
 * A "flag" takes no value. A "list" may be repeated. An "ignored" option takes any value after "=",
 * or none.
 */
export type OptionKind = "flag" | "text" | "number" | "list" | "ignored";

export interface OptionSpec {
  /** The name without leading dashes. */
  readonly name: string;
  readonly kind: OptionKind;
  /** One letter, as in "-o". */
  readonly short?: string;
  /** The value's placeholder in the help, such as FILE. */
  readonly value?: string;
  readonly help: string;
  /** The allowed values. */
  readonly choices?: readonly string[];
  /** Hides the option from the help. It is accepted only for compatibility with etcd command lines. */
  readonly hidden?: boolean;
}

export interface PositionalSpec {
  readonly name: string;
  readonly optional?: boolean;
  /**
   * Consumes all remaining arguments. Options after the first word of a "command" belong to that
   * command, not to the CLI.
   */
  readonly rest?: "positionals" | "command";
}

export interface CommandSpec {
  /** One or two words, such as "put" or "lease grant". */
  readonly name: string;
  readonly summary: string;
  readonly positionals: readonly PositionalSpec[];
  readonly options: readonly OptionSpec[];
  /** Lines shown below the options in the help. */
  readonly notes?: readonly string[];
}

type OptionValue = string | boolean | readonly string[];

/** A parsed command line. Options and positional arguments are looked up by name. */
export class CommandLine {
  readonly #values: ReadonlyMap<string, OptionValue>;
  readonly #positionals: ReadonlyMap<string, string>;
  /** The arguments consumed by the `rest` positional. */
  readonly rest: readonly string[];

  constructor(values: ReadonlyMap<string, OptionValue>, positionals: ReadonlyMap<string, string>, rest: readonly string[]) {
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
    return this.#values.has(name);
  }

  flag(name: string): boolean {
    return this.#values.get(name) === true;
  }

  text(name: string): string | undefined {
    const value = this.#values.get(name);
    return typeof value === "string" ? value : undefined;
  }

  list(name: string): readonly string[] {
    const value = this.#values.get(name);
    return Array.isArray(value) ? value : [];
  }

  /** Returns an integer option, which parseCommandLine() has already validated. */
  number(name: string): number | undefined {
    const value = this.text(name);
    return value === undefined ? undefined : Number(value);
  }

  positional(name: string): string {
    const value = this.#positionals.get(name);
    if (value === undefined) throw usageError(`missing argument ${name.toUpperCase()}`);
    return value;
  }

  optionalPositional(name: string): string | undefined {
    return this.#positionals.get(name);
  }
}

/** Throws ExitError (usage). Everything after "--" is positional. */
export function parseCommandLine(spec: CommandSpec, args: readonly string[]): CommandLine {
  // Node.js decodes arguments as UTF-8, replacing invalid bytes, so the CLI would otherwise write a
  // different key than intended.
  const invalid = args.find((arg) => arg.includes("\uFFFD"));
  if (invalid !== undefined)
    throw usageError(
      `argument ${JSON.stringify(invalid)} is not valid UTF-8 or contains U+FFFD; pass binary values on standard input`,
    );
  const byName = new Map(spec.options.map((option) => [option.name, option]));
  const byShort = new Map(spec.options.filter(({ short }) => short !== undefined).map((option) => [option.short, option]));
  const values = new Map<string, string | boolean | string[]>();
  const positionals: string[] = [];
  const commandArgs: string[] = [];
  const setOption = (option: OptionSpec, label: string, inline: string | undefined, next: () => string | undefined): void => {
    if (option.kind === "ignored") {
      values.set(option.name, inline ?? "true");
      return;
    }
    if (option.kind === "flag") {
      const value = inline === undefined ? true : parseBooleanFlag(inline);
      if (value === undefined) throw usageError(`${label} takes no value other than =true or =false`);
      values.set(option.name, value);
      return;
    }
    const input = inline ?? next();
    if (input === undefined) throw usageError(`${label} requires a value`);
    // etcdctl spells some of these values in uppercase.
    const value = option.choices?.find((choice) => choice === input.toLowerCase()) ?? input;
    if (option.kind === "number" && !/^-?\d+$/.test(value))
      throw usageError(`${label} requires an integer, not ${JSON.stringify(value)}`);
    if (option.kind === "number" && !Number.isSafeInteger(Number(value))) throw usageError(`${label} ${value} is too large`);
    if (option.choices !== undefined && !option.choices.includes(value))
      throw usageError(`${label} must be one of ${option.choices.join(", ")}, not ${JSON.stringify(value)}`);
    if (option.kind === "list") {
      const list = values.get(option.name);
      values.set(option.name, Array.isArray(list) ? [...list, value] : [value]);
    } else values.set(option.name, value);
  };
  const hasCommand = spec.positionals.some(({ rest }) => rest === "command");
  for (let i = 0; i < args.length; i += 1) {
    const arg = args[i] ?? "";
    const next = (): string | undefined => args[++i];
    if (arg === "--") {
      (hasCommand ? commandArgs : positionals).push(...args.slice(i + 1));
      break;
    }
    const long = /^--([^=]+)(?:=([\s\S]*))?$/.exec(arg);
    if (long !== null) {
      const option = byName.get(long[1] ?? "");
      if (option === undefined) throw usageError(unknownOption(`--${long[1] ?? ""}`, spec));
      setOption(option, `--${option.name}`, long[2], next);
    } else if (/^-[A-Za-z]/.test(arg)) {
      const letter = arg[1] ?? "";
      const option = byShort.get(letter) ?? byName.get(arg.slice(1).split("=", 1)[0] ?? "");
      if (option === undefined) throw usageError(unknownOption(arg, spec));
      // Go programs accept a long option with a single dash, as in -name.
      if (option.short !== letter || arg.length > 2) {
        const [name, ...value] = arg.slice(1).split("=");
        if (option.name === name) {
          setOption(option, `--${option.name}`, value.length === 0 ? undefined : value.join("="), next);
          continue;
        }
      }
      setOption(option, `-${letter}`, arg.length > 2 ? arg.slice(2) : undefined, next);
    } else {
      positionals.push(arg);
      // Everything after the first word of the command to run belongs to that command.
      if (hasCommand && positionals.length >= spec.positionals.length) {
        positionals.push(...args.slice(i + 1));
        break;
      }
    }
  }
  return bindPositionals(spec, { positionals, commandArgs }, values);
}

function bindPositionals(
  spec: CommandSpec,
  { positionals, commandArgs }: { readonly positionals: readonly string[]; readonly commandArgs: readonly string[] },
  values: ReadonlyMap<string, OptionValue>,
): CommandLine {
  const bound = new Map<string, string>();
  let index = 0;
  for (const positional of spec.positionals) {
    if (positional.rest !== undefined) break;
    const value = positionals[index];
    if (value === undefined) {
      if (positional.optional === true) continue;
      throw usageError(`missing argument ${positional.name.toUpperCase()}`);
    }
    bound.set(positional.name, value);
    index += 1;
  }
  const rest = [...positionals.slice(index), ...commandArgs];
  const restSpec = spec.positionals.find((positional) => positional.rest !== undefined);
  if (restSpec === undefined && rest.length > 0) throw usageError(`unexpected argument ${JSON.stringify(rest[0])}`);
  if (restSpec !== undefined && restSpec.optional !== true && rest.length === 0)
    throw usageError(`missing argument ${restSpec.name.toUpperCase()}`);
  return new CommandLine(values, bound, rest);
}

/** Maps familiar etcdctl options to their names here. */
const ETCDCTL_OPTION_NAMES: Readonly<Record<string, string>> = { w: "output", "write-out": "output" };

function unknownOption(input: string, spec: CommandSpec): string {
  const equivalent = ETCDCTL_OPTION_NAMES[input.replace(/^-+/, "")];
  if (spec.options.some(({ name }) => name === equivalent)) return `unknown option ${input}; use --${equivalent} instead`;
  const suggestion = closestMatch(
    input.replace(/^-+/, ""),
    spec.options.filter(({ hidden }) => hidden !== true).map(({ name }) => name),
  );
  const hint = spec.positionals.length === 0 ? "" : "; put arguments that start with - after --";
  return `unknown option ${input}${suggestion === undefined ? hint : `; did you mean --${suggestion}?`}`;
}

/** Returns a command's help text. */
export function formatHelp(spec: CommandSpec): string {
  const positionals = spec.positionals.map(({ name, optional, rest }) => {
    const label = rest !== undefined ? `${name.toUpperCase()}...` : name.toUpperCase();
    return optional === true ? `[${label}]` : label;
  });
  const options = spec.options.filter(({ hidden }) => hidden !== true);
  const labels = options.map(
    ({ name, short, kind, value, choices }) =>
      `${short === undefined ? "   " : `-${short},`} --${name}${kind === "flag" ? "" : ` ${choices?.join("|") ?? value ?? kind.toUpperCase()}`}`,
  );
  const width = Math.min(44, Math.max(0, ...labels.map((label) => label.length)));
  const lines = [
    `usage: d-engine ${[spec.name, ...positionals].join(" ")}${options.length === 0 ? "" : " [OPTIONS]"}`,
    "",
    spec.summary,
  ];
  if (options.length > 0) lines.push("", ...options.map(({ help }, i) => `  ${(labels[i] ?? "").padEnd(width)}  ${help}`));
  if (spec.notes !== undefined) lines.push("", ...spec.notes);
  return `${lines.join("\n")}\n`;
}
