import { effect, signal } from "@preact/signals";
import { session } from "../session";
import { CopyableText } from "../ui/copyable";
import { Dialog } from "../ui/dialog";
import { ConnectInstructions } from "./connect";
import type { IssuedToken, UserSpec } from "./requests";

/** A new user's token until the admin has saved it. It outlives the page, so that the Back button does not lose it. */
export const unsavedToken = signal<{ user: UserSpec; issued: IssuedToken } | null>(null);

function discardToken(): void {
  unsavedToken.value = null;
}

effect(() => {
  if (!session.value) discardToken();
});

addEventListener("beforeunload", (event) => {
  if (unsavedToken.value) event.preventDefault();
});

export function TokenDialog() {
  if (!unsavedToken.value) return null;
  const { user, issued } = unsavedToken.value;
  return (
    <Dialog title={`Token for ${user.Name}`} wide>
      <p>
        This token is shown only once. Send it to {user.Name} securely. It is valid until {issued.Until.slice(0, 10)}.
      </p>
      <CopyableText label="Token" text={issued.Token} />
      <ConnectInstructions user={user} />
      <div class="actions end">
        <button class="primary" onClick={discardToken}>
          I have saved the token
        </button>
      </div>
    </Dialog>
  );
}
