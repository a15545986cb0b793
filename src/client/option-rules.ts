/** Declares the options of a call as one table, which names each of them and says how it is validated. */
import { invalidArgument } from "../errors.ts";
import { isLogOption } from "./logger.ts";
import { checkChoice, checkNumber, checkOptions, describeValue } from "./validation.ts";

/** Throws INVALID_ARGUMENT. It is not called for undefined. */
type OptionRule<Value> = (value: Value, argument: string) => void;
export type OptionRules<Options> = { readonly [Name in keyof Options]-?: OptionRule<Exclude<Options[Name], undefined>> };
export type DefinedOptions<Options> = { readonly [Name in keyof Options]?: Exclude<Options[Name], undefined> };

/** Returns a copy without the undefined options, which can be spread over the defaults. Throws INVALID_ARGUMENT. */
export function readOptions<Options extends object>(
  options: Options | undefined,
  rules: OptionRules<NoInfer<Options>>,
  argument = "options",
): DefinedOptions<Options> {
  checkOptions(options, new Set(Object.keys(rules)), argument);
  const defined: Record<string, unknown> = {};
  for (const [name, rule] of Object.entries(rules as Record<string, OptionRule<unknown>>)) {
    const value = options?.[name as keyof Options];
    if (value === undefined) continue;
    defined[name] = value;
    rule(value, argument === "options" ? name : `${argument}.${name}`);
  }
  return defined as DefinedOptions<Options>;
}

/** For an option that is validated where it is resolved. */
export function checkedLater(): void {}

export function integerIn(min: number, max: number = Number.MAX_SAFE_INTEGER): OptionRule<number> {
  return (value, argument) => checkNumber(value, argument, { min, max });
}

export function numberIn(min: number, max: number = Number.MAX_SAFE_INTEGER): OptionRule<number> {
  return (value, argument) => checkNumber(value, argument, { min, max, integer: false });
}

export function orInfinity(rule: OptionRule<number>): OptionRule<number> {
  return (value, argument) => (value === Number.POSITIVE_INFINITY ? undefined : rule(value, argument));
}

export function choiceOf(...choices: readonly string[]): OptionRule<string> {
  return (value, argument) => checkChoice(value, argument, choices);
}

/** `description` completes "must be". */
export function mustBe(description: string, isValid: (value: unknown) => boolean): OptionRule<unknown> {
  return (value, argument) => {
    if (!isValid(value)) throw invalidArgument(argument, `must be ${description}, got ${describeValue(value)}`);
  };
}

export const FUNCTION_RULE: OptionRule<unknown> = mustBe("a function", (value) => typeof value === "function");
export const LOG_RULE: OptionRule<unknown> = mustBe("a function, or a logger with warn, error, and info or log", isLogOption);
export const HOST_NAME_RULE: OptionRule<unknown> = mustBe("a host name", (value) => typeof value === "string" && value !== "");
