/** Pure functions that hide the values of variables, and the labels that Shoal and Docker add. */

export const MASK = "***";
const MIN_SECRET_LENGTH = 6; // shorter values, such as "1" or "true", occur in other settings by chance
const INTERNAL_LABEL =
  /^(com\.docker\.(stack|compose|swarm)\.|shoal\.(as-project|default-restart|retains-data|volumes-renewed|one-off|project-|build))/;
const NAME_KEYS = new Set(["image", "name", "source", "target"]);

export const isInternalLabel = (name: string): boolean => INTERNAL_LABEL.test(name);

/** Returns the values that are long enough to be recognized in other text, longest first. */
export function recognizableValues(values: readonly string[]): string[] {
  return values.filter((value) => value.length >= MIN_SECRET_LENGTH).sort((a, b) => b.length - a.length);
}

export function maskText(text: string, values: readonly string[]): string {
  return recognizableValues(values).reduce((masked, value) => masked.replaceAll(value, MASK), text);
}

const isEnvironment = (key: string): boolean => key === "Env" || key === "environment";
const isObject = (value: unknown): value is object => typeof value === "object" && value !== null;

function findEnvironmentValues(value: unknown, key = ""): string[] {
  if (!isObject(value)) return [];
  if (!isEnvironment(key)) return Object.entries(value).flatMap(([name, inner]) => findEnvironmentValues(inner, name));
  if (Array.isArray(value)) return value.map((entry) => String(entry).replace(/^[^=]*=?/, ""));
  return Object.values(value).map((inner) => String(inner ?? ""));
}

function maskEnvironment(environment: object): object {
  if (Array.isArray(environment)) return environment.map((entry) => String(entry).replace(/=.+/s, `=${MASK}`));
  return Object.fromEntries(Object.entries(environment).map(([name, value]) => [name, value && MASK]));
}

function maskNode(value: unknown, key: string, secrets: readonly string[]): unknown {
  if (typeof value === "string") return maskText(value, secrets);
  if (!isObject(value)) return value;
  if (isEnvironment(key)) return maskEnvironment(value);
  if (Array.isArray(value)) return value.map((item) => maskNode(item, "", secrets));

  const masked: Record<string, unknown> = {};
  for (const [name, inner] of Object.entries(value)) {
    // POSTGRES_USER=postgres must not hide the image postgres:17.
    const holdsName = NAME_KEYS.has(name.toLowerCase()) && typeof inner === "string";
    if (!isInternalLabel(name)) masked[name] = holdsName ? inner : maskNode(inner, name, secrets);
  }
  return masked;
}

/**
 * Returns a service spec, container config or compose project for display: without internal labels, and with its
 * environment's values and the `stored` ones masked, also where other settings repeat them.
 */
export function maskSettings<T>(settings: T, stored: readonly string[] = []): T {
  return maskNode(settings, "", [...findEnvironmentValues(settings), ...stored]) as T;
}
