import { computed } from "@preact/signals";
import { findingTone } from "../findings/finding";
import { FindingList } from "../findings/list";
import { clusterFindings, findings, findingsError } from "../findings/store";
import { connection, healthByService, nodes, currentTasksByService, services } from "../live";
import { type PageProps, pageUrl } from "../router";
import { canManage } from "../session";
import { StackTable, productionStacks } from "../stacks/list";
import type { Service } from "../state";
import { LoadingPage } from "../ui/loading";
import { PageHeader } from "../ui/page-header";
import { Status, type Tone } from "../ui/status";
import { TaskTooltip } from "../ui/task-grid";
import { formatCount } from "../ui/units";
import { NodeCard } from "./node-card";
import "./overview.css";
import { groupTasksByNode } from "./task-groups";
import { RecentDeploys } from "./recent-deploys";
import { Setup, SetupLink } from "./setup";

const MAX_STACKS = 8;
const MAX_NODES_BESIDE_DEPLOYS = 6; // more nodes get the full width

const nodeCards = computed(() => groupTasksByNode(nodes.value, services.value, currentTasksByService.value));

function summarizeFindings(): [Tone, string] {
  if (findingsError.value) return ["warn", "The status is unknown"];
  if (!findings.value) return ["busy", "Checking for problems"];
  const problems = clusterFindings.value.filter(({ InProgress }) => !InProgress);
  if (problems[0])
    return [findingTone(problems[0]), `${formatCount(problems.length, "problem needs", "problems need")} attention`];
  return clusterFindings.value.length ? ["busy", "Not ready yet"] : ["good", "Cluster is healthy"];
}

function ProblemList() {
  const [tone, title] = summarizeFindings();
  return (
    <section class="overview-problems" aria-label="Problems">
      <h2>
        <Status tone={tone} />
        {title}
      </h2>
      {findingsError.value && <p class="hint">{findingsError.value}</p>}
      <FindingList />
    </section>
  );
}

/** A finding replaces the tone of a rollout that waits for approval or has a problem, so the tone alone misses those. */
function isConverging({ id, trial, update }: Service): boolean {
  if (trial?.asked || update?.state === "updating" || update?.state === "rollback_started") return true;
  return healthByService.value.get(id)?.tone === "busy";
}

/** Lists services that are converging. The list changes often, so it always occupies exactly one line. */
function ConvergingServices() {
  const busy = [...services.value.values()].filter(isConverging);
  return (
    <p class="overview-converging hint">
      {busy.length ? `${formatCount(busy.length, "rollout")} in progress: ` : "No rollouts in progress."}
      {busy.slice(0, 20).map((service, index) => (
        <span key={service.id}>
          {index > 0 && ", "}
          <a href={pageUrl("services", service.id)}>{service.name}</a>
          {service.trial?.asked && " (awaiting approval)"}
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
          {productionStacks.value.length > MAX_STACKS && (
            <a href={pageUrl("stacks")}>Show all {productionStacks.value.length}</a>
          )}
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

export default function Overview({ query }: PageProps) {
  if (connection.value.state === "waiting") return <LoadingPage title="Overview" />;
  const hasServices = services.value.size > 0;
  const wantsSteps = query.has("steps");
  const cards = nodeCards.value;
  const maxTasks = Math.max(...cards.map((card) => card.tasks.length));
  return (
    <>
      <PageHeader title="Overview" note={<ClusterCounts />}>
        {hasServices && canManage() && <SetupLink isRequested={wantsSteps} />}
      </PageHeader>
      <ProblemList />
      {hasServices && <ConvergingServices />}
      <Setup isRequested={wantsSteps} />
      <div
        class={
          productionStacks.value.length && cards.length <= MAX_NODES_BESIDE_DEPLOYS
            ? "overview-grid few-nodes"
            : "overview-grid"
        }
      >
        {productionStacks.value.length > 0 && <StacksAndDeploys />}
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
      <TaskTooltip />
    </>
  );
}
