import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import { escapeInvisible } from "../logs/ansi";
import { Checkbox } from "../ui/checkbox";
import { Notice } from "../ui/notice";
import { Status } from "../ui/status";
import { RelativeTime } from "../ui/time";
import { MASK } from "../variables/masking";
import "./stacks.css";

interface ReviewedVariable {
  Key: string;
  Value: string;
  Expression: string;
  By: string;
  At: string;
  IsChanged: boolean;
}

interface ReviewedImage {
  Service: string;
  Image: string;
  Digest: string;
  Revision: number;
  By: string;
  IsCurrent: boolean;
  IsChanged: boolean;
}

/** ReviewJson in common/responses/reviews.py. */
export interface Review {
  User: string;
  Fingerprint: string;
  IsComplete: boolean;
  Variables: ReviewedVariable[];
  RemovedVariables: string[];
  Files: string[];
  FormerFiles: string[] | null;
  Images: ReviewedImage[];
}

const escapeLines = (text: string): string => text.split("\n").map(escapeInvisible).join("\n");

function Item({ name, note, children }: { name: string; note?: ComponentChildren; children?: ComponentChildren }) {
  return (
    <li class="stacks-item">
      <div>
        <p class="stacks-item-heading">
          <strong class="mono">{escapeInvisible(name)}</strong>
          {note}
        </p>
        {children}
      </div>
    </li>
  );
}

function Section({
  title,
  changed,
  unchanged,
}: {
  title: string;
  changed: ComponentChildren[];
  unchanged: ComponentChildren[];
}) {
  return (
    <section class="stacks-review" aria-label={title}>
      <h3>{title}</h3>
      {changed.length ? (
        <ul aria-label={`Changed ${title.toLowerCase()}`}>{changed}</ul>
      ) : (
        <p class="hint">No changes.</p>
      )}
      {unchanged.length > 0 && (
        <details>
          <summary>Unchanged ({unchanged.length})</summary>
          <ul>{unchanged}</ul>
        </details>
      )}
    </section>
  );
}

function Variables({ review, showsValues }: { review: Review; showsValues: boolean }) {
  const render = ({ Key, Value, Expression, By, At }: ReviewedVariable) => (
    <Item
      key={Key}
      name={Key}
      note={
        <span class="hint">
          <RelativeTime at={Date.parse(At) / 1000} />
          {By && ` by ${By}`}
          {!Value && ", empty"}
        </span>
      }
    >
      {Value && <pre class="stacks-text">{showsValues ? escapeLines(Value) : MASK}</pre>}
      {showsValues && Expression && <pre class="stacks-text hint">from {escapeLines(Expression)}</pre>}
    </Item>
  );
  const changed = review.Variables.filter(({ IsChanged }) => IsChanged).map(render);
  const unchanged = review.Variables.filter(({ IsChanged }) => !IsChanged).map(render);
  const removed = review.RemovedVariables.map((key) => (
    <Item key={key} name={key} note={<Status tone="warn">removed</Status>} />
  ));
  return <Section title="Variables" changed={[...changed, ...removed]} unchanged={unchanged} />;
}

function ComposeFiles({ review: { Files, FormerFiles } }: { review: Review }) {
  const former = FormerFiles ?? [];
  const render = (label: string) => (file: string) => (
    <Item key={file} name={file} note={label && <Status tone="warn">{label}</Status>} />
  );
  const added = Files.filter((file) => !former.includes(file)).map(render(FormerFiles ? "added" : ""));
  const removed = former.filter((file) => !Files.includes(file)).map(render("removed"));
  const unchanged = Files.filter((file) => former.includes(file)).map(render(""));
  return <Section title="Compose files" changed={[...added, ...removed]} unchanged={unchanged} />;
}

function describeImageUse({ Revision, By, IsCurrent }: ReviewedImage): string {
  if (!Revision) return "pushed to its tag, so the next commit can deploy it";
  const origin = By ? `revision ${Revision} by ${By}` : `revision ${Revision}`;
  return `${origin}, ${IsCurrent ? "in use" : "a rollback can restore it"}`;
}

function Images({ images }: { images: ReviewedImage[] }) {
  const render = (image: ReviewedImage) => (
    <Item
      key={`${image.Service} ${image.Revision} ${image.Digest}`}
      name={image.Service}
      note={<span class="hint">{describeImageUse(image)}</span>}
    >
      <pre class="stacks-text">{escapeLines([image.Image, image.Digest].join("\n").trim())}</pre>
    </Item>
  );
  const changed = images.filter(({ IsChanged }) => IsChanged).map(render);
  const unchanged = images.filter(({ IsChanged }) => !IsChanged).map(render);
  return <Section title="Images" changed={changed} unchanged={unchanged} />;
}

/** Shows everything that an approval vouches for. What deploy users have not changed is folded. */
export function ReviewedChanges({ review }: { review: Review }) {
  const [showsValues, setShowsValues] = useState(false);
  return (
    <>
      <p>
        Commits have had only the deploy role since user {review.User} changed this stack. Approving gives them the
        admin role with the settings below, and deploys the latest commit if it has failed, was canceled or lacks these
        values. Check above all the values that choose a path on a node.
      </p>
      {!review.IsComplete && (
        <Notice tone="warn">
          The cluster has no complete record of these changes. Everything that may have changed is listed, except for
          removed variables and files.
        </Notice>
      )}
      {review.Variables.length > 0 && <Checkbox label="Show values" checked={showsValues} onChange={setShowsValues} />}
      <Variables review={review} showsValues={showsValues} />
      <ComposeFiles review={review} />
      <Images images={review.Images} />
    </>
  );
}
