/**
 * Defines the editable service settings, each with its spec path and codec. Editing preserves the rest of the spec. All
 * functions are pure.
 */
import {
  type AnyCodec,
  type Codec,
  bytesCodec,
  healthCheckCodec,
  numberCodec,
  labelsCodec,
  listCodec,
  textCodec,
  assignmentsCodec,
  durationCodec,
  commandCodec,
} from "./codecs";
import { type ObjectNames, configEntry, mountEntry, networkEntry, portEntry, secretEntry } from "./entries";

/** The part of the service spec that the dashboard uses. */
export interface ServiceSpec {
  Name: string;
  TaskTemplate: {
    ForceUpdate?: number;
    Placement?: Record<string, unknown>;
    ContainerSpec?: { Image: string; [key: string]: unknown };
    [key: string]: unknown;
  };
  [key: string]: unknown;
}

export interface SettingField {
  group: string;
  title: string;
  path: string;
  codec: AnyCodec;
  /** A placeholder that shows the syntax in an empty field. */
  example?: string;
  /** The allowed values. "" selects the default. */
  choices?: readonly string[];
  /** Whether the value can span several lines. */
  multiline?: boolean;
}

const [CONTAINER_PATH, TASK_PATH] = ["TaskTemplate.ContainerSpec", "TaskTemplate"];
const HEALTH_PATH = `${CONTAINER_PATH}.Healthcheck`;

/** Strips the pinned digest from an image reference. */
export const stripDigest = (image: string): string => image.replace(/@sha256:[0-9a-f]{64}$/, "");

const imageCodec: Codec<string> = { ...textCodec, format: stripDigest };

/** Returns all editable fields. `names` resolves the object IDs in the spec. */
export function settingFields(names: ObjectNames): SettingField[] {
  const inGroup = (group: string, rows: [string, string, AnyCodec, Partial<SettingField>?][]): SettingField[] =>
    rows.map(([title, path, codec, options]) => ({ group, title, path, codec, ...options }));
  const multiline = { multiline: true };
  return [
    ...inGroup("Container", [
      ["Image", `${CONTAINER_PATH}.Image`, imageCodec],
      ["Replicas", "Mode.Replicated.Replicas", { ...numberCodec(), format: String }],
      ["Command", `${CONTAINER_PATH}.Args`, commandCodec, { ...multiline, example: "serve --port 8080" }],
      ["Entrypoint", `${CONTAINER_PATH}.Command`, commandCodec, { ...multiline, example: "image default" }],
      ["Environment", `${CONTAINER_PATH}.Env`, assignmentsCodec, { ...multiline, example: "NAME=value" }],
      ["User", `${CONTAINER_PATH}.User`, textCodec, { example: "image default" }],
      ["Working directory", `${CONTAINER_PATH}.Dir`, textCodec, { example: "image default" }],
    ]),
    ...inGroup("Storage", [
      [
        "Volumes",
        `${CONTAINER_PATH}.Mounts`,
        listCodec(mountEntry.format, mountEntry.parse),
        { ...multiline, example: "data:/var/lib/data" },
      ],
      ["Secrets", `${CONTAINER_PATH}.Secrets`, listCodec(...secretEntry(names)), { ...multiline, example: "password" }],
      [
        "Configs",
        `${CONTAINER_PATH}.Configs`,
        listCodec(...configEntry(names)),
        { ...multiline, example: "app.conf:/etc/app.conf" },
      ],
    ]),
    ...inGroup("Network", [
      [
        "Ports",
        "EndpointSpec.Ports",
        listCodec(portEntry.format, portEntry.parse),
        { ...multiline, example: "80:8080/tcp" },
      ],
      ["Networks", `${TASK_PATH}.Networks`, listCodec(...networkEntry(names)), { ...multiline, example: "backend" }],
    ]),
    ...inGroup("Resources", [
      ["CPU limit", `${TASK_PATH}.Resources.Limits.NanoCPUs`, numberCodec(1e9), { example: "0.5" }],
      ["Memory limit", `${TASK_PATH}.Resources.Limits.MemoryBytes`, bytesCodec, { example: "512M" }],
      ["CPU reservation", `${TASK_PATH}.Resources.Reservations.NanoCPUs`, numberCodec(1e9), { example: "0.1" }],
      ["Memory reservation", `${TASK_PATH}.Resources.Reservations.MemoryBytes`, bytesCodec, { example: "128M" }],
    ]),
    ...inGroup("Health check", [
      ["Test command", `${HEALTH_PATH}.Test`, healthCheckCodec, { example: "curl -f http://localhost/" }],
      ["Interval", `${HEALTH_PATH}.Interval`, durationCodec, { example: "30s" }],
      ["Timeout", `${HEALTH_PATH}.Timeout`, durationCodec, { example: "30s" }],
      ["Retries", `${HEALTH_PATH}.Retries`, numberCodec(), { example: "3" }],
      ["Start period", `${HEALTH_PATH}.StartPeriod`, durationCodec, { example: "0s" }],
    ]),
    ...inGroup("Placement", [
      [
        "Constraints",
        `${TASK_PATH}.Placement.Constraints`,
        listCodec<string>(String, String),
        { ...multiline, example: "node.labels.disk == ssd" },
      ],
      ["Max replicas per node", `${TASK_PATH}.Placement.MaxReplicas`, numberCodec(), { example: "unlimited" }],
    ]),
    ...inGroup("Restarts and updates", [
      [
        "Restart condition",
        `${TASK_PATH}.RestartPolicy.Condition`,
        textCodec,
        { choices: ["", "any", "on-failure", "none"] },
      ],
      ["Restart delay", `${TASK_PATH}.RestartPolicy.Delay`, durationCodec, { example: "5s" }],
      ["Update parallelism", "UpdateConfig.Parallelism", numberCodec(), { example: "all" }],
      ["Canary tasks", "Canary.Tasks", numberCodec(), { example: "no canary" }],
      ["Promote canary after", "Canary.Quiet", durationCodec, { example: "manual approval" }],
      ["Update delay", "UpdateConfig.Delay", durationCodec, { example: "0s" }],
      ["Update order", "UpdateConfig.Order", textCodec, { choices: ["", "stop-first", "start-first"] }],
      [
        "Update failure action",
        "UpdateConfig.FailureAction",
        textCodec,
        { choices: ["", "pause", "continue", "rollback"] },
      ],
    ]),
    ...inGroup("Labels", [
      ["Labels", "Labels", labelsCodec, { ...multiline, example: "name=value" }],
      ["Container labels", `${CONTAINER_PATH}.Labels`, labelsCodec, { ...multiline, example: "name=value" }],
    ]),
  ];
}

