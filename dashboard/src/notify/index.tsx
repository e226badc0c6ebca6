import { useState } from "preact/hooks";
import { send } from "../api";
import { ask } from "../ui/dialog";
import { Empty } from "../ui/empty";
import { Head } from "../ui/head";
import { useLoaded } from "../ui/load";
import { Mark, Reasoned } from "../ui/mark";
import { Table } from "../ui/table";
import { act } from "../ui/toast";
import { Add } from "./add";
import "./notify.css";
import { PATH, type Receiver, deliveryHealth } from "./receivers";

const path = ({ Spec }: Receiver): string => `${PATH}/${encodeURIComponent(Spec.Name)}`;

/** Lists the receivers of failure and recovery notifications with their delivery status. Admins only. */
export default function Notify() {
  const [found, trouble, again] = useLoaded<Receiver[]>(PATH);
  const [adding, setAdding] = useState(false);

  const test = (one: Receiver): Promise<boolean> =>
    act(
      () => send<{ Node: string; Answer: string }>("POST", `${path(one)}/test`),
      ({ Answer }) => `${one.Spec.Name} answered: ${Answer}`,
    );
  const remove = async (one: Receiver): Promise<void> => {
    const text = "It gets no more messages. Its address is forgotten.";
    if (!(await ask({ title: `Remove ${one.Spec.Name}?`, text, action: "Remove", danger: true }))) return;
    await act(() => send("DELETE", path(one)), `Removed ${one.Spec.Name}.`);
    await again();
  };
  const close = (): void => {
    setAdding(false);
    void again();
  };
  const faults = new Set((found ?? []).flatMap(({ Faults }) => Faults.map(({ Text }) => Text)));
  return (
    <>
      <Head title="Messages">
        <button onClick={() => void again()}>Look again</button>
        <button class="primary" onClick={() => setAdding(true)}>
          Add
        </button>
      </Head>
      {adding && <Add onClose={close} />}
      {trouble ? (
        <Empty title="The receivers could not be read">{trouble}</Empty>
      ) : !found ? null : !found.length ? (
        <Empty title="Nobody is told when something fails">
          Add a webhook, a chat or a mail address, and the cluster tells what fails and what heals.
        </Empty>
      ) : (
        <>
          <Table
            label="Receivers"
            rows={found}
            id={({ ID }) => ID}
            columns={[
              { title: "Name", by: ({ Spec }) => Spec.Name, cell: ({ Spec }) => Spec.Name },
              { title: "Server", by: ({ Server }) => Server, cell: ({ Server }) => Server, show: "wide" },
              {
                title: "Tells of",
                cell: ({ Spec }) => [...Spec.Topics, ...Spec.Stacks].join(", ") || "all",
                show: "wide",
              },
              { title: "Messages", cell: (one) => <Reasoned {...deliveryHealth(one)} /> },
              {
                title: "Actions",
                width: "170px",
                cell: (one) => (
                  <div class="actions">
                    <button class="quiet" onClick={() => void test(one)}>
                      Test
                    </button>
                    <button class="quiet" onClick={() => void remove(one)}>
                      Remove
                    </button>
                  </div>
                ),
              },
            ]}
          />
          {faults.size > 0 && <h2 class="notify-faults">Wrong at the moment</h2>}
          {[...faults].map((text) => (
            <p key={text}>
              <Mark tone="warn">{text}</Mark>
            </p>
          ))}
        </>
      )}
    </>
  );
}
