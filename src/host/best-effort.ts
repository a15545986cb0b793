/** Returns undefined if `operation` throws. For what the operating system may lack or deny, and the caller can do without. */
export function bestEffort<T>(operation: () => T): T | undefined {
  try {
    return operation();
  } catch {
    return undefined;
  }
}
