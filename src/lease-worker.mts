/**
 * Entry point of the thread that renews a remote client's leases. The build makes it a
 * self-contained bundle.
 */
import "./remote/lease-worker.ts";
