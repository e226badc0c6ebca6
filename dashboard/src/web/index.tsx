import { useState } from "preact/hooks";
import { connection } from "../live";
import type { PageProps } from "../pages";
import { link } from "../router";
import { can } from "../session";
import { Empty } from "../ui/empty";
import { Filter, matches, sought } from "../ui/filter";
import { Head } from "../ui/head";
import { Icon } from "../ui/icon";
import { Reasoned } from "../ui/mark";
import { Notice } from "../ui/notice";
import { RANK, byName } from "../ui/order";
import { Table } from "../ui/table";
import { now } from "../ui/time";
import { count } from "../ui/units";
import { often } from "../usage/charts";
import { useUsage } from "../usage/follow";
import { type Address, PATH, away, ends, isOpen, issuer, settings, shown } from "./addresses";
import { Detail, healthOf } from "./detail";
import { useAddresses } from "./follow";
import { Settings } from "./settings";

/** Renders text clamped to two lines, with the full text in a tooltip. */
const Lines = ({ of }: { of: string }) => (
  <span class="reasoned" title={of}>
    {of}
  </span>
);

function List({ of }: { of: readonly Address[] }) {
  const usage = useUsage();
  const rows = of
    .map((address) => ({ address, health: healthOf(address), asked: usage.mean(address.Service) }))
    .filter(({ address, health }) =>
      matches(sought(), address.Address, shown(address), address.Service, health.word, health.why, settings(address)),
    )
    .sort((a, b) => RANK[a.health.tone] - RANK[b.health.tone] || byName(a.address.Address, b.address.Address));
  return (
    <Table
      label="Web addresses"
      rows={rows}
      id={({ address }) => `${address.Address} ${address.ServiceID}`}
      columns={[
        {
          title: "Address",
          width: "210px",
          by: ({ address }) => address.Address,
          cell: ({ address }) => (
            <a href={link("web", address.Address)} title={address.Address}>
              {shown(address)}
            </a>
          ),
        },
        {
          title: "State",
          by: ({ health }) => RANK[health.tone],
          cell: ({ health }) => <Reasoned {...health} />,
        },
        {
          title: "Service",
          width: "16%",
          show: "half",
          by: ({ address }) => address.Service,
          cell: ({ address }) => (
            <>
              <a href={link("services", address.ServiceID)}>{address.Service}</a>
              {address.Port > 0 && <span class="hint">:{address.Port}</span>}
            </>
          ),
        },
        {
          title: "Settings",
          width: "14%",
          show: "wide",
          cell: ({ address }) => <Lines of={settings(address)} />,
        },
        {
          title: "Certificate",
          width: "15%",
          show: "wide",
          by: ({ address }) => address.Until ?? "",
          cell: ({ address }) => <Lines of={[ends(address, now.value), issuer(address)].filter(Boolean).join(", ")} />,
        },
        {
          title: "Requests",
          width: "88px",
          figure: true,
          show: "wide",
          by: ({ asked }) => asked ?? -1,
          cell: ({ asked }) => (asked === null ? "" : often(asked)),
        },
        {
          title: "",
          width: "44px",
          cell: ({ address }) =>
            isOpen(address.URL) && (
              <a
                class="tool"
                href={address.URL}
                target="_blank"
                rel="noreferrer"
                aria-label={`Open ${address.Address}`}
              >
                <Icon name="open" />
              </a>
            ),
        },
      ]}
    />
  );
}

/** Lists web addresses with their target services, certificates and errors. */
export default function Web({ rest: [chosen] }: PageProps) {
  const { found, trouble, again } = useAddresses();
  const [changing, setChanging] = useState(false);
  if (connection.value.state === "waiting" || (!found && !trouble)) return <Head title="Web addresses" />;
  const of = found?.filter(({ Address }) => Address === chosen) ?? [];
  if (of.length) return <Detail of={of} again={again} />;
  return (
    <>
      <Head
        title="Web addresses"
        note={found && <span class="hint">{count(found.length, "address", "addresses")}</span>}
      >
        <Filter label="Search web addresses" />
        {can(`GET ${PATH}/settings`) && <button onClick={() => setChanging(true)}>Certificates and proxies</button>}
      </Head>
      {chosen !== undefined && found && <Empty title="There is no such web address (any more)" />}
      {away(found ?? []).map(({ nodes, why, next }) => (
        <Notice key={why} tone="warn" next={next}>
          {nodes.length > 1 ? "Nodes" : "Node"} {nodes.join(", ")} {nodes.length > 1 ? "do" : "does"} not lead to web
          addresses: {why}
        </Notice>
      ))}
      {trouble ? (
        <Empty title="The web addresses could not be read">{trouble}</Empty>
      ) : found?.length ? (
        <List of={found} />
      ) : (
        <Empty title="No web addresses yet">
          In a compose file, <code>x-shoal: {"{web: shop.example.com}"}</code> gives a service its address.
        </Empty>
      )}
      {changing && <Settings onClose={() => setChanging(false)} />}
    </>
  );
}
