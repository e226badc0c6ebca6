import { render } from "preact";
import { useEffect } from "preact/hooks";
import { watchFindings } from "./findings/store";
import { Layout } from "./layout/layout";
import { watchCluster } from "./live";
import { Login } from "./login";
import { loadSession, session, sessionError } from "./session";
import "./styles/index.css";
import { EmptyState } from "./ui/empty-state";

function App() {
  const current = session.value;
  const isLoggedIn = Boolean(current);
  useEffect(() => {
    if (!isLoggedIn) return;
    const stop = new AbortController();
    void watchCluster(stop.signal);
    void watchFindings(stop.signal);
    return () => stop.abort();
  }, [isLoggedIn]);
  if (current) return <Layout />;
  if (current === null) return <Login />;
  if (!sessionError.value) return null;
  return (
    <EmptyState title="The dashboard could not start">
      <p>{sessionError.value}</p>
      <button onClick={() => void loadSession()}>Retry</button>
    </EmptyState>
  );
}

void loadSession();
render(<App />, document.getElementById("app")!);
