import { signal } from "@preact/signals";
import { useEffect, useState } from "preact/hooks";
import { nodes, currentTasksByService, services, stacks } from "../live";
import { availablePages } from "../pages";
import { navigate, pageUrl } from "../router";
import { Dialog } from "../ui/dialog";
import { matchesSearch } from "../ui/search-field";
import { Icon } from "../ui/icon";
import { taskName } from "../ui/names";
import { stripScheme } from "../domains/routes";

const MAX_RESULTS = 50;
const open = signal(false);

interface Target {
  name: string;
  kind: string;
  href: string;
}

function* allTargets(): Generator<Target> {
  for (const { title, path } of availablePages()) yield { name: title, kind: "page", href: pageUrl(path) };
  for (const { name } of stacks.value.values()) yield { name, kind: "stack", href: pageUrl("stacks", name) };
  for (const { id, name, urls = [] } of services.value.values()) {
    yield { name, kind: "service", href: pageUrl("services", id) };
    for (const address of urls.map(stripScheme)) yield { name: address, kind: "domain", href: pageUrl("web", address) };
  }
  for (const { id, name } of nodes.value.values()) yield { name, kind: "node", href: pageUrl("nodes", id) };
  for (const list of currentTasksByService.value.values())
    for (const task of list)
      yield { name: taskName(task, services.value, nodes.value), kind: "task", href: pageUrl("tasks", task.id) };
}

/** Returns the first matches, with names that start with the search text ranked first. */
function searchTargets(search: string): Target[] {
  const [prefixMatches, otherMatches]: [Target[], Target[]] = [[], []];
  for (const target of allTargets()) {
    if (prefixMatches.length >= MAX_RESULTS) break;
    if (!matchesSearch(search, target.name, target.kind)) continue;
    if (target.name.toLowerCase().startsWith(search)) prefixMatches.push(target);
    else if (otherMatches.length < MAX_RESULTS) otherMatches.push(target);
  }
  return [...prefixMatches, ...otherMatches].slice(0, MAX_RESULTS);
}

function PaletteDialog() {
  const [search, setSearch] = useState("");
  const [selected, setSelected] = useState(0);
  const list = searchTargets(search.trim().toLowerCase());
  const close = (): void => {
    open.value = false;
  };
  const onKeyDown = (event: KeyboardEvent): void => {
    const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
    if (step && list.length) setSelected((selected + step + list.length) % list.length);
    else if (event.key === "Enter" && list[selected]) {
      close();
      navigate(list[selected].href);
    } else return;
    event.preventDefault();
  };
  useEffect(() => document.getElementById(`palette-${selected}`)?.scrollIntoView({ block: "nearest" }), [selected]);
  return (
    <Dialog title="Go to" onClose={close}>
      <div class="palette">
        <input
          type="text"
          role="combobox"
          aria-label="Search pages, stacks, services, nodes and tasks"
          aria-expanded="true"
          aria-controls="palette-list"
          aria-activedescendant={list.length ? `palette-${selected}` : undefined}
          placeholder="Search pages, stacks, services, nodes and tasks"
          autoFocus
          value={search}
          onInput={(event) => {
            setSearch(event.currentTarget.value);
            setSelected(0);
          }}
          onKeyDown={onKeyDown}
        />
        <div id="palette-list" role="listbox" aria-label="Results">
          {list.map(({ name, kind, href }, index) => (
            <a
              key={href}
              id={`palette-${index}`}
              role="option"
              aria-selected={index === selected}
              tabIndex={-1}
              href={href}
              onClick={close}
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

export function CommandPaletteButton() {
  return (
    <button onClick={() => (open.value = true)}>
      <Icon name="search" />
      Go to…
      <kbd>Ctrl K</kbd>
    </button>
  );
}

/** Renders the global search, which Ctrl+K (⌘K) opens unless a terminal has focus. */
export function CommandPalette() {
  useEffect(() => {
    const onKeyDown = (event: KeyboardEvent): void => {
      const terminal = event.target instanceof Element && event.target.closest(".xterm");
      if (event.key.toLowerCase() !== "k" || !(event.ctrlKey || event.metaKey) || terminal) return;
      event.preventDefault();
      open.value = !open.value;
    };
    addEventListener("keydown", onKeyDown);
    return () => removeEventListener("keydown", onKeyDown);
  }, []);
  return open.value ? <PaletteDialog /> : null;
}
