import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { connection } from "../live";
import { offered, pages } from "../pages";
import { link, place, settle } from "../router";
import { logout, session } from "../session";
import { Questions } from "../ui/dialog";
import { Icon } from "../ui/icon";
import { Mark } from "../ui/mark";
import { useSearchKey } from "../ui/search";
import { Toasts } from "../ui/toast";
import { Connection } from "./connection";
import { Jump, JumpButton } from "./jump";
import { Outlet } from "./outlet";
import { ThemeSwitch } from "./theme";

const GROUPS = [...new Set(pages.map((page) => page.group))];

function Links() {
  const here = place.value.page;
  return (
    <>
      {GROUPS.map((group) => (
        <section key={group}>
          <h2>{group}</h2>
          {offered()
            .filter((page) => page.group === group)
            .map((page) => (
              <a key={page.path} href={link(page.path)} aria-current={page.path === here ? "page" : undefined}>
                <Icon name={page.icon} />
                {page.title}
              </a>
            ))}
        </section>
      ))}
    </>
  );
}

function Who() {
  const now = session.value;
  if (!now) return null;
  return (
    <footer>
      <div class="who">
        <Mark tone={connection.value.state === "live" ? "good" : connection.value.state === "lost" ? "bad" : "busy"} />
        <span title={`Shoal ${now.version}`}>{now.server}</span>
      </div>
      <ThemeSwitch />
      {now.user && now.login !== false && (
        <button
          class="quiet"
          title={`Log out ${now.user.name}`}
          aria-label={`Log out ${now.user.name}`}
          onClick={logout}
        >
          <Icon name="out" />
        </button>
      )}
    </footer>
  );
}

/** Renders the layout shared by all pages: navigation, notices and the dialog container. */
export function Frame() {
  const [open, setOpen] = useState(false); // whether the mobile navigation is open
  const main = useRef<HTMLElement>(null);
  const { page, rest } = place.value;
  useSearchKey();
  useLayoutEffect(() => {
    setOpen(false);
    settle();
  }, [page, rest.join("/")]);
  return (
    <div class="frame">
      <a
        class="skip"
        href="#main"
        onClick={(event) => {
          event.preventDefault();
          main.current?.focus();
        }}
      >
        Skip the navigation
      </a>
      <div class="bar">
        <a class="brand" href={link("")}>
          <img src="./icon.svg" width="26" height="26" alt="" />
          Shoal
        </a>
        <button class="quiet menu" aria-expanded={open} aria-label="Navigation" onClick={() => setOpen(!open)}>
          <Icon name={open ? "close" : "menu"} size={22} />
        </button>
      </div>
      <nav class={open ? "open" : ""} aria-label="Pages">
        <JumpButton />
        <Links />
        <Who />
      </nav>
      <main ref={main} tabIndex={-1}>
        <Outlet />
      </main>
      <Jump />
      <Connection />
      <Toasts />
      <Questions />
    </div>
  );
}
