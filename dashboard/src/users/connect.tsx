import type { ComponentChildren } from "preact";
import { CopyableText } from "../ui/copyable";
import { useFetch } from "../ui/data-hooks";
import { Dialog } from "../ui/dialog";
import { Loading } from "../ui/loading";
import { Notice } from "../ui/notice";
import { DOMAIN_PATH, type DashboardDomain } from "./domain/requests";
import type { UserSpec } from "./requests";
import { useRemoteAccess } from "./use-remote-access";

/** Renders the dashboard's URL, the user's new `token` if there is one, and the commands for a client. */
export function ConnectInstructions({ user, token }: { user: UserSpec; token?: ComponentChildren }) {
  const [domain] = useFetch<DashboardDomain>(DOMAIN_PATH);
  const canUseDashboard = user.Role !== "metrics";
  const url = canUseDashboard && domain?.IsEnabled ? domain.URL : "";
  return (
    <>
      {url && <CopyableText label="Dashboard" text={url} />}
      {token}
      {url && <p>{user.Name} can open this URL in any browser, and log in with the token.</p>}
      {canUseDashboard && domain && !url && (
        <p>To let {user.Name} log in from any browser, set up “Dashboard domain” on this page.</p>
      )}
      <ClientInstructions user={user} isOptional={Boolean(url)} />
    </>
  );
}

/** Renders the commands that connect a user's client. They ask for the token, so they are not secret. */
function ClientInstructions({ user, isOptional }: { user: UserSpec; isOptional: boolean }) {
  const [access, error] = useRemoteAccess(user.Name);
  if (error) return <Notice tone="warn">Cannot show how to connect a client: {error}</Notice>;
  if (!access) return <Loading />;
  const isListening = access.Managers.some(({ State }) => State === "listening");
  if (isOptional && !isListening)
    return <p class="hint">For the command line, a manager must also listen. See “Remote access” on this page.</p>;
  return (
    <>
      {!isListening && (
        <Notice tone="warn">No manager accepts remote connections yet. See “Remote access” on this page.</Notice>
      )}
      {user.Role === "metrics" ? (
        <p>Have Prometheus send the token as a bearer token to /metrics on each manager.</p>
      ) : (
        <>
          <p>
            For the command line, have {user.Name} paste these commands into bash or zsh once. They ask for the token,
            and create a script that runs <code>shoal</code> for this cluster.
          </p>
          <div class="users-commands">
            <CopyableText label="Connect a client" text={access.ConnectCommands ?? ""} />
          </div>
        </>
      )}
    </>
  );
}

export function ConnectDialog({ user, onClose }: { user: UserSpec; onClose: () => void }) {
  return (
    <Dialog title={`Connect as ${user.Name}`} onClose={onClose} wide>
      <ConnectInstructions user={user} />
      <p class="hint">If the token is lost, use “Replace token”.</p>
    </Dialog>
  );
}
