/** What `d-engine serve` runs. The build puts a file in its place that runs a prepared script. */
import "./cli/serving/serve-main.ts";
