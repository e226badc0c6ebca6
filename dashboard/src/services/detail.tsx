import { useState } from "preact/hooks";
import { send } from "../api";
import { health, present, tasksOfService } from "../live";
import { go, link } from "../router";
import { may } from "../session";
import type { Service } from "../state";
import { ask } from "../ui/dialog";
import { Empty } from "../ui/empty";
import { Facts } from "../ui/facts";
import { Head } from "../ui/head";
import { Mark } from "../ui/mark";
import { Notice } from "../ui/notice";
import { Ago, At } from "../ui/time";
import { act } from "../ui/toast";
import { TaskCharts, WebCharts } from "../usage/charts";
import { addressOf } from "../web/addresses";
import { Canary } from "./canary";
import { RollBack, Scale, Update } from "./dialogs";
import { inspect, save } from "./requests";
import { Runs } from "./runs";
import { Settings } from "./settings";
import { plainImage } from "./fields";
import { Places } from "./places";
import { Timeline } from "./timeline";

const DIALOGS = { scale: Scale, update: Update, back: RollBack };

async function restart(service: Service): Promise<void> {
  const text = "Its tasks are replaced one after another, as its update rules say.";
  if (!(await ask({ title: `Restart ${service.name}?`, text, action: "Restart" }))) return;
  await act(async () => {
    const found = await inspect(service.id);
    const template = found.Spec.TaskTemplate;
    await save(found, { ...found.Spec, TaskTemplate: { ...template, ForceUpdate: (template.ForceUpdate ?? 0) + 1 } });
  }, `${service.name} restarts.`);
}

async function remove(service: Service): Promise<void> {
  const text = "All its tasks end. Volumes stay.";
  if (!(await ask({ title: `Remove ${service.name}?`, text, action: "Remove", danger: true }))) return;
  if (await act(() => send("DELETE", `/services/${service.id}`), `${service.name} is removed.`)) go(link("services"));
}

function Actions({ service, running }: { service: Service; running: number }) {
  const [open, setOpen] = useState<keyof typeof DIALOGS | null>(null);
  const View = open && DIALOGS[open];
  const logs = (
    <a class="button" href={link("logs", { service: service.id })}>
      Logs
    </a>
  );
  if (!may(service.stack)) return logs;
  return (
    <>
      {logs}
      {service.wanted !== null && !service.mode.endsWith("job") && !service.follows && (
        <button onClick={() => setOpen("scale")}>Scale</button>
      )}
      <button onClick={() => setOpen("update")}>Update</button>
      <button onClick={() => setOpen("back")}>Roll back</button>
      <button onClick={() => void restart(service)}>Restart</button>
      <button onClick={() => void remove(service)}>Remove</button>
      {View && <View service={service} running={running} onClose={() => setOpen(null)} />}
    </>
  );
}

/** Shows a service's web addresses and their request metrics. */
function People({ urls, service }: { urls: readonly string[]; service: string }) {
  return (
    <section aria-label="Web addresses">
      <div class="section-head">
        <h2>Web addresses</h2>
        <p class="services-addresses">
          {urls.map(addressOf).map((address) => (
            <a key={address} href={link("web", address)}>
              {address}
            </a>
          ))}
        </p>
      </div>
      <WebCharts service={service} />
    </section>
  );
}

export function Detail({ service }: { service: Service }) {
  const state = health.value.get(service.id)!;
  const tasks = tasksOfService.value.get(service.id) ?? [];
  return (
    <>
      <Head
        title={service.name}
        above={[{ title: "Services", href: link("services") }]}
        note={
          <Mark tone={state.tone}>
            {state.word}, {state.running} of {state.wanted}
          </Mark>
        }
      >
        <Actions service={service} running={state.running} />
      </Head>
      {state.why && <Notice tone={state.tone}>{state.why}</Notice>}
      <Facts
        of={[
          ["Image", <span class="mono">{plainImage(service.image)}</span>],
          ["Stack", service.stack && <a href={link("stacks", service.stack)}>{service.stack}</a>],
          ["Reached at", !!(service.urls?.length || service.ports.length) && <Places of={service} />],
          ["Mode", service.mode],
          ["Follows the load", service.follows],
          ["Next run", !!service.next && !service.stopped && <At time={service.next} />],
          ["Updated", <Ago at={service.updated} />],
          ["Created", <Ago at={service.created} />],
          ["Last update", service.update?.message !== state.why && service.update?.message],
        ]}
      />
      <TaskCharts tasks={(present.value.get(service.id) ?? []).map((task) => task.id)} />
      {service.trial && <Canary service={service} tasks={tasks} />}
      {service.mode.endsWith("job") && <Runs service={service} />}
      {!!service.urls?.length && <People urls={service.urls} service={service.name} />}
      {tasks.length ? <Timeline tasks={tasks} /> : <Empty title="It has no tasks" />}
      <Settings service={service} />
    </>
  );
}
