/** The commands that do the same as the forms. They read tokens and values from files, and so contain no secret. */
import type { FollowSettings } from "../stacks/history";
import { shellCommand } from "../ui/shell";

const MAX_PREFIX_LENGTH = 48; // a secret's name has at most 64 characters

export const isSshUrl = (url: string): boolean => /^(ssh:\/\/|[^/:]+@[^/]+:)/.test(url.trim());

/** The user name of an HTTPS URL can be a token. */
const hideLogin = (url: string): string => url.replace(/^(https?:\/\/)[^/]*@/, "$1NAME@");

export function chooseSecretName(stack: string, taken: readonly string[]): string {
  const first = `${stack.slice(0, MAX_PREFIX_LENGTH)}-git-token`;
  let name = first;
  for (let number = 2; taken.includes(name); number++) name = `${first}-${number}`;
  return name;
}

export function followCommands(stack: string, { URL, Branch, Path, User, Secret, Role }: FollowSettings): string[] {
  const flags = Object.entries({ "--branch": Branch, "--path": Path, "--user": User, "--secret": Secret });
  const words = flags.flatMap(([flag, value]) => (value ? [flag, value] : []));
  if (Role === "admin") words.push("--admin");
  const follow = shellCommand(["shoal", "stack", "follow", "-p", stack, ...words, hideLogin(URL)]);
  if (!Secret) return [follow];
  return [shellCommand(["shoal", "secret", "create", Secret, isSshUrl(URL) ? "deploy-key" : "token.txt"]), follow];
}

/** Returns no command if the stack already has the setting. */
export function strictCommands(stack: string, isStrict: boolean, wasStrict: boolean): string[] {
  if (isStrict === wasStrict) return [];
  return [shellCommand(["shoal", "stack", "strict", isStrict ? "on" : "off", stack])];
}

export function variableCommands(stack: string, values: Record<string, string>): string[] {
  const set = ["shoal", "env", "set", "-p", stack];
  return Object.entries(values).map(([name, value]) => {
    if (name.replace(".env:", "") === "COMPOSE_FILE") return shellCommand([...set, `${name}=${value}`]);
    return `${shellCommand([...set, name])} < ${shellCommand([`${name.replace(".env:", "")}.txt`])}`;
  });
}
