/**
 * `d-engine serve` starts with this file. The build puts a file in its place that runs a prepared
 * script.
 */
import "./cli/serving/serve-main.ts";
