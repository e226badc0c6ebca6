import type { ComponentChildren } from "preact";
import { useEffect } from "preact/hooks";

interface Props {
  title: string;
  /** Breadcrumbs to the parent pages. */
  breadcrumbs?: { title: string; href: string }[];
  /** A status or metric displayed next to the title. */
  note?: ComponentChildren;
  /** Action buttons, aligned right. */
  children?: ComponentChildren;
}

/** Renders the page header with its title and actions, and sets the document title. */
export function PageHeader({ title, breadcrumbs = [], note, children }: Props) {
  useEffect(() => {
    document.title = `${title} · Shoal`;
  }, [title]);
  return (
    <header class="page-header">
      <div class="page-header-title">
        {breadcrumbs.map((page) => (
          <a key={page.href} class="breadcrumb" href={page.href}>
            {page.title}
          </a>
        ))}
        <h1 tabIndex={-1}>{title}</h1>
        {note}
      </div>
      {children && <div class="actions">{children}</div>}
    </header>
  );
}
