/** Runs the regular worker, which picks up the slow disk worker from this directory. */
import "d-engine/worker";
