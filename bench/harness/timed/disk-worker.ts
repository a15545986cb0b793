/** Runs the regular disk worker. The timed worker looks for it in this directory. */
import "d-engine/disk-worker";
