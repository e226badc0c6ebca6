import { computed, signal } from "@preact/signals";
import { useEffect, useState } from "preact/hooks";
import { connection, health, nodes, present, services, tasksOfService } from "../live";
import type { PageProps } from "../pages";
import { link } from "../router";
import { Empty } from "../ui/empty";
import { Head } from "../ui/head";
import { Mark } from "../ui/mark";
import { ShoalTip } from "../ui/shoal";
import { now } from "../ui/time";
import { count } from "../ui/units";
import type { Address } from "../web/addresses";
import { useAddresses } from "../web/follow";
import { NodeBox } from "./box";
import "./overview.css";
import { boxes } from "./school";
import { troubles } from "./troubles";

const FIRST = 8; // problems shown until the user expands the list

const addresses = signal<readonly Address[]>([]);
const found = computed(() =>
  troubles(
    nodes.value.values(),
    services.value.values(),
    health.value,
    tasksOfService.value,
    now.value,
    addresses.value,
  ),
);
const school = computed(() => boxes(nodes.value, services.value, present.value));

function Troubles() {
  const [all, setAll] = useState(false);
  const known = useAddresses();
  useEffect(() => void (addresses.value = known.found ?? []), [known.found]);
  const list = found.value;
  const title = list.length ? `${count(list.length, "thing needs", "things need")} you` : "All is well";
  return (
    <section class="overview-troubles" aria-label="What is wrong">
      <h2>
        <Mark tone={list[0]?.tone ?? "good"} />
        {title}
      </h2>
      <ul>
        {(all ? list : list.slice(0, FIRST)).map((trouble) => (
          <li key={trouble.key}>
            <a href={trouble.href}>
              <Mark tone={trouble.tone} />
              <strong>{trouble.what}</strong>
              <span class="why">{trouble.why}</span>
            </a>
          </li>
        ))}
      </ul>
      {list.length > FIRST && (
        <button class="quiet" onClick={() => setAll(!all)}>
          {all ? "Show less" : `Show ${list.length - FIRST} more`}
        </button>
      )}
    </section>
  );
}

/** Lists services that are converging. The list changes often, so it always occupies exactly one line. */
function Changing() {
  const busy = [...services.value.values()].filter((service) => health.value.get(service.id)?.tone === "busy");
  return (
    <p class="overview-changing hint">
      {busy.length ? `${count(busy.length, "service is", "services are")} changing: ` : "Nothing is changing."}
      {busy.slice(0, 20).map((service, index) => (
        <span key={service.id}>
          {index > 0 && ", "}
          <a href={link("services", service.id)}>{service.name}</a>
        </span>
      ))}
    </p>
  );
}

function Figures() {
  let running = 0;
  for (const service of health.value.values()) running += service.running;
  return (
    <p class="hint">
      {count(nodes.value.size, "node")}, {count(services.value.size, "service")}, {count(running, "task")} running
    </p>
  );
}

export default function Overview(_: PageProps) {
  if (connection.value.state === "waiting") return <Head title="Overview" />;
  const all = school.value;
  const most = Math.max(...all.map((box) => box.tasks.length));
  return (
    <>
      <Head title="Overview" note={<Figures />} />
      <Troubles />
      <Changing />
      <section class="overview-nodes" aria-label="Nodes with their tasks">
        {all.map((box) => (
          <NodeBox key={box.node?.id ?? ""} {...box} columns={most > 80 ? 32 : most > 24 ? 16 : 12} />
        ))}
      </section>
      {!services.value.size && (
        <Empty title="Nothing runs yet">
          <a class="button primary" href={link("deploy")}>
            Deploy a compose file
          </a>
        </Empty>
      )}
      <ShoalTip />
    </>
  );
}
