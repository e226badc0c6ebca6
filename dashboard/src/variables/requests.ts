import { useRef } from "preact/hooks";
import { getJson, isRejection, sendJson } from "../api";
import { stacks } from "../live";
import { canManage } from "../session";
import { LOCAL_AUTHOR, stackPath } from "../stacks/history";
import { useLoader } from "../ui/data-hooks";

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

/** Fails if the stack has a variable of that name. */
export const createVariable = (stack: string, name: string, value: string): Promise<void> =>
  sendJson("POST", `${variablesPath(stack)}?create=1`, { Set: { [name]: value }, By: LOCAL_AUTHOR });

/** Fails if the stack is deployed. */
export const removeUndeployedVariables = (stack: string, keys: string[]): Promise<void> =>
  sendJson("POST", `${variablesPath(stack)}?undeployed=1`, { Unset: keys, By: LOCAL_AUTHOR });

const NO_VALUES: string[] = [];

/** A stack that does not exist yet has no values. After any other failure, the page must not show unmasked text. */
function ignoreRejection(error: unknown): Record<string, string> {
  if (isRejection(error)) return {};
  throw error;
}

/** Returns the stored values that a page has to mask, or null until they are loaded. */
export function useStoredValues(stack: string): string[] | null {
  const isReadable = stack !== "" && canManage(stack);
  const known = useRef(new Set<string>()); // earlier values stay masked, because the page may still show their revision
  const load = async (): Promise<string[]> => {
    for (const value of Object.values(await fetchValues(stack).catch(ignoreRejection))) known.current.add(value);
    return [...known.current];
  };
  const key = `${stack} ${stacks.value.get(stack)?.revision}`;
  const [values] = useLoader(isReadable ? key : null, load, { isSnapshot: true }); // each read is audited
  return isReadable ? values : NO_VALUES;
}
