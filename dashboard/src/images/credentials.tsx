import { useEvents, useFetch } from "../ui/data-hooks";
import { Table } from "../ui/table";

export const CREDENTIALS_PATH = "/shoal/v1/cluster/accounts";

interface RegistryCredential {
  ID: string;
  Spec: { Name: string; Username: string; Helper: string; Shared: boolean };
  Trouble: string;
}

/** Lists the cluster's credentials for external registries and whether each registry accepts them. Admins only. */
export function RegistryCredentials() {
  const [credentials, , reload] = useFetch<RegistryCredential[]>(CREDENTIALS_PATH);
  useEvents(["registry"], reload);
  if (!credentials?.length) return null;
  return (
    <>
      <h2 class="images-heading">Registry credentials</h2>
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
        ]}
      />
    </>
  );
}
