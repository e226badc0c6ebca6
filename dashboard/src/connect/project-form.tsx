import { useState } from "preact/hooks";
import { navigate, pageUrl } from "../router";
import { type StrictSetting, strictPath, useStackDetails } from "../stacks/history";
import { Checkbox } from "../ui/checkbox";
import { ConsentNotice, useConsent } from "../ui/consent";
import { EquivalentCommand } from "../ui/copyable";
import { useFetch } from "../ui/data-hooks";
import { Form } from "../ui/form";
import { Notice } from "../ui/notice";
import { PropertyList } from "../ui/property-list";
import { type EnvUpload, importCommand } from "../variables/env-import";
import { type Variable, variablesPath } from "../variables/requests";
import { followCommands, strictCommands, variableCommands } from "./commands";
import { connectStack } from "./connect-stack";
import { EnvFileBox } from "./env-file-box";
import {
  type EnvFileInput,
  type EnvFileInputs,
  blameEnvFile,
  emptyUpload,
  hasContent,
  listEnvFiles,
  useEnvFiles,
} from "./env-files";
import { listSampleHarms, listUndoHarms } from "./harms";
import { ProjectNotices } from "./project-notices";
import type { InspectedRepository } from "./repository-form";
import type { Project } from "./requests";
import { DOTENV, describeVariable, lacksRequiredValue, listSamplePasswords } from "./values";
import { VariableField } from "./variable-field";

type Values = ReadonlyMap<string, string>;

/** A bare name would also change the variables of that name in the services' own env files. */
function projectKey(name: string, namesInFiles: string[]): string {
  return namesInFiles.includes(name) ? `${DOTENV}:${name}` : name;
}

/** Drops the newline after a single line, as `shoal env set NAME < FILE` does. A key needs its last one. */
const trimSingleLine = (value: string): string => value.replace(/^(.*)\n$/, "$1");

function collectValues({ project, composeFiles }: InspectedRepository, values: Values): Map<string, string> {
  const typed = project.Variables.map(({ Name }) => [Name, trimSingleLine(values.get(Name) ?? "")] as const);
  return new Map([["COMPOSE_FILE", composeFiles] as const, ...typed].filter(([, value]) => value));
}

function ExistingStackNotice({ project: { Name, Current } }: { project: Project }) {
  const state = Current ? `already follows ${Current.URL} (${Current.Branch || "default branch"})` : "already exists";
  return (
    <Notice tone="warn">
      Stack {Name} {state}. Connecting replaces its services with those of this project. To run both, go back and enter
      another stack name.
    </Notice>
  );
}

interface Props {
  repository: InspectedRepository;
  values: Values;
  onChange: (name: string, value: string) => void;
  envFiles: EnvFileInputs;
  onEnvFileChange: (name: string, change: Partial<EnvFileInput>) => void;
  isStrict: boolean;
  onStrictChange: (isStrict: boolean) => void;
  onBack: () => void;
}

