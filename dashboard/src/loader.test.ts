import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { ApiError } from "./api";
import { Loader, reportClusterChange } from "./loader";

let page: EventTarget & { hidden: boolean };
let openDialog: object | null;
let stop: AbortController;

beforeEach(() => {
  vi.useFakeTimers();
  openDialog = null;
  page = Object.assign(new EventTarget(), { hidden: false, querySelector: () => openDialog });
  vi.stubGlobal("document", page);
  stop = new AbortController();
});

afterEach(() => {
  stop.abort();
  vi.useRealTimers();
});

/** Starts a loader whose requests the test answers. `shown` records its results. */
function start(isSnapshot = false, isFailureFinal = false) {
  const requests: { resolve: (data: string) => void; reject: (error: Error) => void }[] = [];
  const shown: string[] = [];
  const load = () => new Promise<string>((resolve, reject) => requests.push({ resolve, reject }));
  const onError = ({ message }: Error) => shown.push(message);
  const loader = new Loader(
    { load, onData: (data) => shown.push(data), onError, isSnapshot, isFailureFinal },
    stop.signal,
  );
  return { loader, requests, shown };
}

const waitAMinute = () => vi.advanceTimersByTimeAsync(60_000);

test.each([0, 503])("a first load that fails with status %i is retried", async (status) => {
  const { requests, shown } = start(true);
  requests[0]!.reject(new ApiError("down", status));
  await waitAMinute();
  requests[1]!.resolve("data");
  await waitAMinute();
  expect([shown, requests.length]).toEqual([["down", "data"], 2]);
});

test("a rejection is repeated only after a change", async () => {
  const { requests } = start(true);
  requests[0]!.reject(new ApiError("not found", 404));
  await waitAMinute();
  expect(requests).toHaveLength(1);
  reportClusterChange();
  await waitAMinute();
  expect(requests).toHaveLength(2);
});

test.each([
  [0, 2],
  [403, 1],
  [503, 1],
])("a login elsewhere is repeated only if it got no response (%i)", async (status, count) => {
  const { requests } = start(true, true);
  requests[0]!.reject(new ApiError("failed", status));
  await waitAMinute();
  reportClusterChange();
  await waitAMinute();
  expect(requests).toHaveLength(count);
});

test.each([
  [false, 2],
  [true, 1],
])("changes during a request cause one more, unless it is a snapshot (%s)", async (isSnapshot, count) => {
  const { requests } = start(isSnapshot);
  for (let change = 0; change < 100; change++) reportClusterChange();
  await waitAMinute();
  expect(requests).toHaveLength(1);
  requests[0]!.resolve("data");
  await waitAMinute();
  expect(requests).toHaveLength(count);
});

test("a late response does not replace a newer one", async () => {
  const { loader, requests, shown } = start();
  const reloaded = loader.reload();
  requests[1]!.resolve("new");
  await reloaded;
  requests[0]!.resolve("old");
  await waitAMinute();
  expect(shown).toEqual(["new"]);
});

test("a lost connection leaves loaded data in place", async () => {
  const { requests, shown } = start();
  requests[0]!.resolve("data");
  reportClusterChange();
  await waitAMinute();
  requests[1]!.reject(new ApiError("unreachable", 0));
  await waitAMinute();
  expect([shown, requests.length]).toEqual([["data"], 3]);
});

test("a server's failure replaces loaded data only after the dialog is closed", async () => {
  const { requests, shown } = start();
  requests[0]!.resolve("data");
  openDialog = {};
  reportClusterChange();
  await waitAMinute();
  requests[1]!.reject(new ApiError("no leader", 503));
  await waitAMinute();
  expect(shown).toEqual(["data"]);

  openDialog = null;
  requests[2]!.reject(new ApiError("no leader", 503));
  await waitAMinute();
  expect(shown).toEqual(["data", "no leader"]);
});

test("a hidden tab catches up when it is shown", async () => {
  const { requests } = start();
  requests[0]!.resolve("data");
  page.hidden = true;
  reportClusterChange();
  await waitAMinute();
  expect(requests).toHaveLength(1);
  page.hidden = false;
  page.dispatchEvent(new Event("visibilitychange"));
  await waitAMinute();
  expect(requests).toHaveLength(2);
});

test("a stopped loader neither retries nor follows changes", async () => {
  const { requests, shown } = start();
  stop.abort();
  requests[0]!.reject(new ApiError("down", 0));
  reportClusterChange();
  await waitAMinute();
  expect([shown, requests.length]).toEqual([[], 1]);
});
