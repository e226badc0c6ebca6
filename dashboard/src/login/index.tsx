import { useEffect, useState } from "preact/hooks";
import { login, loginNotice } from "../session";
import { ActionButton, useWork } from "../ui/action-button";
import { TokenDialog } from "../users/token";
import { startOidcLogin, fetchProvider, type OidcProvider } from "./oidc";

/** Renders the login form of a dashboard that the cluster serves. */
export function Login() {
  const [error, setError] = useState(loginNotice.value);
  const [provider, setProvider] = useState<OidcProvider>();
  const [isWorking, start] = useWork();
  useEffect(() => void fetchProvider().then(setProvider, () => undefined), []); // token login still works if this fails
  const submit = async (event: SubmitEvent): Promise<void> => {
    event.preventDefault();
    const token = new FormData(event.target as HTMLFormElement).get("token");
    setError("");
    await start(() => login(String(token).trim()).catch((error: Error) => setError(error.message)));
  };
  return (
    <main class="login">
      <form method="post" onSubmit={(event) => void submit(event)}>
        <img src="./icon.svg" width="48" height="48" alt="" />
        <h1>Shoal</h1>
        <label>
          Access token
          <input name="token" type="password" required autoFocus autocomplete="off" />
        </label>
        <p class="hint">
          An admin can create a token on the Users page, or with <code>shoal user create</code>.
          {location.protocol === "http:" && (
            <>
              {" "}
              The URL that <code>shoal dashboard</code> prints works in one browser only. Run the command again to use
              another.
            </>
          )}
        </p>
        {error && <p role="alert">{error}</p>}
        <button class="primary" disabled={isWorking}>
          Log in
        </button>
        {provider?.address && (
          <ActionButton onClick={() => startOidcLogin(provider).catch((error: Error) => setError(error.message))}>
            Sign in with {provider.name}
          </ActionButton>
        )}
      </form>
      <TokenDialog />
    </main>
  );
}
