// The web application. Any replica can serve any request.
import { randomUUID } from "node:crypto";
import { createServer } from "node:http";
import { fileURLToPath } from "node:url";
import { EngineError } from "d-engine";
import { createExpressRateLimitStore } from "d-engine/express-rate-limit";
import { createExpressSessionStore } from "d-engine/express-session";
import { createAdapter } from "d-engine/socket.io";
import express from "express";
import { rateLimit } from "express-rate-limit";
import session from "express-session";
import { Server } from "socket.io";
import { engine, orders, ORDER_TTL_MS } from "./engine.js";
import "./jobs.js";

const { NODE_ENV, PORT = "8080", PROXIES = "1", SESSION_SECRET } = process.env;
if (NODE_ENV === "production" && !SESSION_SECRET)
  throw new Error("set SESSION_SECRET to the same value on every replica");

const app = express();
const server = createServer(app);
// How many entries the platform adds to X-Forwarded-For. With too few, all
// clients share one rate limit, and with too many they can choose theirs.
app.set("trust proxy", Number(PROXIES));

app.get("/livez", (_req, res) => {
  res.sendStatus(engine.health().live ? 200 : 503);
});

app.get("/readyz", (_req, res) => {
  const { ready, reasons } = engine.health();
  res.status(ready ? 200 : 503).json({ ready, reasons });
});

const sessions = session({
  store: createExpressSessionStore(engine),
  secret: SESSION_SECRET ?? "for development only",
  resave: false,
  saveUninitialized: false,
  cookie: { maxAge: 86_400_000, sameSite: "strict", secure: "auto" },
});
app.use(express.static(fileURLToPath(new URL("public", import.meta.url))));
app.use(express.json(), sessions);

app.use(
  rateLimit({
    store: createExpressRateLimitStore(engine, { name: "api", tolerance: 0.1 }),
    limit: 300,
    windowMs: 60_000,
  }),
);

const isText = (value) => typeof value === "string" && /^.{1,50}$/.test(value);

// Accepts any name, because passwords are not the subject here.
app.post("/login", (req, res, next) => {
  const user = req.body?.user;
  if (!isText(user)) return void res.sendStatus(400);
  req.session.regenerate((error) => {
    if (error) return next(error);
    req.session.user = user;
    // Saving first ensures that the next request finds the session.
    req.session.save((error) => (error ? next(error) : res.json({ user })));
  });
});

app.use((req, res, next) => (req.session.user ? next() : res.sendStatus(401)));

app.get("/me", (req, res) => {
  res.json({ user: req.session.user, replica: engine.name });
});

app.post("/orders", async (req, res) => {
  const [{ user }, item] = [req.session, req.body?.item];
  if (!isText(item)) return void res.sendStatus(400);
  const id = randomUUID();
  // The order is never stored without its job.
  const value = JSON.stringify({ user, item });
  await engine.txn({
    success: [
      { put: `orders/${id}`, value, ttlMs: ORDER_TTL_MS },
      orders.addOp({ id, user, item }),
    ],
  });
  // Reaches the user's browsers on every replica.
  io.to(`user:${user}`).emit("ordered", { id, item });
  res.status(201).json({ id });
});

app.get("/orders/:id", async (req, res) => {
  const order = (await engine.get(`orders/${req.params.id}`))?.json();
  if (order?.user === req.session.user) res.json(order);
  else res.sendStatus(404);
});

app.use((error, _req, res, next) => {
  const isTransient =
    EngineError.is(error) && (error.isRetryable || error.mayHaveApplied);
  if (isTransient && !res.headersSent) res.sendStatus(503);
  else next(error);
});

// Long polling would need sticky sessions, which few platforms have.
const io = new Server(server, {
  adapter: createAdapter(engine),
  transports: ["websocket"],
});
io.engine.use(sessions);
io.on("connection", (socket) => {
  const { user } = socket.request.session;
  if (user) void socket.join(`user:${user}`);
  else socket.disconnect();
});

// Closes the sockets, and waits for the requests in flight.
engine.onShutdown(() => io.close());
server.listen(Number(PORT), () => console.log(`listening on port ${PORT}`));
