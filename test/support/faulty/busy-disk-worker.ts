/** The engine's real disk worker, with sharing violations on every platform. */
import { injectSharingViolations } from "../../../src/host/test/busy-file.ts";

injectSharingViolations();

await import("d-engine/disk-worker");
