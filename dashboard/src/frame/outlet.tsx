import { signal } from "@preact/signals";
import { type ComponentType } from "preact";
import { useEffect } from "preact/hooks";
import { type Page, type PageProps, pages } from "../pages";
import { link, place } from "../router";
import { Empty } from "../ui/empty";
import { Head } from "../ui/head";

/** Caches the component of each loaded page, or the error if loading failed. */
const loaded = signal<ReadonlyMap<Page, ComponentType<PageProps> | Error>>(new Map());

async function load(page: Page): Promise<void> {
  const found = await page.load().then(
    (module) => module.default,
    (error: unknown) => (error instanceof Error ? error : new Error(String(error))),
  );
  loaded.value = new Map(loaded.value).set(page, found);
}

/** Renders the page for the current URL. */
export function Outlet() {
  const here = place.value;
  const page = pages.find(({ path }) => path === here.page);
  const view = page && loaded.value.get(page);
  useEffect(() => {
    if (page && !view) void load(page);
  }, [page]);
  if (!page)
    return (
      <>
        <Head title="No such page" />
        <Empty title="There is no such page">
          <a href={link("")}>Go to the overview</a>
        </Empty>
      </>
    );
  if (view instanceof Error)
    return (
      <>
        <Head title={page.title} />
        <Empty title="This page could not be loaded">
          <p>The server may have been updated or may be away.</p>
          <button onClick={() => location.reload()}>Load again</button>
        </Empty>
      </>
    );
  const View = view;
  return View ? <View rest={here.rest} query={here.query} /> : null;
}
