import { useContext, useState } from "preact/hooks";
import { Checkbox } from "../ui/checkbox";
import { type FieldError, FormErrorContext } from "../ui/form";
import { Notice } from "../ui/notice";
import { EnvSourceFields } from "../variables/env-source-fields";
import { type EnvFileInput, envFileField, hasContent } from "./env-files";
import type { Project } from "./requests";
import { DOTENV, type Values } from "./values";

interface Props {
  project: Project;
  input: EnvFileInput;
  /** The variables that the managers found in the file, or else the error. */
  values: Values | undefined;
  error: FieldError | null;
  onChange: (change: Partial<EnvFileInput>) => void;
}

const directoryOf = (file: string): string => file.slice(0, file.lastIndexOf("/") + 1);

/** Returns the env file in whose box the names of an example file are listed. */
function findDescribedFile({ MissingEnvFiles }: Project, example: string): string {
  const neighbor = MissingEnvFiles.find((file) => directoryOf(file) === directoryOf(example));
  return neighbor ?? MissingEnvFiles[0] ?? DOTENV;
}

function ExampleNames({ project, input, values }: Pick<Props, "project" | "input" | "values">) {
  const absent = project.Examples.filter(({ File }) => findDescribedFile(project, File) === input.standsInFor).filter(
    ({ Name }) => !values || !Object.hasOwn(values, Name),
  );
  const files = [...new Set(absent.map(({ File }) => File))];
  const listNames = (file: string): string[] => absent.filter(({ File }) => File === file).map(({ Name }) => Name);
  return (
    <>
      {files.map((file) => (
        <p key={file} class="hint">
          {file} {values ? "also lists" : "lists"} {listNames(file).join(", ")}.
        </p>
      ))}
    </>
  );
}

/** Renders the box for one env file. Unless a service lacks the file, it starts out collapsed. */
export function EnvFileBox({ project, input, values, error, onChange }: Props) {
  const name = input.standsInFor;
  const submitError = useContext(FormErrorContext);
  const isMissing = project.MissingEnvFiles.includes(name);
  const isEmpty = !hasContent(input);
  const [startsOpen] = useState(!isEmpty);
  const names = Object.keys(values ?? {});

  const fields = (
    <section class="connect-section" aria-label={`Env file ${name}`}>
      {isMissing && <h2>Env file {name}</h2>}
      {isMissing && isEmpty && (
        <Notice tone="warn">A service needs {name}, which is not in the repository. Paste or upload it.</Notice>
      )}
      <FormErrorContext.Provider value={error ?? submitError}>
        <EnvSourceFields name={envFileField(name)} source={input} onChange={onChange} />
      </FormErrorContext.Provider>
      {values && <p role="status">{names.length ? `It sets ${names.join(", ")}.` : "It sets no variables."}</p>}
      <ExampleNames project={project} input={input} values={values} />
      {isMissing && isEmpty && (
        <Checkbox
          label={name === DOTENV ? "I have no .env: use the variables below" : `Deploy without ${name}`}
          checked={input.isSkipped}
          onChange={(isSkipped) => onChange({ isSkipped })}
        />
      )}
    </section>
  );
  if (isMissing) return fields;
  return (
    <details class="connect-optional" open={startsOpen || undefined}>
      <summary>Import a .env file</summary>
      {fields}
    </details>
  );
}
