import { sendJson } from "../api";
import { session } from "../session";
import { EquivalentCommand } from "../ui/copyable";
import { Dialog } from "../ui/dialog";
import { Form } from "../ui/form";
import { Notice } from "../ui/notice";
import { shellCommand } from "../ui/shell";
import { type IssuedToken, USERS_PATH, type User, type UserSpec } from "./requests";

function listOtherCredentials({ CertificateUntil, CertificateState, NamedTokens = [] }: User): string[] {
  const tokens = NamedTokens.map((name) => `the token “${name}”`);
  const hasCertificate = CertificateState !== "invalid" && Date.parse(CertificateUntil ?? "") > Date.now();
  return hasCertificate ? ["the certificate", ...tokens] : tokens;
}

interface Props {
  user: User;
  onReplaced: (user: UserSpec, issued: IssuedToken) => void;
  onClose: () => void;
}

export function ReplaceTokenDialog({ user, onReplaced, onClose }: Props) {
  const name = user.Spec.Name;
  const action = user.TokenUntil ? "Replace" : "Create";
  const others = listOtherCredentials(user);
  const submit = async (): Promise<void> => {
    const issued = await sendJson<IssuedToken>("POST", `${USERS_PATH}/${encodeURIComponent(user.ID)}/renew`, {});
    onReplaced(user.Spec, issued);
  };
  return (
    <Dialog title={`${action} the token of ${name}?`} onClose={onClose}>
      <Form action={`${action} token`} danger={Boolean(user.TokenUntil)} submit={submit} onCancel={onClose}>
        <p>
          The new token is valid for a year.
          {user.TokenUntil && " The current one stops working immediately, and its browser sessions end."}
        </p>
        {others.length > 0 && (
          <Notice tone="warn">
            These credentials stay valid: {others.join(", ")}. To revoke one, see{" "}
            <code>{shellCommand(["shoal", "user", "tokens", name])}</code>.
          </Notice>
        )}
        {user.TokenUntil && session.value?.user?.name === name && (
          <Notice tone="warn">You are signed in as {name}. Save the new token, and log in again with it.</Notice>
        )}
        <EquivalentCommand lines={[shellCommand(["shoal", "user", "renew", name, "--token"])]} />
      </Form>
    </Dialog>
  );
}
