import { render } from "preact";
import { useEffect } from "preact/hooks";
import { accessGeneration, onAccessLost } from "./access";
import { watchFindings } from "./findings/store";
import { Layout } from "./layout/layout";
import { watchCluster } from "./live";
import { Login } from "./login";
import { loadSession, session, sessionError } from "./session";
import "./styles/index.css";
import { ActionButton } from "./ui/action-button";
import { EmptyState } from "./ui/empty-state";

let watchers = new AbortController();
onAccessLost(() => watchers.abort());

function App() {
  const current = session.value;
  const isLoggedIn = Boolean(current);
  const generation = accessGeneration.value;
  useEffect(() => {
    if (!isLoggedIn) return;
    const stop = (watchers = new AbortController());
    void watchCluster(stop.signal);
    watchFindings(stop.signal);
    return () => stop.abort();
  }, [isLoggedIn, generation]);
  if (current) return <Layout key={generation} />;
  if (current === null) return <Login />;
  if (!sessionError.value) return null;
  return (
    <EmptyState title="The dashboard could not start">
      <p>{sessionError.value}</p>
      <ActionButton onClick={loadSession}>Retry</ActionButton>
    </EmptyState>
  );
}

void loadSession();
render(<App />, document.getElementById("app")!);
