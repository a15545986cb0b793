/** The thread that renews a remote client's leases runs this. The build makes it a file that needs no other. */
import "./remote/lease-worker.ts";
