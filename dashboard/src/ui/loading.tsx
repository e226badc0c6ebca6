import { PageHeader } from "./page-header";

/** Renders a placeholder for content that is being fetched. */
export function Loading() {
  return (
    <p class="empty" aria-busy="true">
      Loading…
    </p>
  );
}

export function LoadingPage({ title }: { title: string }) {
  return (
    <>
      <PageHeader title={title} />
      <Loading />
    </>
  );
}
