import { signal } from "@preact/signals";
import { onAccessLost } from "../access";
import { CopyableText } from "../ui/copyable";
import { Dialog } from "../ui/dialog";
import { ConnectInstructions } from "./connect";
import type { IssuedToken, UserSpec } from "./requests";

/**
 * A new token until the admin has saved it. It outlives the page, so that the Back button does not lose it. The admin's
 * own token also outlives the session, which its replacement ends.
 */
export const unsavedToken = signal<{ user: UserSpec; issued: IssuedToken; isOwn: boolean } | null>(null);

function discardToken(): void {
  unsavedToken.value = null;
}

onAccessLost(() => {
  if (!unsavedToken.value?.isOwn) discardToken();
});

addEventListener("beforeunload", (event) => {
  if (unsavedToken.value) event.preventDefault();
});

export function TokenDialog() {
  if (!unsavedToken.value) return null;
  const { user, issued, isOwn } = unsavedToken.value;
  const token = <CopyableText label="Token" text={issued.Token} />;
  return (
    <Dialog title={`Token for ${user.Name}`} wide>
      <p>
        This token is shown only once. {isOwn ? "Save it, and log in with it." : `Send it to ${user.Name} securely.`} It
        is valid until {issued.Until.slice(0, 10)}.
      </p>
      {isOwn ? token : <ConnectInstructions user={user} token={token} />}
      <div class="actions end">
        <button class="primary" onClick={discardToken}>
          I have saved the token
        </button>
      </div>
    </Dialog>
  );
}
