import { expect, test } from "vitest";
import {
  type Plan,
  listComposeErrors,
  changedFields,
  changedSteps,
  summarizePlan,
  formatFieldValue,
  maskValues,
} from "./steps";
import { withRunningImages } from "./running-images";
import { toComposeYaml } from "./yaml";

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

test("a plan lists only changed objects, with services last", () => {
  expect(changedSteps(plan).map((step) => step.Name)).toEqual(["shop_default", "shop_web"]);
  expect(summarizePlan(plan)).toBe("1 to create, 1 to update; 2 running tasks restart.");
  expect(summarizePlan({ ...plan, Steps: [] })).toBe("No changes: shop already matches the compose file.");
});

test("an unchanged service that has exited is rerun", () => {
  const rerun = { Kind: "service", Name: "init", Action: "keep", Restarts: 1 };
  expect(changedSteps({ ...plan, Steps: [rerun] })).toEqual([{ ...rerun, Action: "again" }]);
  expect(summarizePlan({ ...plan, Steps: [rerun] })).toBe("1 to rerun; no running task restarts.");
});

test("a service step prefers the human-readable fields", () => {
  const step = { Kind: "service", Name: "x", Action: "create", Fields: [{ Name: "ports.80.Type" }] };
  expect(changedFields(step)).toHaveLength(1);
  expect(changedFields({ ...step, Shown: [{ Name: "ports", New: "8080:80" }] })).toEqual([
    { Name: "ports", New: "8080:80" },
  ]);
});

test("a renamed field is displayed under its current name", () => {
  const Fields = [{ Name: "x-shoal.one_by_one", DisplayName: "x-shoal.ordered_start" }];
  expect(changedFields({ Kind: "service", Name: "x", Action: "update", Fields })[0]?.Name).toBe(
    "x-shoal.ordered_start",
  );
});

test("environment values are masked, also where a command repeats them", () => {
  const Fields = [
    { Name: "environment.PASSWORD", New: "hunter22" },
    { Name: "command", Old: "serve", New: "serve -p hunter22" },
    { Name: "image", Old: "a", New: "b" },
  ];
  const masked = maskValues({
    ...plan,
    Steps: [{ Kind: "service", Name: "x", Action: "update", Fields, Shown: Fields }],
  });
  expect(JSON.stringify(masked)).not.toContain("hunter22");
  expect(changedFields(masked.Steps[0]!).map(({ Old, New }) => [Old, New])).toEqual([
    ["", "***"],
    ["serve", "serve -p ***"],
    ["a", "b"],
  ]);
});

test("field values are escaped and digests are shortened", () => {
  expect(formatFieldValue(`web:1@sha256:${"ab".repeat(32)}`)).toBe("web:1@abababababab");
  expect(formatFieldValue("a\u001b[1m")).toBe("a\\x1b[1m");
  expect(formatFieldValue(undefined)).toBe("none");
});

test("compose errors carry their line numbers", () => {
  const problems = [
    { file: "compose.yaml", line: 7, text: "a.b: no" },
    { file: "other.yaml", line: 3, text: "c" },
  ];
  expect(listComposeErrors({ message: "reworded", problems })).toEqual([
    { line: 7, text: "a.b: no" },
    { line: 0, text: "other.yaml, line 3: c" },
  ]);
  expect(listComposeErrors({ message: "a\nb", problems: [] })).toEqual([
    { line: 0, text: "a" },
    { line: 0, text: "b" },
  ]);
});

test("a project serializes to a compose file", () => {
  const project = {
    networks: {},
    configs: { site: { content: "a: b\n" } },
    services: {
      web: {
        image: "nginx:1.27",
        command: ["sh", "-c", "echo $$HOME # it"],
        environment: { A: "1", B: null, on: "no" },
        volumes: [{ type: "volume", source: "data" }],
        deploy: { replicas: 2 },
        tmpfs: [],
      },
    },
  };
  expect(toComposeYaml(project)).toBe(`services:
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

test("defaults added by the parser are omitted from the compose file", () => {
  const projectLabel = { "shoal.as-project": "true" };
  const never = { condition: "none" };
  const serialize = (service: object): string => toComposeYaml({ services: { a: service } });
  expect(serialize({ image: "a", deploy: { labels: projectLabel, restart_policy: never } })).toBe(
    serialize({ image: "a" }),
  );
  const customized = { deploy: { labels: { ...projectLabel, team: "a" }, restart_policy: { condition: "any" } } };
  expect(serialize(customized)).toBe(
    serialize({ deploy: { labels: { team: "a" }, restart_policy: { condition: "any" } } }),
  );
  const always = { restart: "always", deploy: { restart_policy: never } };
  expect(serialize({ ...always, deploy: { ...always.deploy, labels: projectLabel } })).toBe(serialize(always));
  const stack = { deploy: { restart_policy: never } }; // `docker stack deploy` semantics
  expect(serialize(stack)).toContain("condition: none");
});

test("a service keeps the image that it runs, unless the file names another or always pulls", () => {
  const specs = ["same", "edited", "pulls", "removed"].map((key) => ({
    Name: `shop_${key}`,
    Labels: { "com.docker.stack.image": "app" },
    TaskTemplate: { ContainerSpec: { Image: "app:latest@sha256:1" } },
  }));
  const services = {
    same: { image: "app" },
    edited: { image: "app:2" },
    pulls: { image: "app", pull_policy: "always" },
  };
  const { Images } = withRunningImages("shop", { Project: { services } }, specs);
  expect(Images).toEqual({ same: { Digest: "sha256:1", Platforms: [] } });
});
