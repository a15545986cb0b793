/** Returns undefined if `operation` throws. For what the operating system may lack or deny, and the caller can do without. */
export function bestEffort<T>(operation: () => T): T | undefined {
  try {
    return operation();
  } catch {
    return undefined;
  }
}

/** Returns the code of a system error, such as "ENOENT". */
export function systemErrorCode(error: unknown): string | undefined {
  const code = (error as { readonly code?: unknown } | null | undefined)?.code;
  return typeof code === "string" ? code : undefined;
}

/** Returns undefined if `operation` fails with this system error. */
export function ignoreSystemError<T>(code: string, operation: () => T): T | undefined {
  try {
    return operation();
  } catch (error) {
    if (systemErrorCode(error) !== code) throw error;
    return undefined;
  }
}
