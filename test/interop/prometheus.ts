/** A real Prometheus that evaluates the rules in deploy/, with each of their minutes shortened to a second. */
import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import path from "node:path";
import type { TestContext } from "node:test";
import { CliProcess } from "../../src/cli/test/processes.ts";
import { freePorts } from "../../src/host/network/node-free-ports.ts";
import { readText } from "../support/paths.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";

export const JOB = "d-engine";

export interface Rule {
  readonly name: string;
  readonly state: "inactive" | "pending" | "firing";
  readonly health: string;
  readonly alerts: readonly { readonly annotations: { readonly summary: string } }[];
}

export interface Prometheus {
  rules(): Promise<readonly Rule[]>;
  /** Returns the current value of each series. */
  query(expression: string): Promise<readonly number[]>;
}

/** `targets` are HTTPS addresses with self-signed certificates. */
export async function startPrometheus(context: TestContext, program: string, targets: readonly string[]): Promise<Prometheus> {
  const cwd = temporaryDirectory();
  const rules = readText("deploy/prometheus/alerts.yml");
  writeFileSync(path.join(cwd, "alerts.yml"), rules.replaceAll(/(?<=(?:for: |\[)\d+)m/g, "s").replaceAll(" * 60", ""));
  const config = {
    global: { scrape_interval: "500ms", evaluation_interval: "500ms" },
    rule_files: ["alerts.yml"],
    scrape_configs: [
      { job_name: JOB, scheme: "https", tls_config: { insecure_skip_verify: true }, static_configs: [{ targets }] },
    ],
  };
  writeFileSync(path.join(cwd, "config.yml"), JSON.stringify(config));
  const address = `127.0.0.1:${(await freePorts(1))[0]}`;
  const flags = ["--config.file=config.yml", "--storage.tsdb.path=data", `--web.listen-address=${address}`];
  await new CliProcess(context, flags, { command: [program], cwd }).waitForOutput(/ready to receive web requests/);
  const get = async <T>(route: string): Promise<T> => {
    const { data, error } = (await (await fetch(`http://${address}/api/v1/${route}`)).json()) as { data: T; error?: string };
    assert.equal(error, undefined);
    return data;
  };
  return {
    rules: async () => (await get<{ groups: { rules: Rule[] }[] }>("rules")).groups.flatMap((group) => group.rules),
    query: async (expression) => {
      const { result } = await get<{ result: { value: [number, string] }[] }>(`query?query=${encodeURIComponent(expression)}`);
      return result.map(({ value }) => Number(value[1]));
    },
  };
}
