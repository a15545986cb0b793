/** Waits until the condition holds. Rejects if that takes longer than `maxWaitMs`. */
export async function until(condition: () => boolean | Promise<boolean>, maxWaitMs = 30_000): Promise<void> {
  const deadline = performance.now() + maxWaitMs;
  while (!(await condition())) {
    if (performance.now() > deadline) throw new Error(`timed out waiting for condition: ${String(condition)}`);
    await new Promise((resolve) => setImmediate(resolve));
  }
}
