/** Entry point of a node's thread. The build replaces this file with a self-contained one. */
import "./node/threads/worker.ts";
