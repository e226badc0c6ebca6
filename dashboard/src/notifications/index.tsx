import { useState } from "preact/hooks";
import { sendJson } from "../api";
import type { Health } from "../health";
import { ActionButton } from "../ui/action-button";
import { askConfirmation } from "../ui/dialog";
import { EmptyState } from "../ui/empty-state";
import { Loading } from "../ui/loading";
import { PageHeader } from "../ui/page-header";
import { useFetch } from "../ui/data-hooks";
import { Table } from "../ui/table";
import { runWithToast } from "../ui/toast";
import { isNarrow, isWide } from "../ui/viewport";
import { ActiveAlerts } from "./active-alerts";
import { AddReceiverDialog } from "./add";
import "./notifications.css";
import { RECEIVERS_PATH, type Receiver, deliveryHealth, describeSubscription } from "./receivers";

const receiverPath = ({ Spec }: Receiver): string => `${RECEIVERS_PATH}/${encodeURIComponent(Spec.Name)}`;

const TESTING: Health = { tone: "busy", label: "testing", reason: "" };

/** Also shows the server and the topics if the viewport has no room for their columns. */
function NameCell({ receiver }: { receiver: Receiver }) {
  if (isWide.value) return <>{receiver.Spec.Name}</>;
  return (
    <>
      {receiver.Spec.Name}
      <p class="hint">{receiver.Server}</p>
      <p class="hint">{describeSubscription(receiver)}</p>
    </>
  );
}

/** Lists the receivers of notifications with their delivery status. Admins only. */
export default function Notifications() {
  const [receivers, error, reload] = useFetch<Receiver[]>(RECEIVERS_PATH);
  const [adding, setAdding] = useState(false);
  const [testedIds, setTestedIds] = useState<readonly string[]>([]);

  const test = async (receiver: Receiver): Promise<void> => {
    setTestedIds((ids) => [...ids, receiver.ID]);
    await runWithToast(
      () => sendJson<{ Node: string; Answer: string }>("POST", `${receiverPath(receiver)}/test`),
      ({ Answer }) => `${receiver.Spec.Name} responded: ${Answer}`,
    );
    await reload();
    setTestedIds((ids) => ids.filter((id) => id !== receiver.ID));
  };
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
              { title: "Name", sortKey: ({ Spec }) => Spec.Name, cell: (receiver) => <NameCell receiver={receiver} /> },
              { title: "Server", sortKey: ({ Server }) => Server, cell: ({ Server }) => Server, minViewport: "wide" },
              {
                title: "Topics",
                cell: describeSubscription,
                minViewport: "wide",
              },
              {
                title: "Delivery",
                status: (receiver) => (testedIds.includes(receiver.ID) ? TESTING : deliveryHealth(receiver)),
              },
              {
                title: "Actions",
                width: isNarrow.value ? "108px" : "190px",
                cell: (receiver) => (
                  <div class="actions">
                    <ActionButton class="small" onClick={() => test(receiver)}>
                      Test
                    </ActionButton>
                    <ActionButton class="small destructive" onClick={() => remove(receiver)}>
                      Remove
                    </ActionButton>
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
