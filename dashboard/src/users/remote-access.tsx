import { useState } from "preact/hooks";
import type { Health } from "../health";
import { Loading } from "../ui/loading";
import { Notice } from "../ui/notice";
import { Table } from "../ui/table";
import { isNarrow } from "../ui/viewport";
import { EnableRemoteAccessDialog } from "./enable";
import type { ManagerListener, RemoteAccess } from "./requests";
import { useRemoteAccess } from "./use-remote-access";

const STATES: Record<ManagerListener["State"], Pick<Health, "tone" | "label">> = {
  disabled: { tone: "off", label: "Disabled" },
  starting: { tone: "busy", label: "Starting" },
  listening: { tone: "good", label: "Listening" },
  failed: { tone: "bad", label: "Not listening" },
  unknown: { tone: "warn", label: "Unknown" },
};

function listenerHealth({ State, Reason, Host }: ManagerListener): Health {
  const needsAddress = isNarrow.value && State === "listening"; // a phone has no space for that column
  return { ...STATES[State], reason: needsAddress ? Host : Reason };
}

/** Shows the state that each manager reports for its TCP API, which can differ from the cluster's setting. */
export function RemoteAccessSection() {
  const [access, error, reload] = useRemoteAccess();
  const [edited, setEdited] = useState<RemoteAccess | null>(null);
  const closeDialog = (): void => {
    setEdited(null);
    void reload();
  };
  return (
    <section class="users-access" aria-label="Remote access">
      <div class="section-header">
        <h2>Remote access</h2>
        {access && (
          <button onClick={() => setEdited(access)}>{access.IsEnabled ? "Change port" : "Enable remote access"}</button>
        )}
      </div>
      <p class="hint">Users can connect to a manager that is listening, if your firewalls allow its port.</p>
      {error && <Notice tone="warn">{error}</Notice>}
      {!error && !access && <Loading />}
      {access && (
        <Table
          label="Managers"
          rows={access.Managers}
          rowKey={({ ID }) => ID}
          columns={[
            { title: "Manager", cell: ({ Name }) => Name },
            { title: "Address", cell: ({ Host, State }) => (State === "disabled" ? "–" : Host), minViewport: "half" },
            { title: "Status", status: listenerHealth },
          ]}
        />
      )}
      {access?.IsEnabled && (
        <p class="hint">
          To turn remote access off, run <code>shoal cluster api disable</code>.
        </p>
      )}
      {edited && <EnableRemoteAccessDialog access={edited} onClose={closeDialog} />}
    </section>
  );
}
