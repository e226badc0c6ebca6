/** Tracks the env files of the form, which the managers read while the user types, and store with the connection. */
import { useEffect, useState } from "preact/hooks";
import { ApiError } from "../api";
import { FieldError } from "../ui/form";
import { type EnvSource, type EnvUpload, readUpload } from "../variables/env-import";
import { type Project, readEnvFiles } from "./requests";
import { DOTENV, type Values } from "./values";

const READ_DELAY_MS = 400;

/** Holds what the user entered for one env file. `isSkipped` confirms that the services can start without it. */
export interface EnvFileInput extends EnvSource {
  isSkipped: boolean;
}

export type EnvFileInputs = ReadonlyMap<string, Partial<EnvFileInput>>;

interface Reading {
  uploads: EnvUpload[];
  values: ReadonlyMap<string, Values>; // by file
  error: FieldError | null;
}

const NOTHING_READ: Reading = { uploads: [], values: new Map(), error: null };

export const hasContent = ({ file, text }: EnvSource): boolean => Boolean(file || text.trim());
export const envFileField = (file: string): string => `Content:${file}`;

/** Returns .env, to which the others can refer, and then each file that is missing. */
export function listEnvFiles({ MissingEnvFiles, RawEnvFiles }: Project, inputs: EnvFileInputs): EnvFileInput[] {
  return [...new Set([DOTENV, ...MissingEnvFiles])].map((name) => {
    const { text = "", file = null, isSkipped = false } = inputs.get(name) ?? {};
    const isMissing = MissingEnvFiles.includes(name);
    return { text, file, isSkipped: isSkipped && isMissing, standsInFor: name, isRaw: RawEnvFiles.includes(name) };
  });
}

/** A skipped file is stored as an empty one, which a deploy accepts in its place. */
export function emptyUpload({ standsInFor }: EnvSource): EnvUpload {
  return { Content: "", FileName: standsInFor, As: standsInFor, Raw: false };
}

/** Translates the server's EnvFiles.INDEX to the field of that file. */
export function blameEnvFile(error: unknown, uploads: EnvUpload[]): unknown {
  if (!(error instanceof ApiError)) return error;
  const upload = uploads.find((_, index) => error.field === `EnvFiles.${index}`);
  return upload ? new FieldError(envFileField(upload.As), error.message) : error;
}

async function readSources(stack: string, sources: EnvSource[]): Promise<Reading> {
  const uploads: EnvUpload[] = [];
  let current = DOTENV;
  try {
    for (const source of sources) {
      current = source.standsInFor;
      uploads.push(await readUpload(source));
    }
    return { uploads, values: new Map(Object.entries(await readEnvFiles(stack, uploads))), error: null };
  } catch (error) {
    const blamed = blameEnvFile(error, uploads) as Error;
    const namesFile = error instanceof ApiError && blamed instanceof FieldError;
    return { ...NOTHING_READ, error: namesFile ? blamed : new FieldError(envFileField(current), blamed.message) };
  }
}

/** Returns the last reading, and whether it is that of these `inputs`. Only the bytes that were read get stored. */
export function useEnvFiles(project: Project, inputs: EnvFileInputs): Reading & { isCurrent: boolean } {
  const [last, setLast] = useState<{ inputs: EnvFileInputs | null; reading: Reading }>({
    inputs: null,
    reading: NOTHING_READ,
  });
  const sources = listEnvFiles(project, inputs).filter(hasContent);
  useEffect(() => {
    if (!sources.length) return setLast({ inputs, reading: NOTHING_READ });
    let isCurrent = true;
    const read = async (): Promise<void> => {
      const reading = await readSources(project.Name, sources);
      if (isCurrent) setLast({ inputs, reading });
    };
    const timer = setTimeout(() => void read(), READ_DELAY_MS);
    return () => {
      isCurrent = false;
      clearTimeout(timer);
    };
  }, [project, inputs]);
  return { ...last.reading, isCurrent: last.inputs === inputs };
}
