import { sendJson } from "../api";
import { session } from "../session";
import { ConsentNotice, useConsent } from "../ui/consent";
import { EquivalentCommand } from "../ui/copyable";
import { Dialog } from "../ui/dialog";
import { Form } from "../ui/form";
import { Notice } from "../ui/notice";
import { shellCommand } from "../ui/shell";
import { toast } from "../ui/toast";
import { useLastAdminHarms } from "./last-admin";
import { USERS_PATH, type User } from "./requests";

export function RemoveUserDialog({ user, onClose }: { user: User; onClose: () => void }) {
  const name = user.Spec.Name;
  const consent = useConsent(useLastAdminHarms(user));
  const isForced = consent.harms.length > 0;
  const submit = async (): Promise<void> => {
    await sendJson("DELETE", `${USERS_PATH}/${encodeURIComponent(user.ID)}${isForced ? "?force=1" : ""}`);
    toast(`Removed ${name}.`);
    onClose();
  };
  return (
    <Dialog title={`Remove ${name}?`} onClose={onClose}>
      <Form action="Remove" danger canSubmit={consent.isGiven} submit={submit} onCancel={onClose}>
        <p>The user's tokens and certificate stop working immediately. Services that the user deployed keep running.</p>
        {user.Spec.Role === "deploy" && <p>Stacks that follow a repository as this user stop deploying new commits.</p>}
        {user.Issuer && <p>The user can sign in again unless you also remove their groups at {user.Issuer}.</p>}
        {session.value?.user?.name === name && <Notice tone="warn">You are signed in as {name}.</Notice>}
        <ConsentNotice consent={consent} />
        <EquivalentCommand lines={[shellCommand(["shoal", "user", "rm", name, ...(isForced ? ["--yes"] : [])])]} />
      </Form>
    </Dialog>
  );
}
