/**
 * A node's thread starts with this file. The build puts a file in its place that needs no other.
 */
import "./node/threads/worker.ts";
