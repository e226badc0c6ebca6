/** Serializes a project as a compose file that parses back to the same data. */

const PLAIN = /^(?!(?:true|false|yes|no|on|off|null|y|n)$)[a-z_./][\w./@-]*(?: [\w./@-]+)*(?::[\w./-]+)*$/i;

function scalar(value: unknown): string {
  if (typeof value !== "string") return JSON.stringify(value ?? null);
  const text = value.replaceAll("$", "$$$$"); // escape variable interpolation
  return PLAIN.test(text) ? text : JSON.stringify(text);
}

function isEmpty(value: unknown): boolean {
  return typeof value !== "object" || value === null || !Object.keys(value).length;
}

function lines(value: object, indent: string): string[] {
  const list = Array.isArray(value);
  return Object.entries(value).flatMap(([key, item]: [string, unknown]) => {
    const head = `${indent}${list ? "-" : `${PLAIN.test(key) ? key : JSON.stringify(key)}:`}`;
    if (isEmpty(item)) return [`${head} ${typeof item === "object" && item ? JSON.stringify(item) : scalar(item)}`];
    const inner = lines(item as object, `${indent}  `);
    return list ? [`${head} ${inner[0]!.trimStart()}`, ...inner.slice(1)] : [head, ...inner];
  });
}

type Entry = Record<string, unknown>;

const AS_PROJECT = "shoal.as-project"; // marks services parsed with `docker compose` semantics
const NEVER = JSON.stringify({ condition: "none" });

const without = (entry: Entry, key: string): Entry =>
  Object.fromEntries(Object.entries(entry).filter(([name]) => name !== key));

/** Removes what parsing adds to a service: the `AS_PROJECT` label and the default restart policy. */
function asGiven(service: Entry): Entry {
  const deploy = (service.deploy ?? {}) as Entry;
  const labels = (deploy.labels ?? {}) as Entry;
  if (!(AS_PROJECT in labels)) return service;
  const own = without(labels, AS_PROJECT);
  const found = isEmpty(own) ? without(deploy, "labels") : { ...deploy, labels: own };
  const left = isNever(service, deploy) ? without(found, "restart_policy") : found;
  return isEmpty(left) ? without(service, "deploy") : { ...service, deploy: left };
}

/** Returns whether the restart policy is the default for files that specify none. */
function isNever(service: Entry, deploy: Entry): boolean {
  const short = service.restart ?? "no";
  return (
    JSON.stringify(deploy.restart_policy) === NEVER &&
    (short === "no" || short === "" || short === false) &&
    !String(deploy.mode).endsWith("-job")
  );
}

/** Serializes `project`, which maps section names to their contents. Empty sections are omitted. */
export function compose(project: Record<string, object>): string {
  const services = Object.entries(project.services ?? {}).map(([name, service]) => [name, asGiven(service as Entry)]);
  const order = Object.entries({ ...project, services: Object.fromEntries(services) as object }).sort(
    ([a], [b]) => Number(b === "services") - Number(a === "services"),
  );
  return order
    .filter(([, section]) => !isEmpty(section))
    .map(([name, section]) => `${lines({ [name]: section }, "").join("\n")}\n`)
    .join("\n");
}
