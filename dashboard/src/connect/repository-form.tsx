import { useState } from "preact/hooks";
import type { FollowSettings } from "../stacks/history";
import { Checkbox } from "../ui/checkbox";
import { TextField } from "../ui/field";
import { FieldError, Form } from "../ui/form";
import { isSshUrl } from "./commands";
import { KeyField } from "./key-field";
import { NoComposeFile } from "./no-compose-file";
import { type Project, findFreeSecretName, inspectRepository } from "./requests";

export const EMPTY_DRAFT = {
  URL: "",
  token: "",
  sshKey: "",
  Branch: "",
  Path: "",
  ComposeFiles: "",
  Name: "",
  User: "",
  isAdmin: false,
};

type Draft = typeof EMPTY_DRAFT;
type TextKey = Exclude<keyof Draft, "isAdmin">;

/** The settings with which the repository was read, and its project. */
export interface InspectedRepository {
  settings: FollowSettings;
  key: string;
  composeFiles: string;
  project: Project;
}

/** The two are kept apart, so that editing the URL never sends a private key as a token. */
const keyFieldOf = (draft: Draft): TextKey => (isSshUrl(draft.URL) ? "sshKey" : "token");

async function inspectDraft(draft: Draft): Promise<InspectedRepository> {
  const settings: FollowSettings = {
    URL: draft.URL.trim(),
    Branch: draft.Branch.trim(),
    Path: draft.Path.trim(),
    User: draft.User.trim(),
  };
  if (draft.isAdmin && !settings.User) settings.Role = "admin";
  const key = draft[keyFieldOf(draft)].trim();
  const composeFiles = draft.ComposeFiles.trim();

  const project = await inspectRepository(draft.Name.trim(), {
    Settings: settings,
    Key: key,
    ComposeFiles: composeFiles,
  });
  const Secret = key && (await findFreeSecretName(project.Name, project.Current));
  return { settings: { ...settings, Secret }, key, composeFiles, project };
}

interface Props {
  draft: Draft;
  onChange: (changes: Partial<Draft>) => void;
  onInspected: (repository: InspectedRepository) => void;
}

export function RepositoryForm({ draft, onChange, onInspected }: Props) {
  const [unusable, setUnusable] = useState<Project | null>(null);
  const submit = async (): Promise<void> => {
    setUnusable(null);
    const repository = await inspectDraft(draft);
    const { Files, ProjectError, ProjectErrorField } = repository.project;
    if (Files.length) return onInspected(repository);
    setUnusable(repository.project);
    throw new FieldError(ProjectErrorField, ProjectError);
  };
  const bind = (name: TextKey) => ({
    name,
    value: draft[name],
    onInput: (value: string) => onChange({ [name]: value }),
  });
  return (
    <Form
      flags={{ "--user": "Deploy user", "--admin": "Admin role" }}
      action="Continue"
      canSubmit={Boolean(draft.URL.trim())}
      submit={submit}
    >
      <p>
        The cluster builds and deploys each new commit of a branch. Only the URL is required, and this step stores
        nothing.
      </p>
      <TextField {...bind("URL")} label="Repository URL" placeholder="https://git.example.com/shop.git" />
      <KeyField {...bind(keyFieldOf(draft))} url={draft.URL} />
      <div class="connect-columns">
        <TextField {...bind("Branch")} label="Branch" hint="Default: the repository's default branch." />
        <TextField {...bind("Path")} label="Path" hint="A directory or compose file. Default: the root." />
      </div>
      <TextField
        {...bind("ComposeFiles")}
        label="Compose files"
        hint="To deploy several files, list them as in compose.yaml:compose.production.yaml."
      />
      {unusable && (
        <NoComposeFile
          project={unusable}
          entered={draft.ComposeFiles}
          onSelect={(ComposeFiles) => onChange({ ComposeFiles, Path: "" })} // the found paths start at the root
        />
      )}
      <div class="connect-columns">
        <TextField {...bind("Name")} label="Stack name" hint="Default: the project's name." />
        <TextField {...bind("User")} label="Deploy user" hint="Limits commits to this user's permissions." />
      </div>
      {!draft.User.trim() && (
        <div>
          <Checkbox label="Admin role" checked={draft.isAdmin} onChange={(isAdmin) => onChange({ isAdmin })} />
          <div class="hint">
            For a project that needs a node's files, devices or network. Anyone who can push to the branch then controls
            the cluster.
          </div>
        </div>
      )}
    </Form>
  );
}
