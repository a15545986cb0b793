import assert from "node:assert/strict";
import { test } from "node:test";
import { resolveServeOptions } from "../serve-options.ts";
import { corsHeaders } from "./cors.ts";

test("CORS is off by default, and an origin must match exactly", () => {
  assert.deepEqual(corsHeaders("https://a.test", resolveServeOptions({}).http!.allowedOrigins), {});
  for (const origin of [undefined, "null", "http://a.test", "https://a.test:1", "https://a.test.example"])
    assert.deepEqual(corsHeaders(origin, ["https://a.test"]), { vary: "origin" });
  assert.equal(corsHeaders("https://a.test", ["*"])["access-control-allow-origin"], "*");
});

test("an allowed origin that no browser sends, or that every page can send, is rejected", () => {
  resolveServeOptions({ http: { allowedOrigins: ["*", "https://a.test", "http://[::1]:3000", "capacitor://localhost"] } });
  const origins = ["null", "a.test", "a.test:1", "https://a.test/", "https://a.test:443", "https://*.a.test", "file://", 1];
  for (const allowedOrigins of [...origins.map((origin) => [origin]), "https://a.test"] as never[])
    assert.throws(() => resolveServeOptions({ http: { allowedOrigins } }), /http\.allowedOrigins: /);
});

test("a switch of serve() must be a boolean, because the string false would turn it on", () => {
  for (const options of [{ http: "false" }, { http: { gateway: "false" } }, { http: { allowedHosts: "a.test" } }] as never[])
    assert.throws(() => resolveServeOptions(options), { code: "INVALID_ARGUMENT" });
});
