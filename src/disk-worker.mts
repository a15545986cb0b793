/**
 * A disk's thread starts with this file. The build puts a file in its place that needs no other.
 */
import "./storage/thread/disk-worker.ts";
