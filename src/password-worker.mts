/** A thread that hashes passwords runs this. The build makes it a file that needs no other. */
import "./client/auth/password-worker.ts";
