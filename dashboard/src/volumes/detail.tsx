import { useState } from "preact/hooks";
import { send } from "../api";
import { go, link } from "../router";
import { can, session } from "../session";
import { ask } from "../ui/dialog";
import { Facts } from "../ui/facts";
import { Head } from "../ui/head";
import { Mark } from "../ui/mark";
import { Notice } from "../ui/notice";
import { Table } from "../ui/table";
import { Ago } from "../ui/time";
import { act } from "../ui/toast";
import { size } from "../ui/units";
import { type User, Users } from "../ui/users";
import { type Copy, type Volume, judged, seconds } from "./cluster";
import { BackUp, Move } from "./dialogs";
import { PATH } from "./follow";

interface Props {
  volume: Volume;
  users: readonly User[];
  again: () => Promise<void>;
}

/** Removes a volume from all nodes. A volume that exists only on this node is removed directly. */
async function remove({ Name, Home, Nodes }: Volume): Promise<boolean> {
  const isHere = !Home && Nodes.length === 1 && Nodes[0]?.Name === session.value?.server;
  const text = `All its files are lost${isHere ? "" : ", on all nodes, with its copies"}. Backups stay.`;
  if (!(await ask({ title: `Remove volume ${Name}?`, text, action: "Remove", danger: true }))) return false;
  const path = isHere ? "/volumes" : PATH;
  return act(() => send("DELETE", `${path}/${encodeURIComponent(Name)}`), `${Name} is removed.`);
}

export function Detail({ volume, users, again }: Props) {
  const [open, setOpen] = useState<"move" | "backup" | "">("");
  const { tone, word, why } = judged(volume);
  const { Name, Home, HomeID, Nodes, Size, Wanted, Copies = [], BackedUp, Target, Moving, Closed } = volume;
  const isThere = Nodes.some((node) => node.Name === Home && node.State === "ready");
  const close = (): void => {
    setOpen("");
    void again();
  };
  const stay = (): Promise<boolean> =>
    act(() => send("POST", `${PATH}/${encodeURIComponent(Name)}/move`, { Node: HomeID }), `${Name} stays on ${Home}.`);
  const removeAll = async (): Promise<void> => {
    if (await remove(volume)) go(link("volumes"));
  };
  return (
    <>
      <Head title={Name} above={[{ title: "Volumes", href: link("volumes") }]} note={<Mark tone={tone}>{word}</Mark>}>
        {isThere && can(`POST ${PATH}/{name}/move`) && (
          <button onClick={() => (Moving ? void stay().then(again) : setOpen("move"))}>
            {Moving ? "Stay" : "Move"}
          </button>
        )}
        {can("POST /shoal/v1/volumes/backup") && <button onClick={() => setOpen("backup")}>Back up</button>}
        {!users.length && can(`DELETE ${PATH}/{name}`) && <button onClick={() => void removeAll()}>Remove</button>}
      </Head>
      {why && <Notice tone={tone}>{why}</Notice>}
      <Facts
        of={[
          ["Home", Home],
          ["Nodes", !Home && Nodes.map((node) => node.Name).join(", ")],
          ["Moves to", Moving && `${Moving}${Closed ? ", its services wait" : ""}`],
          ["Size", Size ? size(Size) : ""],
          ["Last backup", BackedUp ? <Ago at={seconds(BackedUp)} /> : Target ? "none yet" : ""],
          ["Backups go to", Target],
          ["Used by", <Users of={users} />],
        ]}
      />
      {Boolean(Wanted || Copies.length) && <CopyTable of={Copies} wanted={Wanted ?? 0} />}
      <Former volume={volume} again={again} />
      {open === "move" && <Move volume={volume} onClose={close} />}
      {open === "backup" && <BackUp volume={volume} onClose={close} />}
    </>
  );
}

function CopyTable({ of, wanted }: { of: readonly Copy[]; wanted: number }) {
  const there = of.filter(({ Taken }) => Taken).length;
  return (
    <section>
      <div class="section-head">
        <h2>{`${there} of ${wanted} copies`}</h2>
      </div>
      {of.length > 0 && (
        <Table
          label="Copies"
          rows={of}
          id={({ Node }) => Node}
          columns={[
            { title: "Node", width: "40%", cell: ({ Node }) => Node },
            {
              title: "State",
              cell: ({ State, Taken }) =>
                State !== "ready" ? (
                  <Mark tone="bad">{State}</Mark>
                ) : (
                  <Mark tone={Taken ? "good" : "busy"}>{Taken ? "there" : "on its way"}</Mark>
                ),
            },
            { title: "Age", width: "90px", cell: ({ Taken }) => Taken && <Ago at={seconds(Taken)} /> },
          ]}
        />
      )}
    </section>
  );
}

/** Lists data left on former primaries, which is never removed automatically. */
function Former({ volume: { Aside = [] }, again }: Pick<Props, "volume" | "again">) {
  const discard = async (name: string, node: string): Promise<void> => {
    const text = `It is what ${node} had when another node took its place. What was written there last may be nowhere else.`;
    if (!(await ask({ title: `Remove ${name}?`, text, action: "Remove", danger: true }))) return;
    await act(() => send("DELETE", `${PATH}/${encodeURIComponent(name)}`), `${name} is removed.`);
    await again();
  };
  if (!Aside.length) return null;
  return (
    <section>
      <div class="section-head">
        <h2>Data of earlier homes</h2>
      </div>
      <Table
        label="Data of earlier homes"
        rows={Aside}
        id={({ Name, Node }) => `${Name} ${Node}`}
        columns={[
          { title: "Volume", width: "40%", cell: ({ Name }) => <a href={link("volumes", Name)}>{Name}</a> },
          { title: "Node", cell: ({ Node }) => Node },
          {
            title: "",
            width: "104px",
            figure: true,
            cell: ({ Name, Node }) =>
              can(`DELETE ${PATH}/{name}`) && (
                <button class="small" aria-label={`Remove ${Name}`} onClick={() => void discard(Name, Node)}>
                  Remove
                </button>
              ),
          },
        ]}
      />
    </section>
  );
}