type Tree = Record<string, unknown>;

function getPath(spec: Tree, path: string): unknown {
  return path.split(".").reduce<unknown>((node, name) => (node as Tree | undefined)?.[name], spec);
}

function setPath(spec: Tree, [name = "", ...rest]: string[], value: unknown): Tree {
  const { [name]: before, ...siblings } = spec;
  const after = rest.length ? setPath((before ?? {}) as Tree, rest, value) : value;
  return after === undefined ? siblings : { ...siblings, [name]: after };
}

/** Returns a setting as text, or "" if it is unset. */
export function formatSetting({ path, codec }: SettingField, spec: ServiceSpec): string {
  const value = getPath(spec, path);
  return value === undefined || value === null ? "" : codec.format(value);
}

/** Returns whether a field applies to the service's mode. Only replicated services have a replica count. */
export const appliesToMode = ({ path }: SettingField, spec: ServiceSpec): boolean =>
  !path.startsWith("Mode.") || getPath(spec, path.replace(/\.\w+$/, "")) !== undefined;

/** Returns a copy of `spec` with the settings whose text has changed. */
export function applyEdits(
  spec: ServiceSpec,
  fields: readonly SettingField[],
  texts: Readonly<Record<string, string>>,
): ServiceSpec {
  return fields.reduce<ServiceSpec>((updated, field) => {
    const text = texts[field.path];
    if (text === undefined || text === formatSetting(field, spec)) return updated;
    const value = field.codec.parse(text.trim(), getPath(spec, field.path));
    return setPath(updated, field.path.split("."), value) as ServiceSpec;
  }, spec);
}

/** Returns the paths and values in `spec` that no field in `fields` covers. */
export function uncoveredSettings(spec: ServiceSpec, fields: readonly SettingField[]): [string, string][] {
  const covered = new Set(["Name", `${TASK_PATH}.ForceUpdate`, ...fields.map(({ path }) => path)]);
  const result: [string, string][] = [];
  const visit = (value: unknown, path: string): void => {
    if (covered.has(path) || value === null || value === "" || value === 0 || value === false) return;
    if (typeof value === "object" && !Array.isArray(value))
      for (const [name, inner] of Object.entries(value as Tree)) visit(inner, path ? `${path}.${name}` : name);
    else if (!Array.isArray(value) || value.length)
      result.push([
        path.replace(/^(TaskTemplate\.)?(ContainerSpec\.)?/, ""),
        typeof value === "string" ? value : JSON.stringify(value),
      ]);
  };
  visit(spec, "");
  return result;
}
