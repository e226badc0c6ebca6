/**
 * Defines the editable service settings, each with its spec path and codec. Editing preserves the rest of the spec. All
 * functions are pure.
 */
import { type AnyCodec, type Codec, bytes, check, figure, labels, lines, plain, settings, time, words } from "./codecs";
import { type Names, config, mount, network, port, secret } from "./entries";

/** The part of the service spec that the dashboard uses. */
export interface Spec {
  Name: string;
  TaskTemplate: {
    ForceUpdate?: number;
    Placement?: Record<string, unknown>;
    ContainerSpec?: { Image: string; [key: string]: unknown };
    [key: string]: unknown;
  };
  [key: string]: unknown;
}

export interface Field {
  group: string;
  title: string;
  path: string;
  codec: AnyCodec;
  /** A placeholder that shows the syntax in an empty field. */
  example?: string;
  /** The allowed values. "" selects the default. */
  choices?: readonly string[];
  /** Whether the value can span several lines. */
  long?: boolean;
}

const [CONTAINER, TASK] = ["TaskTemplate.ContainerSpec", "TaskTemplate"];
const HEALTH = `${CONTAINER}.Healthcheck`;

/** Strips the pinned digest from an image reference. */
export const plainImage = (image: string): string => image.replace(/@sha256:[0-9a-f]{64}$/, "");

const image: Codec<string> = { ...plain, show: plainImage };

/** Returns all editable fields. `names` resolves the object IDs in the spec. */
export function fields(names: Names): Field[] {
  const of = (group: string, all: [string, string, AnyCodec, Partial<Field>?][]): Field[] =>
    all.map(([title, path, codec, more]) => ({ group, title, path, codec, ...more }));
  const long = { long: true };
  return [
    ...of("Program", [
      ["Image", `${CONTAINER}.Image`, image],
      ["Tasks", "Mode.Replicated.Replicas", { ...figure(), show: String }],
      ["Command", `${CONTAINER}.Args`, words, { ...long, example: "serve --port 8080" }],
      ["Entrypoint", `${CONTAINER}.Command`, words, { ...long, example: "the image's" }],
      ["Environment", `${CONTAINER}.Env`, settings, { ...long, example: "NAME=value" }],
      ["User", `${CONTAINER}.User`, plain, { example: "the image's" }],
      ["Working folder", `${CONTAINER}.Dir`, plain, { example: "the image's" }],
    ]),
    ...of("Files", [
      ["Volumes", `${CONTAINER}.Mounts`, lines(mount.show, mount.read), { ...long, example: "data:/var/lib/data" }],
      ["Secrets", `${CONTAINER}.Secrets`, lines(...secret(names)), { ...long, example: "password" }],
      ["Configs", `${CONTAINER}.Configs`, lines(...config(names)), { ...long, example: "app.conf:/etc/app.conf" }],
    ]),
    ...of("Network", [
      ["Ports", "EndpointSpec.Ports", lines(port.show, port.read), { ...long, example: "80:8080/tcp" }],
      ["Networks", `${TASK}.Networks`, lines(...network(names)), { ...long, example: "a network's name" }],
    ]),
    ...of("Limits", [
      ["Cores at most", `${TASK}.Resources.Limits.NanoCPUs`, figure(1e9), { example: "0.5" }],
      ["Memory at most", `${TASK}.Resources.Limits.MemoryBytes`, bytes, { example: "512M" }],
      ["Cores reserved", `${TASK}.Resources.Reservations.NanoCPUs`, figure(1e9), { example: "0.1" }],
      ["Memory reserved", `${TASK}.Resources.Reservations.MemoryBytes`, bytes, { example: "128M" }],
    ]),
    ...of("Health check", [
      ["Health command", `${HEALTH}.Test`, check, { example: "curl -f http://localhost/" }],
      ["Every", `${HEALTH}.Interval`, time, { example: "30s" }],
      ["Fails after", `${HEALTH}.Timeout`, time, { example: "30s" }],
      ["Failures in a row", `${HEALTH}.Retries`, figure(), { example: "3" }],
      ["Time to start", `${HEALTH}.StartPeriod`, time, { example: "0s" }],
    ]),
    ...of("Nodes", [
      [
        "Constraints",
        `${TASK}.Placement.Constraints`,
        lines<string>(String, String),
        { ...long, example: "node.labels.disk == ssd" },
      ],
      ["Tasks on one node at most", `${TASK}.Placement.MaxReplicas`, figure(), { example: "any number" }],
    ]),
    ...of("Restarts and updates", [
      ["Restart", `${TASK}.RestartPolicy.Condition`, plain, { choices: ["", "any", "on-failure", "none"] }],
      ["Pause before a restart", `${TASK}.RestartPolicy.Delay`, time, { example: "5s" }],
      ["Updated at a time", "UpdateConfig.Parallelism", figure(), { example: "all" }],
      ["Updated first", "Canary.Tasks", figure(), { example: "none: all follow at once" }],
      ["The others follow after", "Canary.Quiet", time, { example: "approval" }],
      ["Pause between updates", "UpdateConfig.Delay", time, { example: "0s" }],
      ["Order of an update", "UpdateConfig.Order", plain, { choices: ["", "stop-first", "start-first"] }],
      ["If an update fails", "UpdateConfig.FailureAction", plain, { choices: ["", "pause", "continue", "rollback"] }],
    ]),
    ...of("Labels", [
      ["Labels", "Labels", labels, { ...long, example: "name=value" }],
      ["Labels of containers", `${CONTAINER}.Labels`, labels, { ...long, example: "name=value" }],
    ]),
  ];
}

