import { useEvents, useLoaded } from "../ui/load";
import { Reasoned } from "../ui/mark";
import { Table } from "../ui/table";

export const ACCOUNTS = "/shoal/v1/cluster/accounts";

interface Account {
  ID: string;
  Spec: { Name: string; Username: string; Helper: string; Shared: boolean };
  Trouble: string;
}

/** Lists the cluster's credentials for external registries and whether each registry accepts them. Admins only. */
export function Accounts() {
  const [found, , again] = useLoaded<Account[]>(ACCOUNTS);
  useEvents(["registry"], again);
  if (!found?.length) return null;
  return (
    <>
      <h2 class="images-part">Accounts for registries</h2>
      <Table
        label="Accounts for registries"
        rows={found}
        id={({ ID }) => ID}
        columns={[
          { title: "Registry", cell: ({ Spec }) => Spec.Name },
          {
            title: "State",
            cell: ({ Trouble }) => (
              <Reasoned tone={Trouble ? "bad" : "good"} word={Trouble ? "failing" : "ok"} why={Trouble} />
            ),
          },
          {
            title: "User",
            width: "20%",
            show: "half",
            cell: ({ Spec }) => (Spec.Helper ? `by ${Spec.Helper}` : Spec.Username),
          },
          { title: "Shared", width: "80px", show: "wide", cell: ({ Spec }) => (Spec.Shared ? "yes" : "no") },
        ]}
      />
    </>
  );
}
