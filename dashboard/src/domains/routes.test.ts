import { expect, test } from "vitest";
import {
  type Route,
  routeHealth,
  nodeRoutingErrors,
  formatExpiry,
  describeIssuer,
  formatRouteSettings,
  routeErrors,
} from "./routes";

const shop: Route = {
  Address: "shop.example.com/admin",
  URL: "https://shop.example.com/admin",
  Service: "shop_web",
  ServiceID: "s1",
  Port: 80,
  Shown: "https://shop.example.com/admin",
  Troubles: [],
  Nodes: {},
  Steps: {},
  Settings: {},
  Down: false,
  Pending: false,
  Until: "2026-03-01T00:00:00Z",
  Certificate: { Issuer: "Let's Encrypt (R11)", Since: "", Until: "2026-03-01T00:00:00Z", Renewal: null },
};

test("node errors are reported once, not for each route", () => {
  const reason = "container web has port 80";
  const route = {
    ...shop,
    Troubles: ["no task runs", `node b: ${reason}`, `node a: ${reason}`],
    Nodes: { b: reason, a: reason },
  };
  const Steps = { [`node b: ${reason}`]: "stop the container" };
  expect(routeErrors(route)).toEqual(["no task runs"]);
  expect(nodeRoutingErrors([{ ...route, Steps }, route, shop])).toEqual([
    { nodes: ["b", "a"], reason, fix: "stop the container" },
  ]);
});

test("a route is down only if the managers report that", () => {
  const label = (overrides: Partial<Route>) => routeHealth({ ...shop, Troubles: ["something"], ...overrides }).label;
  expect(routeHealth(shop).tone).toBe("good");
  expect(label({ Troubles: [], Settings: { Maintenance: true } })).toBe("in maintenance");
  expect(label({ Down: true })).toBe("down");
  expect(label({ Until: null })).toBe("needs attention");
  expect(label({ Until: null, Pending: true })).toBe("starting");
});

test("a certificate shows its issuer and expiry", () => {
  const now = Date.parse("2026-02-01T00:00:00Z") / 1000;
  expect([describeIssuer(shop), formatExpiry(shop, now)]).toEqual(["Let's Encrypt (R11)", "in 28 days"]);
  expect(formatExpiry(shop, now + 30 * 86400)).toBe("2 days ago");
  const none = { ...shop, Certificate: null, Until: null };
  expect(describeIssuer(none)).toBe("none yet");
  expect(describeIssuer({ ...none, Address: "web.shop.localhost" })).toBe("issued by the node");
  expect(describeIssuer({ ...none, Settings: { TLS: "passthrough" } })).toBe("TLS passthrough");
});

test("settings use their compose file keys", () => {
  const selected = {
    MaxBody: 10 << 20,
    Timeout: 30e9,
    Strip: true,
    Allow: ["10.0.0.0/8", "::1"],
    Headers: { "X-A": "b" },
  };
  expect(formatRouteSettings({ ...shop, Settings: selected })).toBe(
    "max_body: 10M, timeout: 30s, strip, allow: 10.0.0.0/8 ::1, headers: X-A=b",
  );
});
