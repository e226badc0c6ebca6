/** API types and pure helpers for the cluster's credentials for external registries. */
import type { Reference } from "../resources/consumers";
import { shellCommand } from "../ui/shell";

export const CREDENTIALS_PATH = "/shoal/v1/cluster/accounts";

export interface RegistryCredential {
  ID: string;
  Spec: { Name: string; Username: string; Helper: string; Variables?: string[]; Shared: boolean };
  Trouble: string;
}

export interface LoginRequest {
  Registry: string;
  Shared: boolean;
  Username?: string;
  Password?: string;
  Helper?: string;
  Env?: string[];
}

const registryOfImage = (image: string): string => /^([^/]*[.:][^/]*|localhost)\//.exec(image)?.[1] ?? "docker.io";

/** Names the services and stacks that need an image of the registry. */
export function listUsersOfRegistry(references: readonly Reference[], registry: string): string[] {
  const matches = references.filter(({ Resource }) => registryOfImage(Resource) === registry);
  return [...new Set(matches.map(({ Name }) => Name))];
}

const EXPORT_LINE = /^export\s+([^=\s]+)=(["']?)(.*)\2$/;

/** Returns the NAME=VALUE entries of an env file. Like `--env-file`, it accepts `export NAME="VALUE"`. */
export function parseEnvLines(text: string): string[] {
  const lines = text.split("\n").map((line) => line.trim());
  return lines.filter((line) => line && !line.startsWith("#")).map((line) => line.replace(EXPORT_LINE, "$1=$3"));
}

/** Returns the command for a request. It reads the password or the variables from a file. */
export function loginCommand({ Registry, Shared, Username, Helper, Env }: LoginRequest): string {
  const words = ["shoal", "registry", "login"];
  if (Shared) words.push("--shared");
  if (Helper === undefined) {
    words.push("--username", Username || "USER", "--password-stdin", Registry || "REGISTRY");
    return `${shellCommand(words)} < password.txt`;
  }
  words.push("--helper", Helper || "NAME");
  if (Env?.length) words.push("--env-file", "helper.env");
  return shellCommand([...words, Registry || "REGISTRY"]);
}
