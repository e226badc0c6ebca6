import { useState } from "preact/hooks";
import { sendJson } from "../api";
import { session } from "../session";
import { ConsentNotice, useConsent } from "../ui/consent";
import { EquivalentCommand } from "../ui/copyable";
import { Dialog } from "../ui/dialog";
import { Form } from "../ui/form";
import { Notice } from "../ui/notice";
import { shellCommand } from "../ui/shell";
import { toast } from "../ui/toast";
import { ACCESS_FLAGS, AccessFields, type AccessInput, repeatFlag, toUserSpec } from "./access-fields";
import { useLastAdminHarms } from "./last-admin";
import { USERS_PATH, type User, type UserSpec } from "./requests";

type UserUpdate = Partial<Omit<UserSpec, "Name">>;

/** Returns only the changed fields, so that the update keeps another admin's changes to the others. */
function findChanges(before: UserSpec, after: UserSpec): UserUpdate {
  const changes: UserUpdate = {};
  if (after.Role !== before.Role) changes.Role = after.Role;
  if (after.Role !== "deploy") return changes;
  if (after.Stacks.join() !== before.Stacks.join()) changes.Stacks = after.Stacks;
  if (after.Web.join() !== before.Web.join()) changes.Web = after.Web;
  return changes;
}

function updateCommand(name: string, { Role, Stacks = [], Web }: UserUpdate, isForced: boolean): string {
  const role = Role ? ["--role", Role] : [];
  const domains = Web?.length === 0 ? [""] : (Web ?? []);
  const grants = [...repeatFlag("--stack", Stacks), ...repeatFlag("--web", domains)];
  return shellCommand(["shoal", "user", "update", name, ...role, ...grants, ...(isForced ? ["--yes"] : [])]);
}

export function EditUserDialog({ user, onClose }: { user: User; onClose: () => void }) {
  const { Name: name, Role, Stacks, Web } = user.Spec;
  const [access, setAccess] = useState<AccessInput>({ role: Role, stacks: Stacks.join(", "), domains: Web.join(", ") });
  const edited = toUserSpec(name, access);
  const changes = findChanges(user.Spec, edited);
  const hasChanges = Object.keys(changes).length > 0;
  const changesOwnRole = session.value?.user?.name === name && changes.Role !== undefined;
  const lostStacks = edited.Role === "admin" ? [] : Stacks.filter((stack) => !edited.Stacks.includes(stack));
  const lastAdminHarms = useLastAdminHarms(user);
  const consent = useConsent(changes.Role ? lastAdminHarms : []);
  const isForced = consent.harms.length > 0;
  const submit = async (): Promise<void> => {
    await sendJson("POST", `${USERS_PATH}/${encodeURIComponent(user.ID)}/update${isForced ? "?force=1" : ""}`, changes);
    toast(`Updated ${name}.`);
    onClose();
  };
  return (
    <Dialog title={`Edit ${name}`} onClose={onClose}>
      <Form
        flags={ACCESS_FLAGS}
        action="Save"
        canSubmit={hasChanges && consent.isGiven}
        submit={submit}
        onCancel={onClose}
      >
        {user.Issuer && <p>The user's groups at {user.Issuer} decide the role and the stacks.</p>}
        <AccessFields value={access} onInput={setAccess} onlyDomains={Boolean(user.Issuer)} />
        {(changes.Role || changes.Stacks) && <p class="hint">The user's open logs and terminals are closed.</p>}
        {lostStacks.length > 0 && (
          <Notice tone="warn">
            {name} can no longer deploy {lostStacks.join(", ")}. A stack that follows a repository as this user stops
            deploying new commits.
          </Notice>
        )}
        {changesOwnRole && <Notice tone="warn">You are signed in as {name}, and will lose access to this page.</Notice>}
        <ConsentNotice consent={consent} />
        {hasChanges && <EquivalentCommand lines={[updateCommand(name, changes, isForced)]} />}
      </Form>
    </Dialog>
  );
}
