import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { RemedyDialog } from "../findings/remedy-dialog";
import { connection } from "../live";
import { type Section, availableSections } from "../pages";
import { pageUrl, currentLocation, restoreScroll } from "../router";
import { type Session, logout, session } from "../session";
import { ConfirmationDialog } from "../ui/dialog";
import { Icon } from "../ui/icon";
import { Status } from "../ui/status";
import { useSearchKey } from "../ui/use-search-key";
import { Toasts } from "../ui/toast";
import { ConnectionBanner } from "./connection";
import { CommandPalette, CommandPaletteButton } from "./command-palette";
import { Outlet } from "./outlet";
import { ThemeSwitch } from "./theme";

const isCurrentSection = ({ pages }: Section): boolean => pages.some(({ path }) => path === currentLocation.value.page);

function MenuLinks() {
  return (
    <div class="menu-links">
      {availableSections().map((section) => (
        <a
          key={section.title}
          href={pageUrl(section.pages[0]!.path)}
          aria-current={isCurrentSection(section) ? (section.pages.length > 1 ? "true" : "page") : undefined}
        >
          <Icon name={section.icon} />
          {section.title}
        </a>
      ))}
    </div>
  );
}

function SectionTabs() {
  const section = availableSections().find(isCurrentSection);
  if (!section || section.pages.length < 2) return null;
  const { page, segments } = currentLocation.value;
  if (page === "stacks" && segments.length) return null; // a stack's page has its own tabs and deploy button
  return (
    <nav class="tabs" aria-label={section.title}>
      {section.pages.map(({ path, title }) => (
        <a key={path} href={pageUrl(path)} aria-current={path === currentLocation.value.page ? "page" : undefined}>
          {title}
        </a>
      ))}
    </nav>
  );
}

function SignedInUser({ user: { name, role }, canLogOut }: { user: NonNullable<Session["user"]>; canLogOut: boolean }) {
  return (
    <div class="signed-in-user" role="group" aria-label="Signed in as">
      <span title={name}>{name}</span>
      <span class="hint">{role}</span>
      {canLogOut && (
        <button class="quiet" title={`Log out ${name}`} aria-label={`Log out ${name}`} onClick={logout}>
          <Icon name="out" />
        </button>
      )}
    </div>
  );
}

function SessionFooter() {
  const current = session.value;
  if (!current) return null;
  return (
    <footer>
      <div class="server-status">
        <Status tone={connection.value.state === "live" ? "good" : connection.value.error ? "bad" : "busy"} />
        <span title={`Shoal ${current.version}`}>{current.server}</span>
      </div>
      <ThemeSwitch />
      {current.user && <SignedInUser user={current.user} canLogOut={current.login !== false} />}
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
      <nav class={open ? "sidebar open" : "sidebar"} aria-label="Pages">
        <CommandPaletteButton />
        <MenuLinks />
        <SessionFooter />
      </nav>
      <div class="content">
        <SectionTabs />
        <main ref={main} tabIndex={-1}>
          <Outlet />
        </main>
      </div>
      <CommandPalette />
      <ConnectionBanner />
      <Toasts />
      <RemedyDialog />
      <ConfirmationDialog />
    </div>
  );
}
