/** Entry point of a server thread. The build replaces it with a self-contained bundle. */
import "./server/threads/front-worker.ts";
