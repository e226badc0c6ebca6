import { useMemo, useState } from "preact/hooks";
import { services } from "../live";
import type { PageProps } from "../pages";
import { link } from "../router";
import { can, session } from "../session";
import { type Container, usersOf } from "../things/users";
import { Empty } from "../ui/empty";
import { Filter, matches, sought } from "../ui/filter";
import { Head } from "../ui/head";
import { useLoaded } from "../ui/load";
import { Reasoned } from "../ui/mark";
import { RANK, byName } from "../ui/order";
import { Table } from "../ui/table";
import { Ago } from "../ui/time";
import { count } from "../ui/units";
import { type User, Users, userOf } from "../ui/users";
import { type Volume, judged, newest, seconds } from "./cluster";
import { Detail } from "./detail";
import { Create } from "./dialogs";
import { useVolumes } from "./follow";

/** Lists the volumes of all nodes. */
export default function Volumes({ rest: [name] }: PageProps) {
  const { found, trouble, again } = useVolumes();
  const users = useUsers();
  const [making, setMaking] = useState(false);
  const chosen = name !== undefined && found?.find((one) => one.Name === name);
  if (chosen) return <Detail key={name} volume={chosen} users={users(chosen)} again={again} />;
  return (
    <>
      <Head title="Volumes" note={found && <span class="hint">{count(found.length, "volume")}</span>}>
        <Filter label="Search volumes" />
        {can("POST /volumes/create") && (
          <button class="primary" onClick={() => setMaking(true)}>
            Create
          </button>
        )}
      </Head>
      {name !== undefined && found && <Empty title="There is no such volume (any more)" />}
      {trouble ? (
        <Empty title="The volumes could not be read">{trouble}</Empty>
      ) : found && !found.length ? (
        <Empty title="No volumes yet">A volume comes with the first task that mounts it.</Empty>
      ) : (
        found && <List of={found} users={users} />
      )}
      {making && (
        <Create
          node={session.value?.server ?? "this node"}
          onClose={() => {
            setMaking(false);
            void again();
          }}
        />
      )}
    </>
  );
}

/** Returns a function that lists the cluster's services and this node's containers that use a volume. */
function useUsers(): (volume: Volume) => User[] {
  const [containers] = useLoaded<Container[]>("/containers/json?all=1");
  const own = useMemo(() => usersOf("volumes", [], containers ?? []), [containers]);
  const known = useMemo(() => new Map([...services.value.values()].map((one) => [one.name, one])), [services.value]);
  return ({ Name, Services }) => [
    ...Services.flatMap((name) => known.get(name) ?? []).map(userOf),
    ...(own.get(Name) ?? []),
  ];
}

const placeOf = ({ Home, Nodes }: Volume): string => Home || Nodes.map(({ Name }) => Name).join(", ");

function Copies({ of }: { of: Volume }) {
  const at = newest(of);
  const there = (of.Copies ?? []).filter(({ Taken }) => Taken).length;
  return of.Wanted || there ? (
    <>
      {there}{" "}
      {at !== undefined && (
        <>
          · <Ago at={at} />
        </>
      )}
    </>
  ) : null;
}

function List({ of, users }: { of: readonly Volume[]; users: (volume: Volume) => User[] }) {
  const rows = of
    .map((volume) => ({ ...volume, state: judged(volume), users: users(volume) }))
    .filter((one) => matches(sought(), one.Name, placeOf(one), one.state.word, ...one.users.map(({ name }) => name)))
    .sort((a, b) => RANK[a.state.tone] - RANK[b.state.tone] || byName(a.Name, b.Name));
  return (
    <Table
      label="Volumes"
      rows={rows}
      id={({ Name }) => Name}
      columns={[
        {
          title: "Volume",
          width: "26%",
          by: ({ Name }) => Name,
          cell: ({ Name }) => (
            <a href={link("volumes", Name)} title={Name}>
              {Name}
            </a>
          ),
        },
        { title: "State", by: ({ state }) => RANK[state.tone], cell: ({ state }) => <Reasoned {...state} /> },
        {
          title: "Node",
          width: "16%",
          show: "half",
          by: placeOf,
          cell: (one) => <span title={placeOf(one)}>{placeOf(one)}</span>,
        },
        {
          title: "Copies",
          width: "88px",
          show: "half",
          by: (one) => newest(one) ?? 0,
          cell: (one) => <Copies of={one} />,
        },
        {
          title: "Backup",
          width: "80px",
          show: "wide",
          by: ({ BackedUp }) => (BackedUp ? seconds(BackedUp) : 0),
          cell: ({ BackedUp }) => BackedUp && <Ago at={seconds(BackedUp)} />,
        },
        { title: "Used by", width: "18%", show: "wide", cell: (one) => <Users of={one.users} /> },
      ]}
    />
  );
}
