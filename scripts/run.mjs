// Entry point of the npm scripts. It is JavaScript, so that a Node.js that cannot run the others can say so.
if (Number.parseInt(process.versions.node, 10) >= 26) await import("./main.ts");
else {
  process.stderr.write(`d-engine requires Node.js 26 or later, but this is Node.js ${process.versions.node}.\n`);
  process.exitCode = 1;
}
