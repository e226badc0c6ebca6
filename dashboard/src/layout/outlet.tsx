import { signal } from "@preact/signals";
import { type ComponentType } from "preact";
import { useEffect } from "preact/hooks";
import { type Page, pages } from "../pages";
import { type PageProps, pageUrl, currentLocation } from "../router";
import { EmptyState } from "../ui/empty-state";
import { PageHeader } from "../ui/page-header";

/** Caches the component of each loaded page, or the error if loading failed. */
const loadedPages = signal<ReadonlyMap<Page, ComponentType<PageProps> | Error>>(new Map());

async function loadPage(page: Page): Promise<void> {
  const component = await page.load().then(
    (module) => module.default,
    (error: unknown) => (error instanceof Error ? error : new Error(String(error))),
  );
  loadedPages.value = new Map(loadedPages.value).set(page, component);
}

/** Renders the page for the current URL. */
export function Outlet() {
  const current = currentLocation.value;
  const page = pages.find(({ path }) => path === current.page);
  const view = page && loadedPages.value.get(page);
  useEffect(() => {
    if (page && !view) void loadPage(page);
  }, [page]);
  if (!page)
    return (
      <>
        <PageHeader title="Not found" />
        <EmptyState title="Page not found">
          <a href={pageUrl("")}>Go to the overview</a>
        </EmptyState>
      </>
    );
  if (view instanceof Error)
    return (
      <>
        <PageHeader title={page.title} />
        <EmptyState title="This page could not be loaded">
          <p>The server may have been upgraded or may be unreachable.</p>
          <button onClick={() => location.reload()}>Reload</button>
        </EmptyState>
      </>
    );
  const View = view;
  return View ? <View segments={current.segments} query={current.query} /> : null;
}
