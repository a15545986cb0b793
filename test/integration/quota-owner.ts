/** What the tests of a quota under processes of different sizes have in common. */
import type { TestContext } from "node:test";
import { until } from "../../src/host/test/until.ts";
import { installApplication, ScriptedApplication } from "../support/scripted-application.ts";

export const MIB: number = 2 ** 20;
export const program: string = installApplication();

export function start(context: TestContext, dataDir: string, ...flags: string[]): Promise<ScriptedApplication> {
  return new ScriptedApplication(context, [process.execPath, ...flags, program]).open({ dataDir });
}

/** The write proves that the store can still grow. */
export const readQuota = (application: ScriptedApplication): Promise<number> =>
  application.run(`(await engine.queue("later").add(1), (await engine.maintenance.status()).maxDataBytes)`);
export const countFailed = (application: ScriptedApplication): Promise<number> =>
  application.run(`(await engine.queue("mail").getCounts()).failed`);

export async function failJobs(application: ScriptedApplication, count: number): Promise<void> {
  await application.run(`{
    const mail = engine.queue("mail");
    for (let i = 0; i < ${count}; i++) await mail.add("x".repeat(250_000), { maxAttempts: 1 });
    mail.work({ onError: () => {} }, () => Promise.reject(new Error("no such host")));
  }`);
  await until(async () => (await countFailed(application)) === count);
}
