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

/** Resolves with undefined if `operation` fails because a file does not exist. */
export function unlessMissing<T>(operation: Promise<T>): Promise<T | undefined> {
  return operation.catch((error: unknown) => {
    if (systemErrorCode(error) !== "ENOENT") throw error;
    return undefined;
  });
}
