/** Adds backup targets with the requests of `shoal volume target add`. */
import { sendJson } from "../api";
import { BACKUPS_PATH } from "../backups/requests";
import { blameField } from "../ui/form";
import { shellCommand } from "../ui/shell";

export const TARGETS_PATH = `${BACKUPS_PATH}/targets`;
const MAY_HOLD_SECRET = /:\/\/.*@|[?=]/; // a password in a URL, a query, or options of an rclone remote

export interface NewTarget {
  name: string;
  repository: string;
  credentials: string; // the text of an env file
  key: string;
}

interface ParsedCredentials {
  Env: string[];
  Warnings: string[];
}

async function parseCredentials({ repository, credentials }: NewTarget): Promise<ParsedCredentials> {
  if (!credentials.trim()) return { Env: [], Warnings: [] };
  const body = { Repository: repository, Text: credentials };
  return sendJson<ParsedCredentials>("POST", `${TARGETS_PATH}/credentials`, body);
}

export interface AddedTarget {
  warnings: string[];
  note: string; // whether the cluster's state is backed up too
}

/** Verifies and stores a target, and returns the server's messages. */
export async function addTarget(target: NewTarget): Promise<AddedTarget> {
  const { Env, Warnings } = await blameField("Env", parseCredentials(target));
  const request = { Name: target.name, Repository: target.repository, Env, Key: target.key, Verify: true };
  const { Warning, Note } = await sendJson<{ Warning: string; Note?: string }>("POST", TARGETS_PATH, request);
  const warnings = Warning ? [...Warnings, `This node cannot use ${target.name} yet: ${Warning}`] : Warnings;
  return { warnings, note: Note ?? "" };
}

/** Verifies and stores changes, and returns the server's warnings. Empty fields keep their values. */
export async function updateTarget(changes: NewTarget, RemoveEnv: readonly string[]): Promise<string[]> {
  const { Env, Warnings } = await blameField("Env", parseCredentials(changes));
  const request = { Name: changes.name, Repository: changes.repository, Env, RemoveEnv, Key: changes.key };
  await sendJson("POST", `${TARGETS_PATH}/update`, request);
  return Warnings;
}

export async function fetchKey(Name: string): Promise<string> {
  const { Key } = await sendJson<{ Key: string }>("POST", `${TARGETS_PATH}/key`, { Name });
  return Key;
}

/** Returns a file name for the key. An unnamed target is listed under its path or URL. */
export const keyFileName = (name: string): string => `${name.replace(/[^\w.-]+/g, "_")}.key`;

export function formatAddCommand({ name, repository, credentials, key }: NewTarget): string {
  const shownName = name || "NAME";
  const shownRepository = !repository || MAY_HOLD_SECRET.test(repository) ? "REPOSITORY" : repository;
  const words = ["shoal", "volume", "target", "add", shownName, shownRepository];
  if (credentials.trim()) words.push("--env-file", `${shownName}.env`);
  if (key) return shellCommand([...words, "--key-file", keyFileName(shownName)]);
  if (credentials.includes("RESTIC_PASSWORD=")) return shellCommand(words); // prints no key
  return `${shellCommand(words)} > ${keyFileName(shownName)}`;
}
