/** Commands that inspect and reset rate limiters. */
import type { Client } from "../../../client/client.ts";
import type { RateLimitWindow } from "../api.ts";
import type { WindowLimiter } from "../client/window-limiter.ts";
import { parseInteger, type CommandLine, type FeatureCli } from "../../../cli/command.ts";
import { ExitError, usageError, negativeError } from "../../../cli/exit.ts";
import { PAGE_OPTIONS, pageOf, pageResult } from "../../../cli/paging.ts";
import { namespacedCommand } from "../../../cli/client.ts";
import { formatRows, formatColumns, formatNameInNamespace, formatCountOf } from "../../../cli/output.ts";
import { CLI_RATE_LIMIT_KEYS_DEFAULT } from "../limits.ts";

/** The limit itself is not stored, and these commands do not depend on it. */
function limiterOf(client: Client, line: CommandLine): WindowLimiter {
  return client.rateLimiter(line.positional("limiter"), { max: 0, windowMs: 1 }) as WindowLimiter;
}

function noWindow(key: string): ExitError {
  return negativeError(`key ${JSON.stringify(key)} has no open window`);
}

function formatWindows(windows: readonly (RateLimitWindow & { readonly key: string })[]): string {
  const rows = windows.map(({ key, used, resetAfterMs }) => [key, used, `${Math.ceil(resetAfterMs / 1_000)} s`]);
  return formatRows([["KEY", "USED", "RESETS IN"], ...rows]);
}

const list = namespacedCommand("rate-limit list")
  .description("Show how many keys each rate limiter is counting.")
  .addOptions(PAGE_OPTIONS)
  .runs(async (client, line, signal) => {
    const json = await client.inspect.listRateLimiters(pageOf(line, signal));
    return pageResult(json, formatColumns(json.limiters, { LIMITER: formatNameInNamespace, KEYS: ({ keys }) => keys }));
  });

const top = namespacedCommand("rate-limit top <limiter>")
  .description("List the keys of LIMITER that have consumed the most in their current window.")
  .notes("A long key is shown as # and its hash, which the other commands accept.")
  .option("--limit <n>", `Maximum number of keys. Default: ${CLI_RATE_LIMIT_KEYS_DEFAULT}`, parseInteger)
  .runs(async (client, line, signal) => {
    const json = await limiterOf(client, line).heaviestKeys(line.number("limit") ?? CLI_RATE_LIMIT_KEYS_DEFAULT, { signal });
    return { json, text: formatWindows(json) };
  });

const get = namespacedCommand("rate-limit get <limiter> <key>")
  .description("Show the current window of a key.")
  .runs(async (client, line) => {
    const key = line.positional("key");
    const window = await limiterOf(client, line).get(key);
    if (window === undefined) throw noWindow(key);
    return { json: { key, ...window }, text: formatWindows([{ key, ...window }]) };
  });

const reset = namespacedCommand("rate-limit reset <limiter> [key]")
  .description("Restore the full allowance of a key, or of all keys.")
  .option("--all", "Reset all keys of the limiter")
  .runs(async (client, line) => {
    const limiter = limiterOf(client, line);
    const key = line.optionalPositional("key");
    if ((key === undefined) !== line.flag("all")) throw usageError("specify either KEY or --all");
    if (key !== undefined && !(await limiter.reset(key))) throw noWindow(key);
    const count = key === undefined ? await limiter.resetAll() : 1;
    return { json: { reset: count }, text: `reset ${formatCountOf(count, "key")}\n` };
  });

export const rateLimitsCli: FeatureCli = { inspection: [list, top, get, reset] };
