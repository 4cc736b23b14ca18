import "@fontsource-variable/inter";
import "./styles/base.css";
import "./styles/layout.css";
import "./styles/messages.css";
import { StrictMode } from "react";
import { createRoot } from "react-dom/client";
import { ClientContext, startClient } from "./client";
import { Login } from "./components/Login";
import { Workspace } from "./components/Workspace";
import { type Account, readAccount, waitForSession } from "./session";

const root = createRoot(document.getElementById("root") as HTMLElement);

/** A client belongs to one user, so this runs again after each login and logout. */
async function showPage(stored?: Account | null) {
  root.render(<p className="waiting">Connecting…</p>);
  const account = stored ?? (await waitForSession());
  root.render(
    <StrictMode>
      {account ? (
        <ClientContext key={account.uid} value={startClient(account, showPage)}>
          <Workspace onLogout={showPage} />
        </ClientContext>
      ) : (
        <Login onLogin={showPage} />
      )}
    </StrictMode>,
  );
}

showPage(readAccount());

// Browsers allow a service worker only with HTTPS, or on their own computer.
if (import.meta.env.PROD) {
  navigator.serviceWorker?.register("/service-worker.js").catch(console.warn);
}
