/** Pure functions that tell where each variable of the first deploy gets its value, and what is still open. */
import type { Project, ProjectVariable } from "./requests";

export const DOTENV = ".env";
const SECRET_NAME = /PASSWORD|SECRET|(^|_)(PASS|PASSWD|PASSPHRASE|PWD|TOKEN|KEY|SALT)$/i;
const URL_WITH_PASSWORD = /:\/\/[^/\s]*:[^/\s$]+@/;

export type Values = Readonly<Record<string, string>>;

/** What the user has provided. A typed value overrides the one in the user's .env. */
export interface Provided {
  typed: ReadonlyMap<string, string>;
  dotenv: ReadonlyMap<string, string>;
}

const findProvided = (name: string, { typed, dotenv }: Provided): string | undefined =>
  typed.get(name) || dotenv.get(name);

export function lacksRequiredValue(variable: ProjectVariable, provided: Provided): boolean {
  const value = findProvided(variable.Name, provided);
  return Boolean(variable.Required) && (value === undefined ? !variable.Source : !value);
}

function isSample({ Name, Default = "", Source }: ProjectVariable, example: string, provided: Provided): boolean {
  if (!SECRET_NAME.test(Name) && !URL_WITH_PASSWORD.test(example) && !URL_WITH_PASSWORD.test(Default)) return false;
  const value = findProvided(Name, provided);
  if (value) return value === example || value === Default;
  if (value === undefined && Source) return Source === DOTENV;
  return Boolean(Default);
}

/** Returns the variables that look like passwords, and whose values anyone who can read the repository knows. */
export function listSamplePasswords({ Variables, Examples }: Project, provided: Provided): string[] {
  const examples = new Map(Examples.map(({ Name, Value = "" }) => [Name, Value]));
  return Variables.filter((variable) => isSample(variable, examples.get(variable.Name) ?? "", provided)).map(
    ({ Name }) => Name,
  );
}

export function describeVariable(variable: ProjectVariable, project: Project, dotenv: Provided["dotenv"]): string {
  const { Name, Required, Default, Source } = variable;
  if (dotenv.get(Name)) return "Your .env has a value. Leave it empty to use that one.";
  if (!dotenv.has(Name)) {
    if (Source === "cluster") return "Already stored. Leave it empty to keep that value.";
    if (Source) return `If empty, the value in the repository's ${Source} is used, which may be only a sample.`;
  }
  if (Required) return "Required.";
  if (Default) return `If empty, the default is used, which may be only a sample: ${Default}`;

  const example = project.Examples.find((each) => each.Name === Name);
  if (example?.Value) return `${example.File} has this sample, which is not deployed: ${example.Value}`;
  if (example) return `Listed in ${example.File}. It has no default.`;
  return "It has no default.";
}
