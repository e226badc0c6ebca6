/** A shared list page for networks, secrets and configs that shows which services use each one. */
import type { ComponentChildren } from "preact";
import { useMemo, useState } from "preact/hooks";
import { send } from "../api";
import { can } from "../session";
import { ask } from "../ui/dialog";
import { Empty } from "../ui/empty";
import { Filter, matches, sought } from "../ui/filter";
import { Head } from "../ui/head";
import { useEvents, useLoaded } from "../ui/load";
import { byName } from "../ui/order";
import { type Column, Table } from "../ui/table";
import { act } from "../ui/toast";
import { count } from "../ui/units";
import { type User, Users } from "../ui/users";
import "./things.css";
import { type Container, type Kind, type Specified, usersOf } from "./users";

export interface Thing {
  id: string; // the identifier used by the API and in references
  name: string;
  /** True if the object cannot be removed, either at all or by this user. */
  fixed?: boolean;
}

interface Props<T extends Thing> {
  kind: Kind;
  /** The singular name of the kind, such as "secret". */
  one: string;
  things: readonly T[] | null;
  trouble: string;
  again: () => Promise<void>;
  columns: Column<T>[];
  /** Describes what is lost when an object is removed. */
  loss: string;
  /** Renders the creation dialog. */
  create?: (close: () => void) => ComponentChildren;
}

export function Things<T extends Thing>({ kind, one, things, trouble, again, columns, loss, create }: Props<T>) {
  const [services, , lookAtServices] = useLoaded<Specified[]>("/services");
  const [containers, , lookAtContainers] = useLoaded<Container[]>("/containers/json?all=1");
  const [making, setMaking] = useState(false);
  const users = useMemo(() => usersOf(kind, services ?? [], containers ?? []), [kind, services, containers]);
  const title = `${kind[0]!.toUpperCase()}${kind.slice(1)}`;
  useEvents([one, "service", "container"], () => Promise.all([again(), lookAtServices(), lookAtContainers()]));
  const rows = [...(things ?? [])]
    .filter(({ id, name }) => matches(sought(), name, ...of(users, id).map((user) => user.name)))
    .sort((a, b) => byName(a.name, b.name));

  const remove = async (thing: T): Promise<void> => {
    if (!(await ask({ title: `Remove ${one} ${thing.name}?`, text: loss, action: "Remove", danger: true }))) return;
    await act(() => send("DELETE", `/${kind}/${encodeURIComponent(thing.id)}`), `${thing.name} is removed.`);
    await again();
  };
  const removable = can(`DELETE /${kind}/{id}`);
  const all: Column<T>[] = [
    { title: "Name", width: "30%", by: ({ name }) => name, cell: ({ name }) => <span title={name}>{name}</span> },
    { title: "Used by", cell: ({ id }) => <Users of={of(users, id)} /> },
    ...columns,
  ];
  const last: Column<T> = {
    title: "",
    width: "92px",
    figure: true,
    cell: (thing) =>
      !thing.fixed &&
      !of(users, thing.id).length && (
        <button class="small" aria-label={`Remove ${thing.name}`} onClick={() => void remove(thing)}>
          Remove
        </button>
      ),
  };
  return (
    <>
      <Head title={title} note={things && <span class="hint">{count(things.length, one)}</span>}>
        <Filter label={`Search ${kind}`} />
        {create && can(`POST /${kind}/create`) && (
          <button class="primary" onClick={() => setMaking(true)}>
            Create
          </button>
        )}
      </Head>
      {trouble ? (
        <Empty title={`The ${kind} could not be read`}>{trouble}</Empty>
      ) : things && !things.length ? (
        <Empty title={`No ${kind} yet`} />
      ) : (
        things && <Table label={title} rows={rows} id={({ id }) => id} columns={removable ? [...all, last] : all} />
      )}
      {making &&
        create?.(() => {
          setMaking(false);
          void again();
        })}
    </>
  );
}

const of = (users: ReadonlyMap<string, User[]>, id: string): readonly User[] => users.get(id) ?? [];
