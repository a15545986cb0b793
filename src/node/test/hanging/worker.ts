/** The engine's regular worker, placed here so that it finds the hanging disk worker next to it. */
import "../../threads/worker.ts";
