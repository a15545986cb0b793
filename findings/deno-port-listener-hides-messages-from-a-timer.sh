#!/usr/bin/env bash
# In Deno, receiveMessageOnPort() can miss a message that has been posted but not yet delivered to the port's listener.
#
# Software:  Deno 2.9.6
# Expected:  as in Node.js, a message stays in the port's queue until the listener or receiveMessageOnPort() gets it, so a thread
#            that counts posted messages in shared memory can always take the next one synchronously.
# Observed:  in a timer's callback, Deno may already have set that message aside for the listener. receiveMessageOnPort() then returns
#            undefined, or a later message. Of 3,000 messages, Node.js missed none, and Deno missed 745 and reordered 2.
#
# Exits with 0 while this is so, and with 1 when it has changed.
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
npm install --silent --no-audit --no-fund --prefix . @deno/linux-x64-glibc@2.9.6 >/dev/null
cat >ports.mjs <<'EOF'
import { once } from "node:events";
import { MessageChannel, Worker, isMainThread, parentPort, receiveMessageOnPort, workerData } from "node:worker_threads";
const MESSAGES = 3000;
if (isMainThread) {
  const { port1, port2 } = new MessageChannel();
  const posted = new Int32Array(new SharedArrayBuffer(4));
  const worker = new Worker(new URL(import.meta.url), { workerData: { port: port2, posted }, transferList: [port2] });
  await once(worker, "message");
  for (let number = 1; number <= MESSAGES; number++) {
    port1.postMessage(number);
    Atomics.store(posted, 0, number);
    Atomics.wait(posted, 0, number, 0.3);
  }
  console.log(...(await once(worker, "message")));
  process.exit();
} else {
  const { port, posted } = workerData;
  let [received, missed, reordered] = [0, 0, 0];
  const onMessage = (number) => {
    if (number !== ++received) reordered++;
    if (received === MESSAGES) parentPort.postMessage(`${missed} missed, ${reordered} reordered`);
  };
  port.on("message", onMessage);
  setInterval(() => {
    if (received >= Atomics.load(posted, 0)) return;
    const next = receiveMessageOnPort(port);
    if (next === undefined) missed++;
    else onMessage(next.message);
  }, 1);
  parentPort.postMessage("ready");
}
EOF
in_node=$(node ports.mjs)
in_deno=$(node_modules/@deno/linux-x64-glibc/deno run --allow-read ports.mjs)
echo "Node.js: $in_node; Deno: $in_deno"
[ "$in_node" = "0 missed, 0 reordered" ] && [ "$in_deno" != "$in_node" ]
