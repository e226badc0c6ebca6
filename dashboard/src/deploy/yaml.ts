/** Serializes a project as a compose file that parses back to the same data. */

const PLAIN_SCALAR = /^(?!(?:true|false|yes|no|on|off|null|y|n)$)[a-z_./][\w./@-]*(?: [\w./@-]+)*(?::[\w./-]+)*$/i;

function formatScalar(value: unknown): string {
  if (typeof value !== "string") return JSON.stringify(value ?? null);
  return PLAIN_SCALAR.test(value) ? value : JSON.stringify(value);
}

function isEmpty(value: unknown): boolean {
  return typeof value !== "object" || value === null || !Object.keys(value).length;
}

function toYamlLines(value: object, indent: string): string[] {
  const isList = Array.isArray(value);
  return Object.entries(value).flatMap(([key, item]: [string, unknown]) => {
    const head = `${indent}${isList ? "-" : `${PLAIN_SCALAR.test(key) ? key : JSON.stringify(key)}:`}`;
    if (isEmpty(item))
      return [`${head} ${typeof item === "object" && item ? JSON.stringify(item) : formatScalar(item)}`];
    const inner = toYamlLines(item as object, `${indent}  `);
    return isList ? [`${head} ${inner[0]!.trimStart()}`, ...inner.slice(1)] : [head, ...inner];
  });
}

type Project = Record<string, object>;
type Entry = Record<string, unknown>;

const AS_PROJECT_LABEL = "shoal.as-project"; // marks services parsed with `docker compose` semantics
const NO_RESTART_POLICY = JSON.stringify({ condition: "none" });

const without = (entry: Entry, key: string): Entry =>
  Object.fromEntries(Object.entries(entry).filter(([name]) => name !== key));

/** Removes what parsing adds to a service: the `AS_PROJECT_LABEL` label and the default restart policy. */
function stripParserDefaults(service: Entry): Entry {
  const deploy = (service.deploy ?? {}) as Entry;
  const labels = (deploy.labels ?? {}) as Entry;
  if (!(AS_PROJECT_LABEL in labels)) return service;
  const userLabels = without(labels, AS_PROJECT_LABEL);
  const unlabeled = isEmpty(userLabels) ? without(deploy, "labels") : { ...deploy, labels: userLabels };
  const remaining = hasDefaultRestartPolicy(service, deploy) ? without(unlabeled, "restart_policy") : unlabeled;
  return isEmpty(remaining) ? without(service, "deploy") : { ...service, deploy: remaining };
}

/** Returns whether the restart policy is the default for files that specify none. */
function hasDefaultRestartPolicy(service: Entry, deploy: Entry): boolean {
  const restart = service.restart ?? "no";
  return (
    JSON.stringify(deploy.restart_policy) === NO_RESTART_POLICY &&
    (restart === "no" || restart === "" || restart === false) &&
    !String(deploy.mode).endsWith("-job")
  );
}

/** Serializes `project`, which maps section names to their uninterpolated contents. Empty sections are omitted. */
export function toComposeYaml(project: Project, mask = (unmasked: Project) => unmasked): string {
  const services = Object.entries(project.services ?? {}).map(([name, service]) => [
    name,
    stripParserDefaults(service as Entry),
  ]);
  const sections = Object.entries(mask({ ...project, services: Object.fromEntries(services) as object })).sort(
    ([a], [b]) => Number(b === "services") - Number(a === "services"),
  );
  return sections
    .filter(([, section]) => !isEmpty(section))
    .map(([name, section]) => `${toYamlLines({ [name]: section }, "").join("\n")}\n`)
    .join("\n");
}
