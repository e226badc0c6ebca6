import { useEffect, useState } from "preact/hooks";
import { ApiError, sendJson } from "../api";
import { navigate, pageUrl } from "../router";
import { type FollowSettings, stackPath } from "../stacks/history";
import { EquivalentCommand } from "../ui/copyable";
import { Dialog } from "../ui/dialog";
import { TextField } from "../ui/field";
import { Form } from "../ui/form";
import { Notice } from "../ui/notice";
import { shellCommand } from "../ui/shell";
import { toast } from "../ui/toast";
import { chooseSecretName, followCommands } from "./commands";
import { KeyField } from "./key-field";
import { ProjectNotices } from "./project-notices";
import { type Project, findFreeSecretName, inspectRepository, updateFollow, withNewSecret } from "./requests";

export interface EditProps {
  stack: string;
  /** The settings when the dialog opened. */
  follow: FollowSettings;
  onClose: () => void;
}

export function BranchDialog({ stack, follow, onClose }: EditProps) {
  const [branch, setBranch] = useState(follow.Branch ?? "");
  const [warned, setWarned] = useState<Project | null>(null);
  const settings = { URL: follow.URL, Branch: branch.trim() };
  const isWarned = warned?.Settings.Branch === settings.Branch;

  const submit = async (): Promise<void> => {
    if (!isWarned) {
      const project = await inspectRepository(stack, { Settings: settings, Expected: follow });
      if (project.NewOverrideFile) return setWarned(project);
    }
    await updateFollow(stack, settings, follow);
    toast(`${stack} now follows ${settings.Branch}.`);
    onClose();
    navigate(pageUrl("stacks", stack, "deploys"));
  };
  return (
    <Dialog title={`Change the branch of ${stack}`} onClose={onClose}>
      <Form
        action={isWarned ? "Change branch anyway" : "Change branch"}
        canSubmit={!["", follow.Branch].includes(settings.Branch)}
        submit={submit}
        onCancel={onClose}
      >
        <TextField
          name="Branch"
          label="Branch"
          hint="Its latest commit is deployed immediately. All other settings are kept."
          value={branch}
          onInput={setBranch}
        />
        {warned && isWarned && (
          <ProjectNotices project={warned} overrideRemedy="first store the other files in the variable COMPOSE_FILE" />
        )}
        {warned && isWarned && warned.MissingEnvFiles.length > 0 && (
          <Notice tone="warn">
            The branch lacks {warned.MissingEnvFiles.join(", ")}, which a service needs. Import it on the Variables tab.
          </Notice>
        )}
        <EquivalentCommand lines={followCommands(stack, settings)} />
      </Form>
    </Dialog>
  );
}

/** The server has accepted the credentials, without which the branch cannot be changed. */
function ignoreMissingBranch(error: unknown): void {
  if (!(error instanceof ApiError && error.field === "Branch")) throw error;
}

export function CredentialsDialog({ stack, follow, onClose }: EditProps) {
  const [key, setKey] = useState("");
  const [shownSecret, setShownSecret] = useState(chooseSecretName(stack, [follow.Secret ?? ""]));
  useEffect(() => void findFreeSecretName(stack, follow).then(setShownSecret, () => undefined), []);

  const submit = async (): Promise<void> => {
    await inspectRepository(stack, { Settings: { URL: follow.URL }, Expected: follow, Key: key }).catch(
      ignoreMissingBranch,
    );
    const secret = await findFreeSecretName(stack, follow);
    await withNewSecret(secret, key, () => updateFollow(stack, { URL: follow.URL, Secret: secret }, follow));
    toast(`${stack} now uses secret ${secret}.`);
    onClose();
  };
  return (
    <Dialog title={`New credentials for ${stack}`} onClose={onClose}>
      <Form action="Save" canSubmit={Boolean(key.trim())} submit={submit} onCancel={onClose}>
        <p>The cluster first checks them with {follow.URL}. All other settings are kept.</p>
        <KeyField url={follow.URL} value={key} onInput={setKey} />
        {follow.Secret && (
          <p>Afterward, revoke the old ones and remove the secret {follow.Secret}, unless another stack uses it.</p>
        )}
        <EquivalentCommand lines={followCommands(stack, { URL: follow.URL, Secret: shownSecret })} />
      </Form>
    </Dialog>
  );
}

export function StopDialog({ stack, follow, onClose }: EditProps) {
  const submit = async (): Promise<void> => {
    await sendJson("DELETE", `${stackPath(stack)}/follow`);
    toast(`${stack} no longer follows a repository.`);
    onClose();
  };
  return (
    <Dialog title="Stop following the repository?" onClose={onClose}>
      <Form danger action="Stop following" submit={submit} onCancel={onClose}>
        <p>Stack {stack} keeps running, but new commits are not deployed. Its repository settings are discarded.</p>
        {follow.User && (
          <p>If you connect it again, enter the deploy user {follow.User} again to keep commits restricted.</p>
        )}
        <EquivalentCommand lines={[shellCommand(["shoal", "stack", "follow", "--stop", stack])]} />
      </Form>
    </Dialog>
  );
}
