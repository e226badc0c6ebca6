import { computed, signal } from "@preact/signals";
import { useEffect, useState } from "preact/hooks";
import { connection, healthByService, nodes, currentTasksByService, services, stacks } from "../live";
import type { PageProps } from "../pages";
import { pageUrl } from "../router";
import { StackTable } from "../stacks/list";
import { EmptyState } from "../ui/empty-state";
import { summarizeError } from "../ui/errors";
import { LoadingPage } from "../ui/loading";
import { PageHeader } from "../ui/page-header";
import { Status } from "../ui/status";
import { TaskTooltip } from "../ui/task-grid";
import { formatCount } from "../ui/units";
import type { Route } from "../domains/routes";
import { useRoutes } from "../domains/use-routes";
import type { Volume } from "../volumes/cluster";
import { useVolumesWithLosses } from "../volumes/use-volumes";
import { NodeCard } from "./node-card";
import "./overview.css";
import { groupTasksByNode } from "./task-groups";
import { findProblems } from "./problems";
import { RecentDeploys } from "./recent-deploys";

const COLLAPSED_PROBLEM_COUNT = 8; // problems shown until the user expands the list
const MAX_STACKS = 8;
const MAX_NODES_BESIDE_DEPLOYS = 6; // more nodes get the full width

const routes = signal<readonly Route[]>([]);
const volumesWithLosses = signal<readonly Volume[]>([]);
const problems = computed(() =>
  findProblems(
    nodes.value.values(),
    services.value.values(),
    healthByService.value,
    routes.value,
    volumesWithLosses.value,
  ),
);
const nodeCards = computed(() => groupTasksByNode(nodes.value, services.value, currentTasksByService.value));

function ProblemList() {
  const [expanded, setExpanded] = useState(false);
  const loaded = useRoutes();
  useEffect(() => void (routes.value = loaded.routes ?? []), [loaded.routes]);
  const volumes = useVolumesWithLosses();
  useEffect(() => void (volumesWithLosses.value = volumes ?? []), [volumes]);
  const list = problems.value;
  const title = list.length
    ? `${formatCount(list.length, "problem needs", "problems need")} attention`
    : "Cluster is healthy";
  return (
    <section class="overview-problems" aria-label="Problems">
      <h2>
        <Status tone={list[0]?.tone ?? "good"} />
        {title}
      </h2>
      <ul>
        {(expanded ? list : list.slice(0, COLLAPSED_PROBLEM_COUNT)).map((problem) => (
          <li key={problem.key}>
            <a href={problem.href}>
              <Status tone={problem.tone} />
              <strong>{problem.title}</strong>
              <span class="reason" title={problem.reason}>
                {summarizeError(problem.reason)}
              </span>
            </a>
          </li>
        ))}
      </ul>
      {list.length > COLLAPSED_PROBLEM_COUNT && (
        <button class="quiet" onClick={() => setExpanded(!expanded)}>
          {expanded ? "Show less" : `Show ${list.length - COLLAPSED_PROBLEM_COUNT} more`}
        </button>
      )}
    </section>
  );
}

/** Lists services that are converging. The list changes often, so it always occupies exactly one line. */
function ConvergingServices() {
  const busy = [...services.value.values()].filter((service) => healthByService.value.get(service.id)?.tone === "busy");
  return (
    <p class="overview-converging hint">
      {busy.length ? `${formatCount(busy.length, "rollout")} in progress: ` : "No rollouts in progress."}
      {busy.slice(0, 20).map((service, index) => (
        <span key={service.id}>
          {index > 0 && ", "}
          <a href={pageUrl("services", service.id)}>{service.name}</a>
        </span>
      ))}
    </p>
  );
}

function ClusterCounts() {
  let running = 0;
  for (const service of healthByService.value.values()) running += service.running;
  return (
    <p class="hint">
      {formatCount(nodes.value.size, "node")}, {formatCount(services.value.size, "service")},{" "}
      {formatCount(running, "task")} running
    </p>
  );
}

function StacksAndDeploys() {
  return (
    <>
      <section aria-label="Stacks">
        <div class="section-header">
          <h2>Stacks</h2>
          {stacks.value.size > MAX_STACKS && <a href={pageUrl("stacks")}>Show all {stacks.value.size}</a>}
        </div>
        <StackTable limit={MAX_STACKS} />
      </section>
      <section class="overview-deploys" aria-label="Recent deploys">
        <div class="section-header">
          <h2>Recent deploys</h2>
        </div>
        <RecentDeploys />
      </section>
    </>
  );
}

export default function Overview(_: PageProps) {
  if (connection.value.state === "waiting") return <LoadingPage title="Overview" />;
  const cards = nodeCards.value;
  const maxTasks = Math.max(...cards.map((card) => card.tasks.length));
  return (
    <>
      <PageHeader title="Overview" note={<ClusterCounts />} />
      <ProblemList />
      <ConvergingServices />
      <div
        class={
          stacks.value.size && cards.length <= MAX_NODES_BESIDE_DEPLOYS ? "overview-grid few-nodes" : "overview-grid"
        }
      >
        {stacks.value.size > 0 && <StacksAndDeploys />}
        <section class="overview-cluster" aria-label="Nodes with their tasks">
          <div class="section-header">
            <h2>Nodes</h2>
          </div>
          <div class="overview-nodes">
            {cards.map((card) => (
              <NodeCard key={card.node?.id ?? ""} {...card} columns={maxTasks > 80 ? 32 : maxTasks > 24 ? 16 : 12} />
            ))}
          </div>
        </section>
      </div>
      {!services.value.size && (
        <EmptyState title="No services yet">
          <a class="button primary" href={pageUrl("deploy")}>
            Deploy a compose file
          </a>
        </EmptyState>
      )}
      <TaskTooltip />
    </>
  );
}
