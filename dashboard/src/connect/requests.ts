/** The requests that connect a repository and edit a followed stack. The managers decide which settings are kept. */
import { ApiError, getJson, sendJson } from "../api";
import { canCall } from "../session";
import { type CommitRole, type FollowSettings, LOCAL_AUTHOR, stackPath } from "../stacks/history";
import { encodeBase64 } from "../ui/base64";
import { blameField } from "../ui/form";
import type { EnvUpload } from "../variables/env-import";
import { chooseSecretName } from "./commands";

export interface ProjectVariable {
  Name: string;
  Required?: boolean;
  Default?: string;
  Source?: string; // "cluster" or ".env" if it has a value there
}

export interface FoundDockerfile {
  Directory: string;
  Port?: number;
}

export interface Project {
  Name: string;
  Exists: boolean;
  Current: FollowSettings | null;
  Settings: FollowSettings;
  CommitRole: CommitRole;
  LastBuild: number;
  Files: string[];
  NewOverrideFile: string;
  Variables: ProjectVariable[];
  MissingEnvFiles: string[];
  ProjectError: string;
  ProjectErrorField: string;
  RawEnvFiles: string[];
  Examples: { File: string; Name: string; Value?: string }[];
  FoundComposeFiles: string[];
  Dockerfile: FoundDockerfile | null;
}

/** What a stack gets before its first deploy. */
export interface StackSetup {
  EnvFiles: EnvUpload[];
  Set: Record<string, string>;
  Strict: boolean;
}

interface Inspection {
  Settings: FollowSettings;
  Expected?: FollowSettings;
  Key?: string;
  ComposeFiles?: string;
}

export const canFollow = (): boolean => canCall("POST /shoal/v1/cluster/stacks/{name}/follow");

/** Fetches the repository, and stores nothing. If `stack` is empty, the managers choose it. */
export function inspectRepository(stack: string, inspection: Inspection): Promise<Project> {
  const path = `${stackPath(stack || "unnamed")}/follow/name?variables=1`;
  return sendJson("POST", path, { ...inspection, FindsName: !stack });
}

/** Returns the variables by file, and stores nothing. */
export async function readEnvFiles(stack: string, files: EnvUpload[]): Promise<Record<string, Record<string, string>>> {
  const path = `${stackPath(stack)}/follow/connect?dry-run=1`;
  const { Values } = await sendJson<{ Values: Record<string, Record<string, string>> }>("POST", path, {
    EnvFiles: files,
  });
  return Values;
}

/** Stores `setup` and does the same as `updateFollow`, in one transaction. */
export function sendConnection(
  stack: string,
  settings: FollowSettings,
  expected: FollowSettings | null,
  setup: StackSetup,
): Promise<void> {
  const body = { ...setup, Settings: settings, Expected: expected, By: LOCAL_AUTHOR };
  return sendJson("POST", `${stackPath(stack)}/follow/connect`, body);
}

/** Changes the non-empty `settings`, provided that the stack still has the `expected` ones. */
export function updateFollow(stack: string, settings: FollowSettings, expected: FollowSettings | null): Promise<void> {
  return sendJson("POST", `${stackPath(stack)}/follow/settings`, { Settings: settings, Expected: expected });
}

export async function findFreeSecretName(stack: string, current: FollowSettings | null): Promise<string> {
  const secrets = await getJson<{ Spec: { Name: string } }[]>("/secrets");
  // The current secret may be deleted. Its name would leave the settings unchanged, which undoes a rollback.
  return chooseSecretName(stack, [...secrets.map(({ Spec }) => Spec.Name), current?.Secret ?? ""]);
}

/** Creates a secret for `use`, and removes it if that is rejected. It is in no stack, so deploy users cannot mount it. */
export async function withNewSecret(name: string, key: string, use: () => Promise<void>): Promise<void> {
  const spec = { Name: name, Data: encodeBase64(new TextEncoder().encode(key)) };
  const { ID } = await blameField("Key", sendJson<{ ID: string }>("POST", "/secrets/create", spec));
  try {
    await use();
  } catch (error) {
    // After any other failure, the stack may be using the secret.
    const isRejected = error instanceof ApiError && error.status >= 400 && error.status < 500;
    if (isRejected) await sendJson("DELETE", `/secrets/${ID}`).catch(() => undefined);
    throw error;
  }
}
