/** Waits until the condition holds. Rejects if that takes longer than `waitMsMax`. */
export async function until(holds: () => boolean | Promise<boolean>, waitMsMax = 30_000): Promise<void> {
  const endMs = performance.now() + waitMsMax;
  // oxlint-disable-next-line no-await-in-loop -- looked at again and again
  while (!(await holds())) {
    if (performance.now() > endMs) throw new Error(`timed out waiting for condition: ${String(holds)}`);
    // oxlint-disable-next-line no-await-in-loop -- looked at again and again
    await new Promise((resolve) => setImmediate(resolve));
  }
}
