/** What growth.ts stores on both sides: login sessions of 400 bytes, and delayed jobs of 200. */
import { randomBytes } from "node:crypto";

export const DAY_MS = 86_400_000;
const BATCH_SIZE = 500;

const randomText = (length: number): string => randomBytes(length / 2).toString("hex");

export const createSessionId = (): string => randomText(32);

export const createSession = (): object => ({
  cookie: { originalMaxAge: DAY_MS, expires: new Date(Date.now() + DAY_MS), httpOnly: true, path: "/" },
  user: randomText(290),
});

export const createJob = (): object => ({ to: randomText(190) });

export async function repeatInBatches(count: number, write: () => Promise<unknown>): Promise<void> {
  for (let done = 0; done < count; done += BATCH_SIZE)
    await Promise.all(Array.from({ length: Math.min(BATCH_SIZE, count - done) }, write));
}
