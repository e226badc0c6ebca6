import { useState } from "preact/hooks";
import { sendJson } from "../api";
import { askConfirmation } from "../ui/dialog";
import { EmptyState } from "../ui/empty-state";
import { Loading } from "../ui/loading";
import { PageHeader } from "../ui/page-header";
import { RefreshButton } from "../ui/refresh-button";
import { useFetch } from "../ui/data-hooks";
import { Table } from "../ui/table";
import { runWithToast } from "../ui/toast";
import { isNarrow } from "../ui/viewport";
import { ActiveAlerts } from "./active-alerts";
import { AddReceiverDialog } from "./add";
import "./notifications.css";
import { RECEIVERS_PATH, type Receiver, deliveryHealth, describeSubscription } from "./receivers";

const receiverPath = ({ Spec }: Receiver): string => `${RECEIVERS_PATH}/${encodeURIComponent(Spec.Name)}`;

/** Lists the receivers of notifications with their delivery status. Admins only. */
export default function Notifications() {
  const [receivers, error, reload, refresh] = useFetch<Receiver[]>(RECEIVERS_PATH);
  const [adding, setAdding] = useState(false);

  const test = (receiver: Receiver): Promise<boolean> =>
    runWithToast(
      () => sendJson<{ Node: string; Answer: string }>("POST", `${receiverPath(receiver)}/test`),
      ({ Answer }) => `${receiver.Spec.Name} responded: ${Answer}`,
    );
  const remove = async (receiver: Receiver): Promise<void> => {
    const text = "The receiver will get no more notifications, and its URL will be deleted.";
    if (!(await askConfirmation({ title: `Remove ${receiver.Spec.Name}?`, text, action: "Remove", danger: true })))
      return;
    await runWithToast(() => sendJson("DELETE", receiverPath(receiver)), `Removed ${receiver.Spec.Name}.`);
    await reload();
  };
  const close = (): void => {
    setAdding(false);
    void reload();
  };
  return (
    <>
      <PageHeader title="Notifications">
        <RefreshButton reload={refresh} />
        <button class="primary" onClick={() => setAdding(true)}>
          Add
        </button>
      </PageHeader>
      {adding && <AddReceiverDialog onClose={close} />}
      {error ? (
        <EmptyState title="Failed to load receivers">{error}</EmptyState>
      ) : !receivers ? (
        <Loading />
      ) : !receivers.length ? (
        <EmptyState title="No notification receivers">
          Add a webhook, chat or email receiver to be notified of failures, recoveries and deploys.
        </EmptyState>
      ) : (
        <>
          <Table
            label="Receivers"
            rows={receivers}
            rowKey={({ ID }) => ID}
            columns={[
              { title: "Name", sortKey: ({ Spec }) => Spec.Name, cell: ({ Spec }) => Spec.Name },
              { title: "Server", sortKey: ({ Server }) => Server, cell: ({ Server }) => Server, minViewport: "wide" },
              {
                title: "Topics",
                cell: describeSubscription,
                minViewport: "wide",
              },
              { title: "Delivery", status: deliveryHealth },
              {
                title: "Actions",
                width: isNarrow.value ? "108px" : "170px",
                cell: (receiver) => (
                  <div class="actions">
                    <button class="small" onClick={() => void test(receiver)}>
                      Test
                    </button>
                    <button class="small destructive" onClick={() => void remove(receiver)}>
                      Remove
                    </button>
                  </div>
                ),
              },
            ]}
          />
          <ActiveAlerts receivers={receivers} />
        </>
      )}
    </>
  );
}