type Tree = Record<string, unknown>;

function at(spec: Tree, path: string): unknown {
  return path.split(".").reduce<unknown>((found, name) => (found as Tree | undefined)?.[name], spec);
}

function put(spec: Tree, [name = "", ...rest]: string[], value: unknown): Tree {
  const { [name]: before, ...others } = spec;
  const after = rest.length ? put((before ?? {}) as Tree, rest, value) : value;
  return after === undefined ? others : { ...others, [name]: after };
}

/** Returns a setting as text, or "" if it is unset. */
export function written({ path, codec }: Field, spec: Spec): string {
  const value = at(spec, path);
  return value === undefined || value === null ? "" : codec.show(value);
}

/** Returns whether a field applies to the service's mode. Only replicated services have a replica count. */
export const applies = ({ path }: Field, spec: Spec): boolean =>
  !path.startsWith("Mode.") || at(spec, path.replace(/\.\w+$/, "")) !== undefined;

/** Returns a copy of `spec` with the settings whose text has changed. */
export function edited(spec: Spec, all: readonly Field[], texts: Readonly<Record<string, string>>): Spec {
  return all.reduce<Spec>((found, field) => {
    const text = texts[field.path];
    if (text === undefined || text === written(field, spec)) return found;
    const value = field.codec.read(text.trim(), at(spec, field.path));
    return put(found, field.path.split("."), value) as Spec;
  }, spec);
}

/** Returns the paths and values in `spec` that no field in `all` covers. */
export function others(spec: Spec, all: readonly Field[]): [string, string][] {
  const known = new Set(["Name", `${TASK}.ForceUpdate`, ...all.map(({ path }) => path)]);
  const found: [string, string][] = [];
  const look = (value: unknown, path: string): void => {
    if (known.has(path) || value === null || value === "" || value === 0 || value === false) return;
    if (typeof value === "object" && !Array.isArray(value))
      for (const [name, inner] of Object.entries(value as Tree)) look(inner, path ? `${path}.${name}` : name);
    else if (!Array.isArray(value) || value.length)
      found.push([
        path.replace(/^(TaskTemplate\.)?(ContainerSpec\.)?/, ""),
        typeof value === "string" ? value : JSON.stringify(value),
      ]);
  };
  look(spec, "");
  return found;
}
