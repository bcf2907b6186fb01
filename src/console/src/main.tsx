// The frame of the console: navigation, login, theme and keyboard shortcuts.

import { type FunctionComponent, render } from "preact";
import { useEffect, useState } from "preact/hooks";
import { adoptProxyKey, ApiError, session } from "./api.ts";
import { fromBase64, showKey } from "./bytes.ts";
import { ClusterContext, usePolling } from "./cluster.ts";
import { Dialogs, FormDialog, openDialog } from "./components/dialog.tsx";
import { focusEditor } from "./components/editor.tsx";
import { LoginForm } from "./components/login.tsx";
import { Notice } from "./components/parts.tsx";
import { Table } from "./components/table.tsx";
import { go, link, type Query, useRoute } from "./router.ts";
import { Access } from "./views/access.tsx";
import { ActivityView } from "./views/activity.tsx";
import { Keys } from "./views/keys.tsx";
import { Leases } from "./views/leases.tsx";
import { OverviewView } from "./views/overview.tsx";
import { UsageView } from "./views/usage.tsx";
import { V2Keys } from "./views/v2.tsx";

interface View {
  name: string;
  title: string;
  /** The path of a 20 by 20 drawing. */
  icon: string;
  Page: FunctionComponent<{ query: Query }>;
}

const VIEWS: View[] = [
  { name: "overview", title: "Overview", Page: OverviewView, icon: "M3 15a8 8 0 1 1 14 0M10 12l4-5" },
  { name: "keys", title: "Keys", Page: Keys, icon: "M3 4h9M5 4v12h5M5 10h5M13 10h4M13 16h4" },
  { name: "v2", title: "v2 keys", Page: V2Keys, icon: "M2 4h6l2 2h8v10H2z" },
  { name: "usage", title: "Usage", Page: UsageView, icon: "M3 3h14v14H3zM11 3v14M11 11h6" },
  { name: "activity", title: "Activity", Page: ActivityView, icon: "M2 10h4l2-6 4 12 2-6h4" },
  { name: "leases", title: "Leases and locks", Page: Leases, icon: "M4 9h12v8H4zM7 9V6a3 3 0 0 1 6 0v3" },
  {
    name: "users",
    title: "Users and roles",
    Page: Access,
    icon: "M7 6a3 3 0 1 0 6 0 3 3 0 0 0-6 0M4 17a6 5 0 0 1 12 0",
  },
];

function showShortcuts(): void {
  const rows = [
    ["1 to 7", "Open a view"],
    ["/", "Search the keys"],
    ["Arrows", "Move in the tree, and open or close a folder"],
    ["e", "Move to the editor"],
    ["Ctrl+S", "Save the value"],
    ["Esc", "Close a dialog"],
    ["?", "Show this list"],
  ];
  openDialog(
    <FormDialog title="Keyboard">
      <Table head={["Key", "Action"]} rows={rows.map(([key, action]) => [<kbd key="key">{key}</kbd>, action])} />
      <p class="muted">
        <a href="licenses.txt">Licenses of the console's libraries</a>
      </p>
    </FormDialog>,
  );
}

function onShortcut(event: KeyboardEvent): void {
  const target = event.composedPath()[0] as HTMLElement;
  const isTyping = target.isContentEditable || target.closest?.("input, select, textarea, dialog, .cm-editor");
  if (isTyping || event.ctrlKey || event.metaKey || event.altKey) return;
  const view = VIEWS[Number(event.key) - 1];
  if (view) go(view.name);
  else if (event.key === "?") showShortcuts();
  else if (event.key === "e") {
    event.preventDefault();
    focusEditor();
  } else if (event.key === "/") {
    event.preventDefault();
    if (!document.getElementById("search")) go("keys");
    setTimeout(() => document.getElementById("search")?.focus(), 50);
  }
}

function ThemeButton() {
  const preferred = matchMedia("(prefers-color-scheme: dark)").matches ? "dark" : "light";
  const [chosen, choose] = useState(localStorage.getItem("theme"));
  useEffect(() => {
    if (!chosen) return;
    localStorage.setItem("theme", chosen);
    document.documentElement.dataset.theme = chosen;
  }, [chosen]);
  const other = (chosen ?? preferred) === "dark" ? "light" : "dark";
  return (
    <button class="quiet" onClick={() => choose(other)}>
      {other === "dark" ? "Dark" : "Light"} theme
    </button>
  );
}

function App() {
  const { view, query } = useRoute();
  const { overview, error, samples, tick, changes, refresh } = usePolling();
  const current = VIEWS.find(({ name }) => name === view);
  const needsLogin = error instanceof ApiError && error.needsLogin;
  useEffect(() => void (document.title = `${current?.title ?? "Not found"} · Quorate`), [current]);
  const user = showKey(fromBase64(overview?.user));
  const logOut = (): void => {
    session.logOut();
    location.reload();
  };
  const logIn = async (name: string, password: string): Promise<void> => {
    await session.logIn(name, password);
    // The same user keeps what is in the editor. Another one must not see it.
    if (overview && name !== user) location.reload();
    refresh();
  };
  const revision = `${overview?.header.revision}.${changes}`;
  return (
    <div class="frame">
      <aside>
        <a class="brand" href={link("overview")}>
          <img src="icon.svg" alt="" width="28" height="28" />
          Quorate
        </a>
        <nav aria-label="Views">
          {VIEWS.map(({ name, title, icon }) => (
            <a key={name} href={link(name)} aria-current={name === view ? "page" : undefined}>
              <svg viewBox="0 0 20 20" aria-hidden="true">
                <path d={icon} />
              </svg>
              {title}
            </a>
          ))}
        </nav>
        <footer>
          {session.isReadOnly && <span class="badge warn">Read-only</span>}
          {user && !needsLogin && <span class="user">{user}</span>}
          {session.hasToken() && !needsLogin && (
            <button class="quiet" onClick={logOut}>
              Log out
            </button>
          )}
          <ThemeButton />
          <button class="quiet wide-only" onClick={showShortcuts}>
            Keyboard
          </button>
        </footer>
      </aside>
      <main>
        {needsLogin && <LoginForm title="Log in" logIn={logIn} />}
        {error && !needsLogin && (
          <Notice kind="bad">
            {error.message} {overview && "The page shows the last known state."}
          </Notice>
        )}
        {overview && (
          <ClusterContext.Provider
            value={{ overview, samples, tick, revision, changes, canWrite: !session.isReadOnly, refresh }}
          >
            <div class="page" hidden={needsLogin}>
              {!overview.leader && (
                <Notice kind="bad">
                  This member has no leader. What it shows may be out of date, and changes fail until a quorum elects
                  one.
                </Notice>
              )}
              {current ? <current.Page query={query} /> : <Notice kind="warn">This link leads to no view.</Notice>}
            </div>
            <Dialogs />
          </ClusterContext.Provider>
        )}
      </main>
    </div>
  );
}

adoptProxyKey();
addEventListener("hashchange", adoptProxyKey);
addEventListener("keydown", onShortcut);
render(<App />, document.body);
