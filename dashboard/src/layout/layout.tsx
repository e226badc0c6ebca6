import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { connection } from "../live";
import { availablePages, pages } from "../pages";
import { pageUrl, currentLocation, restoreScroll } from "../router";
import { logout, session } from "../session";
import { ConfirmationDialog } from "../ui/dialog";
import { Icon } from "../ui/icon";
import { Status } from "../ui/status";
import { useSearchKey } from "../ui/use-search-key";
import { Toasts } from "../ui/toast";
import { ConnectionBanner } from "./connection";
import { CommandPalette, CommandPaletteButton } from "./command-palette";
import { Outlet } from "./outlet";
import { ThemeSwitch } from "./theme";

const GROUPS = [...new Set(pages.map((page) => page.group))];

function NavLinks() {
  const currentPage = currentLocation.value.page;
  return (
    <>
      {GROUPS.map((group) => (
        <section key={group}>
          <h2>{group}</h2>
          {availablePages()
            .filter((page) => page.group === group)
            .map((page) => (
              <a
                key={page.path}
                href={pageUrl(page.path)}
                aria-current={page.path === currentPage ? "page" : undefined}
              >
                <Icon name={page.icon} />
                {page.title}
              </a>
            ))}
        </section>
      ))}
    </>
  );
}

function SessionFooter() {
  const current = session.value;
  if (!current) return null;
  return (
    <footer>
      <div class="server-status">
        <Status
          tone={connection.value.state === "live" ? "good" : connection.value.state === "lost" ? "bad" : "busy"}
        />
        <span title={`Shoal ${current.version}`}>{current.server}</span>
      </div>
      <ThemeSwitch />
      {current.user && current.login !== false && (
        <button
          class="quiet"
          title={`Log out ${current.user.name}`}
          aria-label={`Log out ${current.user.name}`}
          onClick={logout}
        >
          <Icon name="out" />
        </button>
      )}
    </footer>
  );
}

/** Renders the layout shared by all pages: navigation, notices and the dialog container. */
export function Layout() {
  const [open, setOpen] = useState(false); // whether the mobile navigation is open
  const main = useRef<HTMLElement>(null);
  const { page, segments } = currentLocation.value;
  useSearchKey();
  useLayoutEffect(() => {
    setOpen(false);
    restoreScroll();
  }, [page, segments.join("/")]);
  return (
    <div class="layout">
      <a
        class="skip"
        href="#main"
        onClick={(event) => {
          event.preventDefault();
          main.current?.focus();
        }}
      >
        Skip to content
      </a>
      <div class="top-bar">
        <a class="brand" href={pageUrl("")}>
          <img src="./icon.svg" width="26" height="26" alt="" />
          Shoal
        </a>
        <button class="quiet menu" aria-expanded={open} aria-label="Navigation" onClick={() => setOpen(!open)}>
          <Icon name={open ? "close" : "menu"} size={22} />
        </button>
      </div>
      <nav class={open ? "open" : ""} aria-label="Pages">
        <CommandPaletteButton />
        <NavLinks />
        <SessionFooter />
      </nav>
      <main ref={main} tabIndex={-1}>
        <Outlet />
      </main>
      <CommandPalette />
      <ConnectionBanner />
      <Toasts />
      <ConfirmationDialog />
    </div>
  );
}
