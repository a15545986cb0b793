/** Entry point of a password-hashing thread. The build makes it a self-contained bundle. */
import "./client/auth/password-worker.ts";
