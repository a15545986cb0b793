/** The web application. Any replica can serve any request. */
import { fileURLToPath } from "node:url";
import { EngineError, type Client } from "d-engine";
import { createExpressRateLimitStore } from "d-engine/express-rate-limit";
import { createExpressSessionStore } from "d-engine/express-session";
import express, { type ErrorRequestHandler, type Express } from "express";
import { rateLimit } from "express-rate-limit";
import session from "express-session";
import { startJobs } from "./jobs.ts";

declare module "express-session" {
  interface SessionData {
    user: string;
    exportIds: string[];
  }
}

const PUBLIC = new URL("public", import.meta.url);

export function createApp(
  engine: Client,
  name: string,
  secret: string,
): Express {
  const exports = startJobs(engine, name);
  const app = express();
  app.use(express.static(fileURLToPath(PUBLIC)), express.json());

  app.use(
    session({
      store: createExpressSessionStore(engine),
      secret,
      resave: false,
      saveUninitialized: false,
      rolling: true,
      cookie: { maxAge: 3_600_000, sameSite: "strict", secure: "auto" },
    }),
  );

  app.get("/api/state", async (req, res) => {
    const { user, exportIds = [] } = req.session;
    const report = (await engine.get("report/latest"))?.json();
    res.json({ servedBy: name, user, exportIds, report });
  });

  app.post("/api/login", (req, res, next) => {
    const user: unknown = req.body?.user;
    if (typeof user !== "string" || !/^\S.{0,29}$/.test(user))
      return void res.sendStatus(400);
    req.session.regenerate((error) => {
      if (error) return next(error);
      req.session.user = user;
      // Saving first ensures that the next request finds the session.
      req.session.save((error) => (error ? next(error) : res.json({})));
    });
  });

  app.use("/api", (req, res, next) => {
    if (req.session.user === undefined) res.sendStatus(401);
    else next();
  });

  app.post("/api/logout", (req, res, next) => {
    req.session.destroy((error) => (error ? next(error) : res.json({})));
  });

  const limitExports = rateLimit({
    store: createExpressRateLimitStore(engine, { name: "exports" }),
    limit: 3,
    windowMs: 60_000,
    keyGenerator: (req) => req.session.user!,
  });

  app.post("/api/exports", limitExports, async (req, res, next) => {
    const year = new Date().getFullYear() - 1;
    // Visitors kill replicas, so an interruption is not the job's fault.
    const { id } = await exports.add({ year }, { maxStalls: 20 });
    req.session.exportIds = [id, ...(req.session.exportIds ?? [])].slice(0, 4);
    req.session.save((error) => (error ? next(error) : res.json({ id })));
  });

  app.param("id", (req, res, next, id: string) => {
    if (req.session.exportIds?.includes(id)) next();
    else res.sendStatus(404);
  });

  app.get("/api/exports/:id/events", async (req, res) => {
    const closed = new AbortController();
    res.on("close", () => closed.abort());
    // By default, nginx buffers a response, and ends it after a silent minute.
    res.type("text/event-stream").set("x-accel-buffering", "no");
    const ping = setInterval(
      () => res.writableEnded || res.write(":\n\n"),
      15_000,
    );
    res.on("close", () => clearInterval(ping));
    const jobs = exports.watchJob(req.params.id, { signal: closed.signal });
    for await (const { state, progress, addedAt } of jobs)
      res.write(`data: ${JSON.stringify({ state, progress, addedAt })}\n\n`);
    res.end();
  });

  app.get("/api/exports/:id/file", async (req, res) => {
    const csv = (await exports.get(req.params.id))?.result;
    if (csv === undefined) res.sendStatus(404);
    else res.attachment("orders.csv").send(csv);
  });

  app.delete("/api/exports/:id", async (req, res) => {
    res.json({ canceled: await exports.cancel(req.params.id) });
  });

  return app.use(onError);
}

const onError: ErrorRequestHandler = (error, _req, res, next) => {
  if (!EngineError.is(error)) next(error);
  // The page reconnects to an event stream that has ended early.
  else if (res.headersSent || res.closed) res.end();
  else if (error.isRetryable || error.mayHaveApplied) res.sendStatus(503);
  else next(error);
};
