import { useEffect, useState } from "preact/hooks";
import { getJson, sendJson } from "../api";
import { stacks } from "../live";
import { canManage } from "../session";
import { LOCAL_AUTHOR, stackPath } from "../stacks/history";

export interface Variable {
  Name: string;
  /** The env file that it was imported from. */
  File?: string;
  By: string;
  At: string;
  Unapplied?: boolean;
  /** The preview group that defines it. A preview can override it, but not remove it. */
  InheritedFrom?: string;
}

export const variablesPath = (stack: string): string => `${stackPath(stack)}/variables`;

export const variableKey = ({ Name, File }: Variable): string => (File ? `${File}:${Name}` : Name);

/** Returns the key with which an update changes only this variable, and none of the same name in another file. */
export function updateKey(variable: Variable, all: Variable[]): string {
  const isShared = all.some((other) => other !== variable && other.Name === variable.Name);
  return isShared && !variable.File ? `.env:${variable.Name}` : variableKey(variable);
}

/** Returns the values by `variableKey`. */
export async function fetchValues(stack: string): Promise<Record<string, string>> {
  const { Values } = await getJson<{ Values: Record<string, string> }>(`${variablesPath(stack)}/values?files=1`);
  return Values;
}

export const updateVariables = (stack: string, update: { Set?: Record<string, string>; Unset?: string[] }) =>
  sendJson("POST", variablesPath(stack), { ...update, By: LOCAL_AUTHOR });

/** Returns the stored values that a page has to mask, or null until they are loaded. */
export function useStoredValues(stack: string): string[] | null {
  const isReadable = stack !== "" && canManage(stack);
  const [values, setValues] = useState<string[] | null>(isReadable ? null : []);
  useEffect(() => {
    if (!isReadable) return;
    let isCurrent = true;
    // Earlier values stay masked, because the page may still show the previous revision.
    const add = (added: string[]) => isCurrent && setValues((known) => [...new Set([...(known ?? []), ...added])]);
    fetchValues(stack).then(
      (fetched) => add(Object.values(fetched)),
      () => add([]),
    );
    return () => void (isCurrent = false);
  }, [stack, stacks.value.get(stack)?.revision]);
  return values;
}
