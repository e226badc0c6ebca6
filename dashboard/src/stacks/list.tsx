import { computed } from "@preact/signals";
import { findingTone } from "../findings/finding";
import { findings } from "../findings/store";
import { isInMaintenance } from "../health";
import { healthByService, services, stacks } from "../live";
import { findPreview } from "../previews/store";
import { pageUrl } from "../router";
import { ServiceEndpoints } from "../services/endpoints";
import { type Service, type Stack, groupBy } from "../state";
import { TONE_RANK, compareNames } from "../ui/order";
import { matchesSearch } from "../ui/search-field";
import { Status, type Tone } from "../ui/status";
import { type Column, Table } from "../ui/table";
import { RelativeTime } from "../ui/time";
import "./stacks.css";

/** The stacks that are not previews, which have their own table. */
export const productionStacks = computed(() => [...stacks.value.values()].filter(({ name }) => !findPreview(name)));

interface StackRow extends Stack {
  members: readonly Service[];
  tone: Tone;
  label: string;
}

/** Returns a stack's row, which has the status of its least healthy service, or of a more severe finding. */
export function summarizeStack(stack: Stack, members: readonly Service[]): StackRow {
  const tones = members.map(({ id }) => healthByService.value.get(id)!.tone);
  const tone = tones.reduce((worst, next) => (TONE_RANK[next] < TONE_RANK[worst] ? next : worst), "off");
  const count = (...wanted: Tone[]): number => tones.filter((each) => wanted.includes(each)).length;
  const finding = findings.value?.find(({ Stack, InProgress }) => Stack === stack.name && !InProgress);
  if (finding && TONE_RANK[findingTone(finding)] < TONE_RANK[tone])
    return { ...stack, members, tone: findingTone(finding), label: "needs attention" };
  if (!count("bad", "warn") && members.some(isInMaintenance))
    return { ...stack, members, tone: "off", label: "in maintenance" };
  const [affected, state] = count("bad", "warn")
    ? [count("bad", "warn"), "unhealthy"]
    : [count(tone), tone === "busy" ? "changing" : tone === "good" ? "healthy" : "stopped"];
  return { ...stack, members, tone, label: `${affected} of ${members.length} ${state}` };
}

const SUMMARY_COLUMNS: Column<StackRow>[] = [
  {
    title: "Stack",
    width: "20%",
    sortKey: ({ name }) => name,
    cell: ({ name }) => <a href={pageUrl("stacks", name)}>{name}</a>,
  },
  {
    title: "Services",
    width: "152px",
    sortKey: ({ tone }) => TONE_RANK[tone],
    cell: ({ tone, label }) => <Status tone={tone}>{label}</Status>,
  },
  { title: "Addresses", cell: ({ members }) => <ServiceEndpoints services={members} maxPorts={4} /> },
];

const DEPLOY_COLUMNS: Column<StackRow>[] = [
  { title: "Revision", width: "84px", minViewport: "wide", cell: ({ revision }) => revision || "–" },
  {
    title: "Deployed by",
    width: "18%",
    minViewport: "wide",
    sortKey: ({ by }) => by,
    cell: ({ by }) => (by.includes("://") ? "Git" : by),
  },
  {
    title: "Deployed",
    width: "108px",
    minViewport: "half",
    sortKey: ({ at }) => -at,
    cell: ({ at }) => at > 0 && <RelativeTime at={at} />,
  },
];

interface Props {
  search?: string;
  /** If set, the table is a summary: it has at most this many rows, and no columns about the last deploy. */
  limit?: number;
}

/** Renders a table of stacks, unhealthy ones first. */
export function StackTable({ search = "", limit }: Props) {
  const members = groupBy(services.value.values(), (service) => service.stack);
  const rows = productionStacks.value
    .filter(({ name, by }) => matchesSearch(search, name, by))
    .map((stack) => summarizeStack(stack, members.get(stack.name) ?? []))
    .sort((a, b) => TONE_RANK[a.tone] - TONE_RANK[b.tone] || compareNames(a.name, b.name));
  return (
    <div class="stacks-list">
      <Table
        label="Stacks"
        rows={rows.slice(0, limit)}
        rowKey={({ name }) => name}
        columns={limit ? SUMMARY_COLUMNS : [...SUMMARY_COLUMNS, ...DEPLOY_COLUMNS]}
      />
    </div>
  );
}
