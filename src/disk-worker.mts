/** The entry point of a disk thread. The build replaces it with a self-contained bundle. */
import "./storage/thread/disk-worker.ts";
