/** A shared list page for networks, secrets and configs that shows which services use each one. */
import type { ComponentChildren } from "preact";
import { useMemo, useState } from "preact/hooks";
import { getJson, sendJson } from "../api";
import { canCall } from "../session";
import { ActionButton } from "../ui/action-button";
import { askConfirmation } from "../ui/dialog";
import { EmptyState } from "../ui/empty-state";
import { SearchField, matchesSearch, searchText } from "../ui/search-field";
import { Loading } from "../ui/loading";
import { Notice } from "../ui/notice";
import { PageHeader } from "../ui/page-header";
import { useEvents, useFetch } from "../ui/data-hooks";
import { compareNames } from "../ui/order";
import { type Column, Table } from "../ui/table";
import { runWithToast } from "../ui/toast";
import { formatCount } from "../ui/units";
import { type Consumer, ConsumerList } from "../ui/consumer-list";
import "./resources.css";
import {
  type ContainerReferences,
  type Reference,
  type ResourceKind,
  findConsumers,
  referencesPath,
} from "./consumers";

export interface Resource {
  id: string; // the identifier used by the API and in references
  name: string;
  /** True if the object cannot be removed, either at all or by this user. */
  isProtected?: boolean;
}

interface Props<T extends Resource> {
  kind: ResourceKind;
  /** The singular name of the kind, such as "secret". */
  singular: string;
  resources: readonly T[] | null;
  error: string;
  reload: () => Promise<void>;
  columns: Column<T>[];
  /** Describes what is lost when an object is removed. */
  removalWarning: string;
  /** Renders the creation dialog. */
  renderCreateDialog?: (close: () => void) => ComponentChildren;
}

export function ResourceList<T extends Resource>({
  kind,
  singular,
  resources,
  error,
  reload,
  columns,
  removalWarning,
  renderCreateDialog,
}: Props<T>) {
  const [references, referencesError] = useFetch<Reference[]>(`${referencesPath(singular)}&containers=1`);
  const [containers, , reloadContainers] = useFetch<ContainerReferences[]>("/containers/json?all=1");
  const [creating, setCreating] = useState(false);
  const consumers = useMemo(() => findConsumers(references ?? [], containers ?? []), [references, containers]);
  const title = `${kind[0]!.toUpperCase()}${kind.slice(1)}`;
  useEvents([singular, "container"], () => Promise.all([reload(), reloadContainers()]));
  const rows = [...(resources ?? [])]
    .filter(({ id, name }) =>
      matchesSearch(searchText(), name, ...consumersOf(consumers, id).map((consumer) => consumer.name)),
    )
    .sort((a, b) => compareNames(a.name, b.name));

  const remove = async (resource: T): Promise<void> => {
    // Another user may have started to use it since the page has loaded.
    const latest = await getJson<Reference[]>(referencesPath(singular)).catch(() => references ?? []);
    const users = consumersOf(findConsumers(latest, []), resource.id);
    const warnings = users.flatMap(({ warning }) => warning ?? []);
    const nameToType = warnings.length ? resource.name : "";
    const text = (
      <>
        {warnings.map((warning) => (
          <Notice tone="warn">{warning}</Notice>
        ))}
        {removalWarning}
      </>
    );
    const title = `Remove ${singular} ${resource.name}?`;
    if (!(await askConfirmation({ title, text, nameToType, action: "Remove", danger: true }))) return;
    await runWithToast(
      () => sendJson("DELETE", `/${kind}/${encodeURIComponent(resource.id)}`),
      `Removed ${resource.name}.`,
    );
    await reload();
  };
  const isRemovable = ({ id, isProtected }: T): boolean =>
    !isProtected && consumersOf(consumers, id).every(({ isIdle }) => isIdle);
  const removable = canCall(`DELETE /${kind}/{id}`) && rows.some(isRemovable);
  const allColumns: Column<T>[] = [
    { title: "Name", width: "30%", sortKey: ({ name }) => name, cell: ({ name }) => <span title={name}>{name}</span> },
    {
      title: "Used by",
      minViewport: columns.some(({ minViewport }) => !minViewport) ? "half" : undefined, // a phone fits three columns
      cell: ({ id }) => <ConsumerList consumers={references && consumersOf(consumers, id)} />,
    },
    ...columns,
  ];
  const removeColumn: Column<T> = {
    title: "",
    width: "108px",
    numeric: true,
    cell: (resource) =>
      isRemovable(resource) && (
        <ActionButton class="small destructive" aria-label={`Remove ${resource.name}`} onClick={() => remove(resource)}>
          Remove
        </ActionButton>
      ),
  };
  return (
    <>
      <PageHeader title={title} note={resources && <span class="hint">{formatCount(resources.length, singular)}</span>}>
        <SearchField label={`Search ${kind}`} />
        {renderCreateDialog && canCall(`POST /${kind}/create`) && (
          <button class="primary" onClick={() => setCreating(true)}>
            Create
          </button>
        )}
      </PageHeader>
      {error ? (
        <EmptyState title={`Failed to load ${kind}`}>{error}</EmptyState>
      ) : resources && !resources.length ? (
        <EmptyState title={`No ${kind} yet`} />
      ) : !resources || !(references || referencesError) ? (
        <Loading />
      ) : (
        <Table
          label={title}
          rows={rows}
          rowKey={({ id }) => id}
          columns={removable ? [...allColumns, removeColumn] : allColumns}
        />
      )}
      {creating &&
        renderCreateDialog?.(() => {
          setCreating(false);
          void reload();
        })}
    </>
  );
}

const consumersOf = (consumers: ReadonlyMap<string, Consumer[]>, id: string): readonly Consumer[] =>
  consumers.get(id) ?? [];
