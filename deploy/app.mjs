// A minimal application that embeds the engine. D_ENGINE_* variables configure it; without any, it runs alone.
import { createServer } from "node:http";
import { Engine } from "d-engine";

let engine = undefined;

async function respond({ method, url }) {
  // While the engine opens, the process is live but not ready.
  if (url === "/livez") return [engine?.health().live === false ? 503 : 200];
  if (engine === undefined) return [503];
  if (url === "/readyz") return [engine.health().ready ? 200 : 503];
  if (method === "POST" && url === "/visits") return [200, `${await engine.increment("visits")}\n`];
  return [404];
}

const server = createServer((request, response) => {
  respond(request).then(
    ([status, body]) => response.writeHead(status).end(body),
    (error) => response.writeHead(503).end(`${error.message}\n`),
  );
}).listen(Number(process.env.PORT ?? 8080), process.env.HOST);

// With discovery, this waits for the cluster, and the log says why.
const log = (record) => record.level === "debug" || console.log(JSON.stringify(record));
engine = await Engine.open({ log, handleSignals: true });
engine.onShutdown(server);
engine.schedule("tasks/report", "* * * * *", () => console.log(`${engine.name} runs this minute's report`));
