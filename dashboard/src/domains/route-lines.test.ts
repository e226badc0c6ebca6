import { expect, test } from "vitest";
import { formatRouteLines, suggestPort } from "./route-lines";

test("published ports are reset only if the proxy replaces all of them", () => {
  const format = (...ports: string[]) => formatRouteLines({ key: "web", ports, hasRoutes: false }, "a.example", "80");
  expect(format("80:8000/tcp", "443:8443/tcp")).toContain("!reset");
  expect(format("80:8000/tcp", "2222:22/tcp")).not.toContain("!reset");
  expect(format("8080:80/tcp")).not.toContain("!reset");
  expect(format()).not.toContain("!reset");
});

test("text that YAML would misread is quoted", () => {
  expect(formatRouteLines({ key: "null", ports: [], hasRoutes: false }, "*.example.com", "")).toBe(
    'services:\n  "null":\n    x-shoal:\n      web:\n        - address: "*.example.com"',
  );
});

test("the port behind port 80 is suggested first", () => {
  expect(suggestPort(["2222:22/tcp", "80:3000/tcp"])).toBe("3000");
  expect(suggestPort(["53:53/udp"])).toBe("");
});
