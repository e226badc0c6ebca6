import { useState } from "preact/hooks";
import { navigate, pageUrl } from "../router";
import { Checkbox } from "../ui/checkbox";
import { EquivalentCommand } from "../ui/copyable";
import { useFetch } from "../ui/data-hooks";
import { FieldError, Form } from "../ui/form";
import { Notice } from "../ui/notice";
import { PropertyList } from "../ui/property-list";
import { toast } from "../ui/toast";
import { type Variable, updateVariables, variablesPath } from "../variables/requests";
import { followCommands, strictCommand, variableCommands } from "./commands";
import { ProjectNotices } from "./project-notices";
import type { InspectedRepository } from "./repository-form";
import {
  type Project,
  type ProjectVariable,
  checkFollowUpdate,
  setStrict,
  updateFollow,
  withNewSecret,
} from "./requests";
import { VariableField } from "./variable-field";

type Values = ReadonlyMap<string, string>;

function describeVariable({ Required, Default, Source }: ProjectVariable): string {
  if (Source === "cluster") return "Already stored. Leave it empty to keep that value.";
  if (Source) return `If empty, the value in the repository's ${Source} is used, which may be only a sample.`;
  if (Required) return "Required. The build fails until it has a value.";
  if (Default) return `If empty, the default is used, which may be only a sample: ${Default}`;
  return "It has no default.";
}

/** A bare name would also change the variables of that name in the services' own env files. */
function projectKey(name: string, stored: Variable[]): string {
  return stored.some(({ Name, File }) => Name === name && File) ? `.env:${name}` : name;
}

/** Drops the newline after a single line, as `shoal env set NAME < FILE` does. A key needs its last one. */
const trimSingleLine = (value: string): string => value.replace(/^(.*)\n$/, "$1");

function collectValues(
  { project, composeFiles }: InspectedRepository,
  values: Values,
  stored: Variable[],
): Record<string, string> {
  const typed = project.Variables.map(
    ({ Name }) => [projectKey(Name, stored), trimSingleLine(values.get(Name) ?? "")] as const,
  );
  return Object.fromEntries([["COMPOSE_FILE", composeFiles] as const, ...typed].filter(([, value]) => value));
}

async function storeStrict(stack: string, isStrict: boolean): Promise<void> {
  const isStored = await setStrict(stack, isStrict);
  if (isStored || !isStrict) return;
  const remedy = `After the upgrade, run: ${strictCommand(stack, true)}`;
  toast(`Stack ${stack} is not strict, because a manager runs an older release. ${remedy}`, true);
}

async function connect(
  { project, settings, key }: InspectedRepository,
  values: Record<string, string>,
  isStrict: boolean,
): Promise<void> {
  const storeAndFollow = async (): Promise<void> => {
    await checkFollowUpdate(project.Name, settings, project.Current);
    if (Object.keys(values).length) await updateVariables(project.Name, { Set: values });
    await storeStrict(project.Name, isStrict);
    await updateFollow(project.Name, settings, project.Current);
  };
  if (settings.Secret) await withNewSecret(settings.Secret, key, storeAndFollow);
  else await storeAndFollow();
}

/** Attributes an error about a value to its variable. */
function blameVariable(error: Error): never {
  const name = /^the value of (\S+) /.exec(error.message)?.[1];
  throw name ? new FieldError(`Set.${name}`, error.message) : error;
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
  isStrict: boolean;
  onStrictChange: (isStrict: boolean) => void;
  onBack: () => void;
}

export function ProjectForm({ repository, values, onChange, isStrict, onStrictChange, onBack }: Props) {
  const { project, settings } = repository;
  const [showsValues, setShowsValues] = useState(false);
  const [stored, storedError] = useFetch<Variable[]>(variablesPath(project.Name));
  const changed = collectValues(repository, values, stored ?? []);

  const submit = async (): Promise<void> => {
    await connect(repository, changed, isStrict).catch(blameVariable);
    navigate(pageUrl("connect", project.Name, { after: String(project.LastBuild) }));
  };
  return (
    <Form action="Connect and deploy" canSubmit={stored !== null} submit={submit}>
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
      {storedError && <p class="error-text">{storedError}</p>}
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
          hint={describeVariable(variable)}
          isMasked={!showsValues}
          value={values.get(variable.Name) ?? ""}
          onInput={(value) => onChange(variable.Name, value)}
        />
      ))}
      <div>
        <Checkbox label="Strict stack" checked={isStrict} onChange={onStrictChange} />
        <div class="hint">
          Commits and scripts make the careful choice instead of only warning. For example, they neither upgrade a
          database because its tag has moved, nor empty a password.
        </div>
      </div>
      <EquivalentCommand
        lines={[
          ...variableCommands(project.Name, changed),
          strictCommand(project.Name, isStrict),
          ...followCommands(project.Name, settings),
        ]}
      />
    </Form>
  );
}
