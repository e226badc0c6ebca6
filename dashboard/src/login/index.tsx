import { useEffect, useState } from "preact/hooks";
import { login, refusal } from "../session";
import { leave, provider, type Provider } from "./provider";

/** Renders the login form for `shoald --dashboard`, whose users have a token. */
export function Login() {
  const [failed, setFailed] = useState(refusal.value);
  const [other, setOther] = useState<Provider>();
  const [busy, setBusy] = useState(false);
  useEffect(() => void provider().then(setOther, () => undefined), []); // token login still works if this fails
  const enter = async (event: SubmitEvent): Promise<void> => {
    event.preventDefault();
    const token = new FormData(event.target as HTMLFormElement).get("token");
    setBusy(true);
    setFailed("");
    await login(String(token).trim()).catch((error: Error) => setFailed(error.message));
    setBusy(false);
  };
  return (
    <main class="login">
      <form onSubmit={(event) => void enter(event)}>
        <img src="./icon.svg" width="48" height="48" alt="" />
        <h1>Shoal</h1>
        <label>
          Your token
          <input name="token" type="password" required autoFocus autocomplete="current-password" />
        </label>
        <p class="hint">
          An administrator makes it with <code>shoal user create</code>. The address of <code>shoal dashboard</code> is
          good for one browser: start the command again for another.
        </p>
        {failed && <p role="alert">{failed}</p>}
        <button class="primary" disabled={busy}>
          Log in
        </button>
        {other?.address && (
          <button type="button" onClick={() => void leave(other).catch((error: Error) => setFailed(error.message))}>
            Sign in by {other.name}
          </button>
        )}
      </form>
    </main>
  );
}
