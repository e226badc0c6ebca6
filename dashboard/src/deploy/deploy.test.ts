import { expect, test } from "vitest";
import { type Plan, faults, fields, steps, summary, value } from "./steps";
import { compose } from "./yaml";

const plan: Plan = {
  Name: "shop",
  Revision: 2,
  Changed: true,
  Notes: [],
  Steps: [
    {
      Kind: "service",
      Name: "shop_web",
      Action: "update",
      Fields: [{ Name: "image", Old: "a", New: "b" }],
      Restarts: 2,
    },
    { Kind: "service", Name: "shop_db", Action: "keep" },
    { Kind: "network", Name: "shop_default", Action: "create" },
  ],
};

test("a plan is told by what changes, services last", () => {
  expect(steps(plan).map((step) => step.Name)).toEqual(["shop_default", "shop_web"]);
  expect(summary(plan)).toBe("1 to create, 1 to change; 2 running tasks restart.");
  expect(summary({ ...plan, Steps: [] })).toBe("Nothing changes: shop is as the file says.");
});

test("what has ended runs again", () => {
  const again = { Kind: "service", Name: "init", Action: "keep", Restarts: 1 };
  expect(steps({ ...plan, Steps: [again] })).toEqual([{ ...again, Action: "again" }]);
  expect(summary({ ...plan, Steps: [again] })).toBe("1 to run again; no running task restarts.");
});

test("a service is told in the managers' words", () => {
  const step = { Kind: "service", Name: "x", Action: "create", Fields: [{ Name: "ports.80.Type" }] };
  expect(fields(step)).toHaveLength(1);
  expect(fields({ ...step, Shown: [{ Name: "ports", New: "8080:80" }] })).toEqual([{ Name: "ports", New: "8080:80" }]);
});

test("values are text, with short digests", () => {
  expect(value(`web:1@sha256:${"ab".repeat(32)}`)).toBe("web:1@abababababab");
  expect(value("a\u001b[1m")).toBe("a\\x1b[1m");
  expect(value(undefined)).toBe("none");
});

test("faults know their lines", () => {
  expect(faults("compose.yaml, line 7: a.b: no\ncompose.yaml: c\ncompose.yaml, line 3, is no YAML\nother")).toEqual([
    { line: 7, text: "a.b: no" },
    { line: 0, text: "c" },
    { line: 3, text: "is no YAML" },
    { line: 0, text: "other" },
  ]);
});

test("a project is written as a compose file", () => {
  const project = {
    networks: {},
    configs: { site: { content: "a: b\n" } },
    services: {
      web: {
        image: "nginx:1.27",
        command: ["sh", "-c", "echo $HOME # it"],
        environment: { A: "1", B: null, on: "no" },
        volumes: [{ type: "volume", source: "data" }],
        deploy: { replicas: 2 },
        tmpfs: [],
      },
    },
  };
  expect(compose(project)).toBe(`services:
  web:
    image: nginx:1.27
    command:
      - sh
      - "-c"
      - "echo $$HOME # it"
    environment:
      A: "1"
      B: null
      "on": "no"
    volumes:
      - type: volume
        source: data
    deploy:
      replicas: 2
    tmpfs: []

configs:
  site:
    content: "a: b\\n"
`);
});

test("what reading a file adds is not in the file", () => {
  const mark = { "shoal.as-project": "true" };
  const never = { condition: "none" };
  const written = (service: object): string => compose({ services: { a: service } });
  expect(written({ image: "a", deploy: { labels: mark, restart_policy: never } })).toBe(written({ image: "a" }));
  const own = { deploy: { labels: { ...mark, team: "a" }, restart_policy: { condition: "any" } } };
  expect(written(own)).toBe(written({ deploy: { labels: { team: "a" }, restart_policy: { condition: "any" } } }));
  const always = { restart: "always", deploy: { restart_policy: never } };
  expect(written({ ...always, deploy: { ...always.deploy, labels: mark } })).toBe(written(always));
  const stack = { deploy: { restart_policy: never } }; // `docker stack deploy` semantics
  expect(written(stack)).toContain("condition: none");
});
