import { connection, health, services, stacks } from "../live";
import type { PageProps } from "../pages";
import { link } from "../router";
import { can } from "../session";
import { groups } from "../state";
import { Empty } from "../ui/empty";
import { Filter, matches, sought } from "../ui/filter";
import { Head } from "../ui/head";
import { Mark, type Tone } from "../ui/mark";
import { RANK, byName } from "../ui/order";
import { Table } from "../ui/table";
import { Ago } from "../ui/time";
import { count } from "../ui/units";
import { Detail } from "./detail";
import "./stacks.css";

/** Lists stacks. A stack has the status of its least healthy service. */
function List() {
  const members = groups(services.value.values(), (service) => service.stack);
  const rows = [...stacks.value.values()]
    .filter(({ name, by }) => matches(sought(), name, by))
    .map((stack) => {
      const states = (members.get(stack.name) ?? []).map((service) => health.value.get(service.id)!);
      const tone = states.reduce<Tone>((worst, state) => (RANK[state.tone] < RANK[worst] ? state.tone : worst), "off");
      const well = states.filter((state) => RANK[state.tone] >= RANK.busy).length;
      return { ...stack, tone, well, services: states.length };
    })
    .sort((a, b) => RANK[a.tone] - RANK[b.tone] || byName(a.name, b.name));
  return (
    <Table
      label="Stacks"
      rows={rows}
      id={(stack) => stack.name}
      columns={[
        { title: "Stack", by: (stack) => stack.name, cell: ({ name }) => <a href={link("stacks", name)}>{name}</a> },
        {
          title: "Services",
          by: (stack) => RANK[stack.tone],
          cell: ({ tone, well, services }) => (
            <Mark tone={tone}>
              {well === services ? `${services} running` : `${services - well} of ${services} wrong`}
            </Mark>
          ),
        },
        { title: "Revision", width: "84px", figure: true, show: "half", cell: ({ revision }) => revision || "–" },
        { title: "By", show: "half", by: (stack) => stack.by, cell: ({ by }) => by },
        {
          title: "Deployed",
          width: "84px",
          show: "half",
          by: (stack) => -stack.at,
          cell: ({ at }) => at > 0 && <Ago at={at} />,
        },
      ]}
    />
  );
}

export default function Stacks({ rest: [name] }: PageProps) {
  if (connection.value.state === "waiting") return <Head title="Stacks" />;
  const stack = name === undefined ? undefined : stacks.value.get(name);
  if (stack) return <Detail key={stack.name} stack={stack} />;
  return (
    <>
      <Head title="Stacks" note={<span class="hint">{count(stacks.value.size, "stack")}</span>}>
        <Filter label="Search stacks" />
        {can("POST /dashboard/project") && (
          <a class="button primary" href={link("deploy")}>
            Deploy
          </a>
        )}
      </Head>
      {name !== undefined && <Empty title="There is no such stack (any more)" />}
      {stacks.value.size ? <List /> : <Empty title="No stacks yet">A stack is what one compose file says.</Empty>}
    </>
  );
}
