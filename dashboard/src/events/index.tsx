import { useEffect, useMemo, useState } from "preact/hooks";
import type { PageProps } from "../pages";
import { link, replace } from "../router";
import { can } from "../session";
import { Dialog } from "../ui/dialog";
import { Empty } from "../ui/empty";
import { Head } from "../ui/head";
import { Mark } from "../ui/mark";
import { type Column, Table } from "../ui/table";
import { count } from "../ui/units";
import "./events.css";
import { type Happening, says } from "./happening";
import { Stream } from "./stream";

const time = new Intl.DateTimeFormat(undefined, { timeStyle: "medium", hourCycle: "h23" });
const full = new Intl.DateTimeFormat(undefined, { dateStyle: "short", timeStyle: "medium" });
const PAGES: Record<string, string> = { service: "services", node: "nodes", stack: "stacks", task: "tasks" };

/** Shows events of the cluster and this node, or the audit log with `?by=user`. */
export default function Events({ query }: PageProps) {
  const audit = query.get("by") === "user";
  return (
    <>
      <Head title="Events">
        {can("GET /shoal/v1/cluster/audit") && (
          <div class="events-which" role="group" aria-label="What to show">
            <button aria-pressed={!audit} onClick={() => replace(link("events"))}>
              What happens
            </button>
            <button aria-pressed={audit} onClick={() => replace(link("events", { by: "user" }))}>
              Who changed what
            </button>
          </div>
        )}
      </Head>
      <List key={String(audit)} audit={audit} />
    </>
  );
}

function List({ audit }: { audit: boolean }) {
  const stream = useMemo(() => new Stream(audit), []);
  useEffect(() => () => stream.close(), []);
  const [text, setText] = useState("");
  const [kind, setKind] = useState("");
  const [opened, setOpened] = useState<Happening | null>(null);
  const [held, setHeld] = useState<readonly Happening[] | null>(null); // freezes the list while scrolled down

  useEffect(() => {
    const look = (): void => setHeld((old) => (scrollY < 8 ? null : (old ?? stream.happened.peek())));
    addEventListener("scroll", look, { passive: true });
    return () => removeEventListener("scroll", look);
  }, []);

  const all = held ?? stream.happened.value;
  const kinds = useMemo(() => [...new Set(all.map((one) => one.kind))].filter(Boolean).sort(), [all]);
  const rows = useMemo(() => all.filter((one) => (!kind || one.kind === kind) && says(one, text)), [all, kind, text]);
  const later = held ? stream.happened.value.findIndex((one) => one === held[0]) : 0;
  return (
    <>
      <div class="events-tools">
        <input
          type="search"
          placeholder="Search"
          aria-label="Search in events"
          value={text}
          onInput={(event) => setText(event.currentTarget.value)}
        />
        <select aria-label="Kind" value={kind} onChange={(event) => setKind(event.currentTarget.value)}>
          <option value="">All kinds</option>
          {kinds.map((name) => (
            <option key={name}>{name}</option>
          ))}
        </select>
        <span role="status">
          {stream.trouble.value ? <Mark tone="bad">{stream.trouble.value}</Mark> : <Mark tone="good">Live</Mark>}
        </span>
      </div>
      {rows.length ? (
        <div class="events-list">
          <Table label="Events" rows={rows} id={(row) => keyOf(row)} columns={columns(audit, setOpened)} />
        </div>
      ) : (
        <Empty title={all.length ? "Nothing matches" : "Nothing has happened in the last 24 hours"}>
          {!all.length && "What happens from now on appears here."}
        </Empty>
      )}
      {later > 0 && (
        <button class="events-later" onClick={() => scrollTo({ top: 0 })}>
          {count(later, "new event")}
        </button>
      )}
      {opened && <Details one={opened} onClose={() => setOpened(null)} />}
    </>
  );
}

const keys = new WeakMap<Happening, string>();
let last = 0;

function keyOf(one: Happening): string {
  let key = keys.get(one);
  if (!key) keys.set(one, (key = String(++last)));
  return key;
}

function columns(audit: boolean, open: (one: Happening) => void): Column<Happening>[] {
  const what = (one: Happening): string =>
    audit ? `${one.action} ${one.kind} ${one.name}` : `${one.kind} ${one.action}`;
  const who: Column<Happening> = { title: "Who", cell: (one) => <span title={one.who}>{one.who}</span>, width: "20%" };
  const name: Column<Happening> = { title: "Name", width: "26%", cell: (one) => <Name one={one} /> };
  return [
    {
      title: "Time",
      width: "76px",
      cell: ({ at }) => <time title={full.format(at * 1000)}>{time.format(at * 1000)}</time>,
    },
    ...(audit ? [who] : []),
    {
      title: "What",
      width: audit ? "30%" : "140px",
      cell: (one) => (
        <button class="events-open" title="Show all of it" onClick={() => open(one)}>
          {what(one)}
        </button>
      ),
    },
    ...(audit ? [] : [name]),
    {
      title: "More",
      show: "half",
      cell: (one) => (
        <span class="reasoned" title={one.more}>
          {one.more}
        </span>
      ),
    },
  ];
}

function Name({ one }: { one: Happening }) {
  const page = PAGES[one.kind];
  if (!page || one.action === "remove") return <span title={one.name}>{one.name}</span>;
  return <a href={link(page, one.kind === "stack" ? one.name : one.id)}>{one.name}</a>;
}

function Details({ one, onClose }: { one: Happening; onClose: () => void }) {
  return (
    <Dialog title={`${one.kind} ${one.action}: ${one.name}`} onClose={onClose} wide>
      <dl class="events-all">
        <dt>Time</dt>
        <dd>{full.format(one.at * 1000)}</dd>
        {one.all
          .filter(([, value]) => value)
          .map(([name, value], index) => (
            <div key={index}>
              <dt>{name}</dt>
              <dd>{value}</dd>
            </div>
          ))}
      </dl>
      <div class="actions end">
        <button onClick={onClose}>Close</button>
      </div>
    </Dialog>
  );
}
