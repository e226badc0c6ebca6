import { CopyableText } from "../ui/copyable";
import { Dialog } from "../ui/dialog";
import { Loading } from "../ui/loading";
import { Notice } from "../ui/notice";
import type { UserSpec } from "./requests";
import { useRemoteAccess } from "./use-remote-access";

/** Renders the commands that connect a user's client. They ask for the token, so they are not secret. */
export function ConnectInstructions({ user }: { user: UserSpec }) {
  const [access, error] = useRemoteAccess(user.Name);
  if (error) return <Notice tone="warn">Cannot show how to connect a client: {error}</Notice>;
  if (!access) return <Loading />;
  const isListening = access.Managers.some(({ State }) => State === "listening");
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
            Have {user.Name} paste these commands into bash or zsh once. They ask for the token, and create a script
            that runs <code>shoal</code> for this cluster.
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
      <p class="hint">
        To replace a lost token, run <code>shoal user renew {user.Name} --token</code>.
      </p>
      <div class="actions end">
        <button onClick={onClose}>Close</button>
      </div>
    </Dialog>
  );
}
