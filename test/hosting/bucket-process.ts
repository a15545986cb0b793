/** The imitated platform's bucket, in a process that the load does not keep busy. It sends its URL to its parent. */
import { startMemoryS3 } from "../support/memory-s3.ts";
import { GATEWAY } from "./hosts.ts";

const s3 = await startMemoryS3(undefined, GATEWAY);
s3.delayMs = 30;
process.on("disconnect", () => s3.close()).send!(s3.url);
