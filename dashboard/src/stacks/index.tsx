import { connection, healthByService, services, stacks } from "../live";
import type { PageProps } from "../pages";
import { pageUrl } from "../router";
import { canCall } from "../session";
import { groupBy } from "../state";
import { EmptyState } from "../ui/empty-state";
import { SearchField, matchesSearch, searchText } from "../ui/search-field";
import { PageHeader } from "../ui/page-header";
import { Status, type Tone } from "../ui/status";
import { TONE_RANK, compareNames } from "../ui/order";
import { Table } from "../ui/table";
import { RelativeTime } from "../ui/time";
import { formatCount } from "../ui/units";
import { StackDetail } from "./detail";
import "./stacks.css";

/** Lists stacks. A stack has the status of its least healthy service. */
function StackTable() {
  const members = groupBy(services.value.values(), (service) => service.stack);
  const rows = [...stacks.value.values()]
    .filter(({ name, by }) => matchesSearch(searchText(), name, by))
    .map((stack) => {
      const states = (members.get(stack.name) ?? []).map((service) => healthByService.value.get(service.id)!);
      const tone = states.reduce<Tone>(
        (worst, state) => (TONE_RANK[state.tone] < TONE_RANK[worst] ? state.tone : worst),
        "off",
      );
      const healthy = states.filter((state) => TONE_RANK[state.tone] >= TONE_RANK.busy).length;
      return { ...stack, tone, healthy, services: states.length };
    })
    .sort((a, b) => TONE_RANK[a.tone] - TONE_RANK[b.tone] || compareNames(a.name, b.name));
  return (
    <Table
      label="Stacks"
      rows={rows}
      rowKey={(stack) => stack.name}
      columns={[
        {
          title: "Stack",
          sortKey: (stack) => stack.name,
          cell: ({ name }) => <a href={pageUrl("stacks", name)}>{name}</a>,
        },
        {
          title: "Services",
          sortKey: (stack) => TONE_RANK[stack.tone],
          cell: ({ tone, healthy, services }) => (
            <Status tone={tone}>
              {healthy === services ? `${services} running` : `${services - healthy} of ${services} unhealthy`}
            </Status>
          ),
        },
        {
          title: "Revision",
          width: "84px",
          numeric: true,
          minViewport: "half",
          cell: ({ revision }) => revision || "–",
        },
        { title: "Deployed by", minViewport: "half", sortKey: (stack) => stack.by, cell: ({ by }) => by },
        {
          title: "Deployed",
          width: "84px",
          minViewport: "half",
          sortKey: (stack) => -stack.at,
          cell: ({ at }) => at > 0 && <RelativeTime at={at} />,
        },
      ]}
    />
  );
}

export default function Stacks({ segments: [name] }: PageProps) {
  if (connection.value.state === "waiting") return <PageHeader title="Stacks" />;
  const stack = name === undefined ? undefined : stacks.value.get(name);
  if (stack) return <StackDetail key={stack.name} stack={stack} />;
  return (
    <>
      <PageHeader title="Stacks" note={<span class="hint">{formatCount(stacks.value.size, "stack")}</span>}>
        <SearchField label="Search stacks" />
        {canCall("POST /dashboard/project") && (
          <a class="button primary" href={pageUrl("deploy")}>
            Deploy
          </a>
        )}
      </PageHeader>
      {name !== undefined && <EmptyState title="Stack not found" />}
      {stacks.value.size ? (
        <StackTable />
      ) : (
        <EmptyState title="No stacks yet">Deploy a compose file to create a stack.</EmptyState>
      )}
    </>
  );
}
