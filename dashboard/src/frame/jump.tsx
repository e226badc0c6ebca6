import { signal } from "@preact/signals";
import { useEffect, useState } from "preact/hooks";
import { nodes, present, services, stacks } from "../live";
import { offered } from "../pages";
import { go, link } from "../router";
import { Dialog } from "../ui/dialog";
import { matches } from "../ui/filter";
import { Icon } from "../ui/icon";
import { taskName } from "../ui/names";
import { addressOf } from "../web/addresses";

const MOST = 50;
const open = signal(false);

interface Target {
  name: string;
  kind: string;
  href: string;
}

function* targets(): Generator<Target> {
  for (const { title, path } of offered()) yield { name: title, kind: "page", href: link(path) };
  for (const { name } of stacks.value.values()) yield { name, kind: "stack", href: link("stacks", name) };
  for (const { id, name, urls = [] } of services.value.values()) {
    yield { name, kind: "service", href: link("services", id) };
    for (const address of urls.map(addressOf)) yield { name: address, kind: "web address", href: link("web", address) };
  }
  for (const { id, name } of nodes.value.values()) yield { name, kind: "node", href: link("nodes", id) };
  for (const list of present.value.values())
    for (const task of list)
      yield { name: taskName(task, services.value, nodes.value), kind: "task", href: link("tasks", task.id) };
}

/** Returns the first matches, with names that start with the search text ranked first. */
function found(search: string): Target[] {
  const [first, other]: [Target[], Target[]] = [[], []];
  for (const target of targets()) {
    if (first.length >= MOST) break;
    if (!matches(search, target.name, target.kind)) continue;
    if (target.name.toLowerCase().startsWith(search)) first.push(target);
    else if (other.length < MOST) other.push(target);
  }
  return [...first, ...other].slice(0, MOST);
}

function Search() {
  const [search, setSearch] = useState("");
  const [chosen, choose] = useState(0);
  const list = found(search.trim().toLowerCase());
  const leave = (): void => {
    open.value = false;
  };
  const press = (event: KeyboardEvent): void => {
    const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
    if (step && list.length) choose((chosen + step + list.length) % list.length);
    else if (event.key === "Enter" && list[chosen]) {
      leave();
      go(list[chosen].href);
    } else return;
    event.preventDefault();
  };
  useEffect(() => document.getElementById(`jump-${chosen}`)?.scrollIntoView({ block: "nearest" }), [chosen]);
  return (
    <Dialog title="Go to" onClose={leave}>
      <div class="jump">
        <input
          type="text"
          role="combobox"
          aria-label="A page, stack, service, node or task"
          aria-expanded="true"
          aria-controls="jump-list"
          aria-activedescendant={list.length ? `jump-${chosen}` : undefined}
          placeholder="A page, stack, service, node or task"
          autoFocus
          value={search}
          onInput={(event) => {
            setSearch(event.currentTarget.value);
            choose(0);
          }}
          onKeyDown={press}
        />
        <div id="jump-list" role="listbox" aria-label="Found">
          {list.map(({ name, kind, href }, index) => (
            <a
              key={href}
              id={`jump-${index}`}
              role="option"
              aria-selected={index === chosen}
              tabIndex={-1}
              href={href}
              onClick={leave}
            >
              {name}
              <span class="hint">{kind}</span>
            </a>
          ))}
        </div>
      </div>
    </Dialog>
  );
}

export function JumpButton() {
  return (
    <button onClick={() => (open.value = true)}>
      <Icon name="search" />
      Go to…
      <kbd>Ctrl K</kbd>
    </button>
  );
}

/** Renders the global search, which Ctrl+K (⌘K) opens unless a terminal has focus. */
export function Jump() {
  useEffect(() => {
    const press = (event: KeyboardEvent): void => {
      const terminal = event.target instanceof Element && event.target.closest(".xterm");
      if (event.key.toLowerCase() !== "k" || !(event.ctrlKey || event.metaKey) || terminal) return;
      event.preventDefault();
      open.value = !open.value;
    };
    addEventListener("keydown", press);
    return () => removeEventListener("keydown", press);
  }, []);
  return open.value ? <Search /> : null;
}
