/** Completes the options of Engine.open from the environment. */
import { platformCloseTimeoutMs } from "../client/close-deadline.ts";
import { describeValue } from "../client/validation.ts";
import { invalidArgument } from "../errors.ts";
import { detectHostingPlatform, type HostingPlatform } from "../host/hosting-platform.ts";
import { checkDenoPermissions } from "../host/node-runtime.ts";
import type { EngineOptions, OpenOptions } from "./engine-options.ts";
import { defaultDataDir } from "./default-data-dir.ts";
import { findVariables } from "./variables.ts";

/** Nesting of the deepest option, `audit.omit[0].users`. */
const OPTION_DEPTH_MAX = 5;

export interface Surroundings {
  readonly platform: HostingPlatform | undefined;
  readonly dataDirSource: "variable" | "option" | "default";
  readonly nodeEnv: string | undefined;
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
  const variables = findVariables(env || {});
  // oxlint-disable-next-line node/no-process-env, no-restricted-globals -- it describes the process, and is no option
  const nodeEnv = (env || {})["NODE_ENV"] ?? process.env["NODE_ENV"];
  const platformMs = platformCloseTimeoutMs(env || {});
  const platform = env === false ? undefined : detectHostingPlatform(env);
  const dataDirSource = variables.has("D_ENGINE_DATA_DIR") ? "variable" : options.dataDir === undefined ? "default" : "option";
  const openWithDefaults = ({ dataDir = defaultDataDir(), closeTimeoutMs = platformMs, ...rest }: OpenOptions): Promise<T> =>
    open({ ...rest, dataDir, closeTimeoutMs } as EngineOptions, { platform, dataDirSource, nodeEnv });
  if (variables.size === 0) return openWithDefaults(options);
  // The caller may change its objects while the module loads. A logger has state, and is used as it is.
  const copy = { ...copyOptions(options, OPTION_DEPTH_MAX), log: options.log };
  const { openWithVariables } = await import("./environment-options.ts");
  return openWithVariables(copy, variables, openWithDefaults);
}

/** Copies plain objects and arrays. Unlike structuredClone(), it keeps functions and URLs. */
function copyOptions<T>(value: T, depth: number): T {
  if (depth === 0 || typeof value !== "object" || value === null) return value;
  if (Array.isArray(value)) return value.map((item: unknown) => copyOptions(item, depth - 1)) as T;
  if (Object.getPrototypeOf(value) !== Object.prototype) return value;
  return Object.fromEntries(Object.entries(value).map(([name, item]) => [name, copyOptions(item, depth - 1)])) as T;
}
