import { send } from "../api";
import type { Health } from "../health";
import { health, present } from "../live";
import { link } from "../router";
import { can } from "../session";
import { TaskTable } from "../tasks/list";
import { Empty } from "../ui/empty";
import { Facts } from "../ui/facts";
import { Head } from "../ui/head";
import { Mark } from "../ui/mark";
import { Notice } from "../ui/notice";
import { now } from "../ui/time";
import { act } from "../ui/toast";
import { WebCharts } from "../usage/charts";
import {
  type Address,
  PATH,
  addressHealth,
  certified,
  ends,
  isOpen,
  isRenewed,
  issuer,
  settings,
  shown,
  troubles,
} from "./addresses";

export const healthOf = (address: Address): Health =>
  addressHealth(address, health.value.get(address.ServiceID)?.running ?? 0);

const day = new Intl.DateTimeFormat(undefined, { dateStyle: "medium" });

function When({ at, text }: { at: string; text: string }) {
  return (
    <time dateTime={at} title={text}>
      {day.format(new Date(at))}
    </time>
  );
}

/** Shows one web address, which several weighted services can share. */
export function Detail({ of, again }: { of: readonly Address[]; again: () => Promise<void> }) {
  const first = of[0]!;
  const { tone, word } = healthOf(first);
  const steps: Record<string, string> = Object.assign({}, ...of.map(({ Steps }) => Steps));
  const renew = async (): Promise<void> => {
    const name = certified(first);
    const asked = `The cluster asks for a new certificate for ${name}.`;
    await act(() => send("POST", `${PATH}/renew?name=${encodeURIComponent(name)}`), asked);
    await again();
  };
  return (
    <>
      <Head
        title={shown(first)}
        above={[{ title: "Web addresses", href: link("web") }]}
        note={<Mark tone={tone}>{word}</Mark>}
      >
        {isOpen(first.URL) && (
          <a class="button" href={first.URL} target="_blank" rel="noreferrer">
            Open
          </a>
        )}
        {isRenewed(first) && !first.Pending && can(`POST ${PATH}/renew`) && (
          <button onClick={() => void renew()}>{first.Until ? "Renew certificate" : "Try certificate again"}</button>
        )}
      </Head>
      {[...new Set(of.flatMap(troubles))].map((text) => (
        <Notice key={text} tone={tone} next={steps[text]}>
          {text}
        </Notice>
      ))}
      {of.map((address) => (
        <Part key={address.ServiceID} address={address} />
      ))}
    </>
  );
}

function Part({ address }: { address: Address }) {
  const { Certificate, Settings = {} } = address;
  const chosen = settings(address);
  const tasks = (present.value.get(address.ServiceID) ?? []).filter(({ state }) => state === "running");
  return (
    <section>
      <Facts
        of={[
          ["Service", <a href={link("services", address.ServiceID)}>{address.Service}</a>],
          ["Port of its tasks", address.Port],
          ["Certificate", issuer(address)],
          ["Ends", Certificate && <When at={Certificate.Until} text={ends(address, now.value)} />],
          [
            "Next one",
            Certificate?.Renewal && <When at={Certificate.Renewal} text="The cluster asks for it by itself." />,
          ],
          ["Settings", chosen && <span class="mono">{chosen}</span>],
        ]}
      />
      <WebCharts service={address.Service} />
      {Settings["Redirect"] ? null : tasks.length ? <TaskTable of={tasks} /> : <Empty title="It leads to no task" />}
    </section>
  );
}
