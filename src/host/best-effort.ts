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
  const { code, errno } = (error ?? {}) as { readonly code?: unknown; readonly errno?: number };
  if (typeof code !== "string") return undefined;
  if (!/^unknown/i.test(code)) return code;
  // libuv has no name for some errors, such as EDQUOT and ESTALE. An import would also reach the dashboard's page.
  // oxlint-disable-next-line no-restricted-globals -- only constants are read
  const { constants } = process.getBuiltinModule("node:os");
  return Object.entries(constants.errno).find(([, number]) => -number === errno)?.[0] ?? code;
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
