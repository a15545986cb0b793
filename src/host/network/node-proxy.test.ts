import assert from "node:assert/strict";
import { test } from "node:test";
import { proxyFor } from "./node-proxy.ts";

test("NO_PROXY matches domains, ports, addresses and CIDR ranges, and loopback is never proxied", () => {
  const isProxied = (url: string, bypass: string): boolean =>
    proxyFor(new URL(url), { https: "proxy:3128", bypass }) !== undefined;
  for (const bypass of ["*", "a.example.com", "x, EXAMPLE.com", ".example.com", "*.example.com", "example.com:443"])
    assert.equal(isProxied("https://a.example.com", bypass), false, bypass);
  for (const bypass of ["", ",", "ample.com", "example.com:8443", "b.example.com", "10.0.0.0/8"])
    assert.equal(isProxied("https://a.example.com", bypass), true, bypass);
  assert.deepEqual(
    ["10.96.0.0/12", "10.96.0.1", "10.0.0.0/16", "0.1", "10.0.0.0/99", "::/0"].map((bypass) =>
      isProxied("https://10.96.0.1", bypass),
    ),
    [false, false, true, true, true, true],
  );
  for (const bypass of ["fd00::1", "[fd00::1]:443", "fd00::/8"])
    assert.equal(isProxied("https://[fd00::1]", bypass), false, bypass);
  assert.deepEqual([isProxied("https://localhost", ""), isProxied("http://a.example.com", "")], [false, false]);
  assert.throws(() => proxyFor(new URL("https://a.test"), { https: "socks5://ann:secret@proxy" }), /^(?!.*secret).*HTTPS_PROXY/);
});
