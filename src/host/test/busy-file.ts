/** Holds files as a virus scanner does. Only Windows has sharing violations, so elsewhere they are injected. */
import fs from "node:fs";
import { syncBuiltinESMExports } from "node:module";

/** libuv's flag for opening a file without sharing it. */
const UV_FS_O_EXLOCK = 0x1000_0000;

/** Returns a function that releases the file. */
export function holdFile(path: string): () => void {
  if (process.platform === "win32") {
    const descriptor = fs.openSync(path, UV_FS_O_EXLOCK);
    return () => fs.closeSync(descriptor);
  }
  fs.writeFileSync(`${path}.held`, "");
  return () => fs.rmSync(`${path}.held`, { force: true });
}

/** Makes this thread's calls fail for the files that holdFile() has marked. */
export function injectSharingViolations(): void {
  if (process.platform === "win32") return;
  for (const syscall of ["open", "rename", "unlink", "rm"]) {
    for (const [target, name] of [
      [fs, `${syscall}Sync`],
      [fs.promises, syscall],
    ] as const) {
      const original = Reflect.get(target, name) as (...args: unknown[]) => unknown;
      Reflect.set(target, name, (...args: unknown[]) => {
        if (args.some((path) => typeof path === "string" && fs.existsSync(`${path}.held`)))
          throw Object.assign(new Error("EBUSY: injected by the test"), { code: "EBUSY", syscall });
        return original(...args);
      });
    }
  }
  syncBuiltinESMExports();
}