export function ProjectForm(props: Props) {
  const { repository, values, onChange, envFiles, onEnvFileChange, isStrict, onStrictChange, onBack } = props;
  const { project, settings } = repository;
  const [showsValues, setShowsValues] = useState(false);
  const [stored, storedError] = useFetch<Variable[]>(variablesPath(project.Name));
  const [strictSetting] = useFetch<StrictSetting>(strictPath(project.Name));
  const [followed, followedError] = useStackDetails(project.Current ? [project.Name] : []);

  const files = listEnvFiles(project, envFiles);
  const reading = useEnvFiles(project, envFiles);
  const dotenv = new Map(Object.entries(reading.values.get(DOTENV) ?? {}));
  const typed = collectValues(repository, values);
  const namesInFiles = [
    ...(stored ?? []).filter(({ File }) => File).map(({ Name }) => Name),
    ...[...reading.values.values()].flatMap(Object.keys),
  ];
  const changed = Object.fromEntries([...typed].map(([name, value]) => [projectKey(name, namesInFiles), value]));

  const consent = useConsent([
    ...listUndoHarms(project, followed?.[0]),
    ...listSampleHarms(listSamplePasswords(project, { typed, dotenv })),
  ]);
  const absent = files.filter((file) => project.MissingEnvFiles.includes(file.standsInFor) && !hasContent(file));
  const needed = [
    ...absent.filter(({ isSkipped }) => !isSkipped).map(({ standsInFor }) => standsInFor),
    ...project.Variables.filter((each) => lacksRequiredValue(each, { typed, dotenv })).map(({ Name }) => Name),
  ];
  if (!consent.isGiven) needed.push("a decision on the warning above");
  const isRead = stored !== null && followed !== null && reading.isCurrent && !reading.error;

  const submit = async (): Promise<void> => {
    const uploads: EnvUpload[] = [...reading.uploads, ...absent.map(emptyUpload)];
    await connectStack(repository, { EnvFiles: uploads, Set: changed, Strict: isStrict }).catch((error: unknown) => {
      throw blameEnvFile(error, uploads);
    });
    navigate(pageUrl("connect", project.Name, { after: String(project.LastBuild) }));
  };
  return (
    <Form action="Connect and deploy" canSubmit={isRead && !needed.length} submit={submit}>
      <div class="connect-heading">
        <h2>Stack {project.Name}</h2>
        <button type="button" onClick={onBack}>
          Back
        </button>
      </div>
      <PropertyList
        items={[
          ["Repository", project.Settings.URL],
          ["Branch", project.Settings.Branch || "default branch"],
          ["Compose files", project.Files.join(", ")],
          ["Role", project.CommitRole.Description],
        ]}
      />
      {project.Exists && <ExistingStackNotice project={project} />}
      <ProjectNotices project={project} overrideRemedy={`go back and enter ${project.Files[0]} under Compose files`} />
      {(storedError || followedError) && <p class="error-text">{storedError || followedError}</p>}
      {files.map((file) => (
        <EnvFileBox
          key={file.standsInFor}
          project={project}
          input={file}
          values={reading.values.get(file.standsInFor)}
          error={reading.error}
          onChange={(change) => onEnvFileChange(file.standsInFor, change)}
        />
      ))}
      {dotenv.get("COMPOSE_FILE") && !repository.composeFiles && (
        <Notice tone="warn">
          Your .env sets COMPOSE_FILE, which selects {dotenv.get("COMPOSE_FILE")}. To deploy other files, remove that
          line, or go back and enter them under Compose files.
        </Notice>
      )}
      {project.Variables.length > 0 && (
        <div class="connect-heading">
          <h2>Variables</h2>
          <Checkbox label="Show values" checked={showsValues} onChange={setShowsValues} />
        </div>
      )}
      {project.Variables.map((variable) => (
        <VariableField
          key={variable.Name}
          variable={variable.Name}
          hint={describeVariable(variable, project, dotenv)}
          isMasked={!showsValues}
          value={values.get(variable.Name) ?? ""}
          onInput={(value) => onChange(variable.Name, value)}
        />
      ))}
      <ConsentNotice consent={consent} />
      <div>
        <Checkbox label="Strict stack" checked={isStrict} onChange={onStrictChange} />
        <div class="hint">
          A deploy that would do harm, such as publishing a database or emptying a password, stops until you accept it.
          If you turn this off, deploys and commits go ahead without asking, which suits staging.
        </div>
      </div>
      <EquivalentCommand
        lines={[
          ...files.filter(hasContent).map((file) => importCommand(project.Name, file)),
          ...variableCommands(project.Name, changed),
          ...strictCommands(project.Name, isStrict, strictSetting?.Strict ?? true),
          ...followCommands(project.Name, settings),
        ]}
      />
      {needed.length > 0 && <p class="hint">Still needed: {needed.join(", ")}.</p>}
    </Form>
  );
}
