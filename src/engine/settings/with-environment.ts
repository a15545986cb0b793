/** Completes the options of Engine.open from the environment. */
import { platformCloseTimeoutMs } from "../../client/close-deadline.ts";
import { describeValue } from "../../client/validation.ts";
import { invalidArgument } from "../../errors.ts";
import { detectHostingPlatform, type HostingPlatform } from "../../host/hosting-platform.ts";
import { checkDenoPermissions } from "../../host/node-runtime.ts";
import type { EngineOptions, OpenOptions } from "../options/engine-options.ts";
import { defaultDataDir } from "./default-data-dir.ts";

/** Nesting of the deepest option, `audit.omit[0].users`. */
const OPTION_DEPTH_MAX = 5;

export interface Surroundings {
  readonly platform: HostingPlatform | undefined;
  readonly dataDirSource: "variable" | "option" | "default";
}

/** Calls `open` with the completed options, which it must validate. Rejects with INVALID_ARGUMENT. */
export async function withEnvironment<T>(
  input: OpenOptions | undefined = {},
  open: (options: EngineOptions, surroundings: Surroundings) => Promise<T>,
): Promise<T> {
  if (typeof input !== "object" || input === null || Array.isArray(input) || input instanceof URL)
    throw invalidArgument("options", `must be an object, such as { dataDir: "./data" }, got ${describeValue(input)}`);
  checkDenoPermissions();
  // oxlint-disable-next-line node/no-process-env, no-restricted-globals -- the application can opt out
  const { env = input.dataDir === "memory:" ? false : process.env, ...options } = input;
  if (env !== false && (typeof env !== "object" || env === null))
    throw invalidArgument("env", `must be false or an object such as process.env, got ${describeValue(env)}`);
  const variables = Object.entries(env).filter(
    ([name, value]) => name.startsWith("D_ENGINE_") && value !== undefined && value !== "",
  );
  const platformMs = platformCloseTimeoutMs(env || {});
  const platform = env === false ? undefined : detectHostingPlatform(env);
  const hasVariable = variables.some(([name]) => name === "D_ENGINE_DATA_DIR");
  const dataDirSource = hasVariable ? "variable" : options.dataDir === undefined ? "default" : "option";
  const openWithDefaults = ({ dataDir = defaultDataDir(), closeTimeoutMs = platformMs, ...rest }: OpenOptions): Promise<T> =>
    open({ ...rest, dataDir, closeTimeoutMs } as EngineOptions, { platform, dataDirSource });
  if (variables.length === 0) return openWithDefaults(options);
  // The caller may change its objects while the module loads. A logger has state, and is used as it is.
  const copy = { ...copyOptions(options, OPTION_DEPTH_MAX), log: options.log };
  const { openWithVariables } = await import("./environment-options.ts");
  return openWithVariables(copy, new Map(variables.map(([name, value]) => [name, String(value)])), openWithDefaults);
}

/** Copies plain objects and arrays. Unlike structuredClone(), it keeps functions and URLs. */
function copyOptions<T>(value: T, depth: number): T {
  if (depth === 0 || typeof value !== "object" || value === null) return value;
  if (Array.isArray(value)) return value.map((item: unknown) => copyOptions(item, depth - 1)) as T;
  if (Object.getPrototypeOf(value) !== Object.prototype) return value;
  return Object.fromEntries(Object.entries(value).map(([name, item]) => [name, copyOptions(item, depth - 1)])) as T;
}
