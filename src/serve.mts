/** Entry point of `d-engine serve`. The build replaces this file with one that runs a prepared script. */
import "./cli/serving/serve-main.ts";
