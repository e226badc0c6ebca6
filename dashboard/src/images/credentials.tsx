import { useState } from "preact/hooks";
import { getJson, sendJson } from "../api";
import { type Reference, referencesPath } from "../resources/consumers";
import { ActionButton } from "../ui/action-button";
import { useFetch } from "../ui/data-hooks";
import { askConfirmation } from "../ui/dialog";
import { Loading } from "../ui/loading";
import { Table } from "../ui/table";
import { runWithToast } from "../ui/toast";
import { isNarrow } from "../ui/viewport";
import { CredentialsDialog } from "./credentials-dialog";
import { CREDENTIALS_PATH, type RegistryCredential, listUsersOfRegistry } from "./login";

/** Lists the cluster's credentials for external registries and whether each registry accepts them. Admins only. */
export function RegistryCredentials() {
  const [credentials, error, reload] = useFetch<RegistryCredential[]>(CREDENTIALS_PATH);
  const [edited, setEdited] = useState<string | null>(null); // the registry in the dialog

  const remove = async (registry: string): Promise<void> => {
    const references = await getJson<Reference[]>(referencesPath("image")).catch(() => null);
    const users = references ? listUsersOfRegistry(references, registry) : ["some services"];
    const harms = users.length
      ? [`New tasks of ${users.join(", ")} may fail on nodes that have not pulled their image.`]
      : [];
    const text = users.length ? "Running tasks are not affected." : "No service uses an image of this registry.";
    const nameToType = users.length ? registry : "";
    const title = `Remove the credentials for ${registry}?`;
    if (!(await askConfirmation({ title, text, harms, nameToType, action: "Remove", danger: true }))) return;
    const path = `${CREDENTIALS_PATH}/${encodeURIComponent(registry)}`;
    await runWithToast(() => sendJson("DELETE", path), `Removed the credentials for ${registry}.`);
    await reload();
  };
  const close = (): void => {
    setEdited(null);
    void reload();
  };
  return (
    <section aria-label="Registry credentials">
      <div class="section-header">
        <h2>Registry credentials</h2>
        <button onClick={() => setEdited("")}>Store credentials</button>
      </div>
      {error && <p class="error-text">{error}</p>}
      {!credentials && !error && <Loading />}
      {credentials?.length === 0 && <p class="hint">Store credentials, so that all nodes can pull private images.</p>}
      {!!credentials?.length && <CredentialTable credentials={credentials} onReplace={setEdited} onRemove={remove} />}
      {edited !== null && <CredentialsDialog registry={edited} onClose={close} />}
    </section>
  );
}

interface TableProps {
  credentials: RegistryCredential[];
  onReplace: (registry: string) => void;
  onRemove: (registry: string) => Promise<void>;
}

function CredentialTable({ credentials, onReplace, onRemove }: TableProps) {
  const renderButtons = ({ Spec: { Name } }: RegistryCredential) => (
    <div class="actions end">
      <button class="small" aria-label={`Replace ${Name}`} onClick={() => onReplace(Name)}>
        Replace
      </button>
      <ActionButton class="small destructive" aria-label={`Remove ${Name}`} onClick={() => onRemove(Name)}>
        Remove
      </ActionButton>
    </div>
  );
  return (
    <Table
      label="Registry credentials"
      rows={credentials}
      rowKey={({ ID }) => ID}
      columns={[
        { title: "Registry", cell: ({ Spec }) => Spec.Name },
        {
          title: "State",
          status: ({ Trouble }) => ({
            tone: Trouble ? "bad" : "good",
            label: Trouble ? "failing" : "healthy",
            reason: Trouble,
          }),
        },
        {
          title: "User",
          width: "20%",
          minViewport: "half",
          cell: ({ Spec }) => (Spec.Helper ? `helper: ${Spec.Helper}` : Spec.Username),
        },
        { title: "Shared", width: "80px", minViewport: "wide", cell: ({ Spec }) => (Spec.Shared ? "yes" : "no") },
        { title: "", width: isNarrow.value ? "104px" : "200px", cell: renderButtons },
      ]}
    />
  );
}
