import { expect, test } from "vitest";
import { bytesCodec, healthCheckCodec, durationCodec, commandCodec } from "./codecs";
import { type ServiceSpec, applyEdits, settingFields, uncoveredSettings, formatSetting } from "./fields";

const DIGEST = `@sha256:${"0".repeat(64)}`;
const names = { networks: new Map([["n1", "back"]]), secrets: new Map([["s1", "password"]]), configs: new Map() };
const allFields = settingFields(names);
const spec: ServiceSpec = {
  Name: "web",
  Mode: { Replicated: { Replicas: 2 } },
  TaskTemplate: {
    ContainerSpec: {
      Image: `nginx:1${DIGEST}`,
      Env: ["MODE=fast", "TEXT=two\nlines", "URL=http://a/?b=c"],
      Args: ["sh", "-c", "echo 'it''s' \"$A\"\nexit"],
      Mounts: [{ Type: "volume", Source: "data", Target: "/data", VolumeOptions: { NoCopy: true } }],
      Secrets: [{ SecretID: "s1", SecretName: "password", File: { Name: "pw", UID: "5", GID: "0", Mode: 256 } }],
      Ulimits: [{ Name: "nofile", Soft: 5 }],
    },
    Networks: [{ Target: "n1", Aliases: ["www"] }],
  },
  EndpointSpec: { Ports: [{ Protocol: "tcp", TargetPort: 80, PublishedPort: 8080, PublishMode: "ingress" }] },
};
const path = (title: string): string => allFields.find((field) => field.title === title)!.path;
const text = (title: string): string =>
  formatSetting(
    allFields.find((field) => field.title === title)!,
    spec,
  );
const edit = (texts: Record<string, string>): ServiceSpec =>
  applyEdits(spec, allFields, Object.fromEntries(Object.entries(texts).map(([title, value]) => [path(title), value])));

test("settings are formatted in command-line syntax", () => {
  expect(["Image", "Replicas", "Volumes", "Secrets", "Ports", "Networks"].map(text)).toEqual([
    "nginx:1",
    "2",
    "data:/data",
    "password:pw",
    "8080:80/tcp",
    "back",
  ]);
  expect(uncoveredSettings(spec, allFields)).toEqual([["Ulimits", '[{"Name":"nofile","Soft":5}]']]);
});

test("unchanged text leaves the spec unchanged", () => {
  expect(
    applyEdits(spec, allFields, Object.fromEntries(allFields.map((field) => [field.path, formatSetting(field, spec)]))),
  ).toBe(spec);
});

test("an edit preserves other settings and hidden fields of list entries", () => {
  const after = edit({
    Image: "nginx:2",
    Environment: `${text("Environment")}\nNEW=1`,
    Volumes: `${text("Volumes")}\n/srv/x:/x:ro\ntmpfs:/run`,
    Ports: "",
    "CPU limit": "0.5",
  });
  const { ContainerSpec: before, ...rest } = spec.TaskTemplate;
  expect(after.TaskTemplate.ContainerSpec).toEqual({
    ...before,
    Image: "nginx:2",
    Env: [...(before!["Env"] as string[]), "NEW=1"],
    Mounts: [
      ...(before!["Mounts"] as object[]),
      { Type: "bind", Source: "/srv/x", Target: "/x", ReadOnly: true },
      { Type: "tmpfs", Target: "/run" },
    ],
  });
  expect(after.TaskTemplate).toMatchObject({ ...rest, Resources: { Limits: { NanoCPUs: 5e8 } } });
  expect(after["EndpointSpec"]).toEqual({});
});

test.each([
  ["Environment", "=x"],
  ["Ports", "many"],
  ["Volumes", "data"],
  ["Networks", "none"],
  ["Memory limit", "much"],
  ["Interval", "soon"],
  ["Command", "it's"],
])("%s: invalid input is rejected", (title, invalid) => {
  expect(() => edit({ [title]: invalid })).toThrow(/^(Invalid|Unknown) /);
});

test("codecs round-trip their values", () => {
  const command = ["a b", "", "it's", '"x"', "\\n", "$A", "--x=1", "two\nlines"];
  expect(commandCodec.parse(commandCodec.format(command), undefined)).toEqual(command);
  expect(commandCodec.parse('a "b \\" c"\'d\' e\\ f', undefined)).toEqual(["a", 'b " cd', "e f"]);
  expect([bytesCodec.format(512 << 20), bytesCodec.parse("1.5 GiB", 0), bytesCodec.parse("512M", 0)]).toEqual([
    "512M",
    1.5 * 2 ** 30,
    512 << 20,
  ]);
  expect([durationCodec.format(90e9), durationCodec.parse("1m30s", 0), durationCodec.parse("500ms", 0)]).toEqual([
    "1m30s",
    90e9,
    5e8,
  ]);
  expect(healthCheckCodec.format(["CMD", "curl", "a b"])).toBe("curl 'a b'");
});
