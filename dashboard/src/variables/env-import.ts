/** Sends an env file to the managers, which read it as `shoal env import` does. */
import { sendJson } from "../api";
import { LOCAL_AUTHOR } from "../stacks/history";
import { FieldError } from "../ui/form";
import { shellCommand } from "../ui/shell";
import { variablesPath } from "./requests";

const MAX_UPLOAD_SIZE = 1 << 20; // MAX_ENV_UPLOAD_SIZE in common/limits.py

/** The form's input. A chosen file takes the place of the text. */
export interface EnvSource {
  text: string;
  file: File | null;
  standsInFor: string;
  isRaw: boolean;
}

export interface EnvUpload {
  Content: string;
  FileName: string;
  As: string;
  Raw: boolean;
}

export interface EnvImportResult {
  File: string;
  Added: string[];
  Changed: string[];
  Unchanged: string[];
  Notes: string[];
}

/** Reads bytes, because the browser would decode UTF-16 and invalid UTF-8 differently from the command. */
export async function readUpload({ text, file, standsInFor, isRaw }: EnvSource): Promise<EnvUpload> {
  const content = (file ?? new Blob([text])).slice(0, MAX_UPLOAD_SIZE + 1); // enough for the server to reject it
  const buffer = await content.arrayBuffer().catch(() => {
    throw new FieldError("Content", "Cannot read the file. If it has changed, remove it and choose it again.");
  });
  const binary = Array.from(new Uint8Array(buffer), (byte) => String.fromCharCode(byte)).join("");
  return { Content: btoa(binary), FileName: file?.name ?? "", As: standsInFor.trim(), Raw: isRaw };
}

export async function sendUpload(stack: string, upload: EnvUpload, isDryRun: boolean): Promise<EnvImportResult> {
  const path = `${variablesPath(stack)}/import?dry-run=${isDryRun}&unique=1`;
  return sendJson<EnvImportResult>("POST", path, { ...upload, By: LOCAL_AUTHOR });
}

export function importCommand(stack: string, { file, standsInFor }: EnvSource): string {
  const words = ["shoal", "env", "import", "-p", stack];
  if (standsInFor.trim()) words.push("--as", standsInFor.trim());
  if (!file) return `${shellCommand(words)} - < FILE`;
  return shellCommand([...words, file.name.replace(/^-/, "./-")]);
}
