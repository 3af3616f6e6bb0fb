import type { JSX } from "preact";
import { useEffect, useErrorBoundary, useRef } from "preact/hooks";
import { PREFIX } from "./api/redis";
import { DialogSlot } from "./components/dialog";
import { Brand, Icon, type IconName } from "./components/icons";
import { Empty, Failure, Loading } from "./components/states";
import { ThemeSwitch } from "./components/theme";
import { AccessPage } from "./pages/access/page";
import { BackupsPage } from "./pages/backups";
import { KeysPage } from "./pages/keys/page";
import { NodesPage } from "./pages/nodes/page";
import { OutagePage } from "./pages/outage";
import { OverviewPage } from "./pages/overview/page";
import { QuotasPage } from "./pages/quotas";
import { RedisPage } from "./pages/redis/page";
import { RequestsPage } from "./pages/requests";
import { ShardsPage } from "./pages/shards/page";
import { SignInPage } from "./pages/sign-in";
import { StreamsPage } from "./pages/streams/page";
import { mayWithin } from "./rights";
import { link, route } from "./route";
import { hasToken, session, signOut } from "./session";

interface Page {
  name: IconName;
  title: string;
  /** One of these is needed. */
  verbs?: string[];
  /** The verb is needed on some key with this prefix. */
  prefix?: string;
  View: () => JSX.Element;
}

const PAGES: Page[] = [
  { name: "overview", title: "Overview", View: OverviewPage },
  { name: "nodes", title: "Nodes", verbs: ["cluster"], View: NodesPage },
  { name: "shards", title: "Shards", verbs: ["cluster"], View: ShardsPage },
  { name: "keys", title: "Keys", verbs: ["read", "write"], View: KeysPage },
  { name: "streams", title: "Streams", verbs: ["read"], View: StreamsPage },
  { name: "redis", title: "Redis", verbs: ["read"], prefix: PREFIX, View: RedisPage },
  { name: "quotas", title: "Quotas", verbs: ["cluster", "read"], View: QuotasPage },
  { name: "requests", title: "Slow requests", verbs: ["cluster"], View: RequestsPage },
  { name: "backups", title: "Backups", verbs: ["cluster"], View: BackupsPage },
  { name: "access", title: "Users and roles", verbs: ["auth"], View: AccessPage },
];

export function App(): JSX.Element {
  const now = session.value;
  if (now.state === "signed in") {
    const { name, kind } = now.identity;
    // With other rights, nothing stays that was read under the earlier ones.
    return <Shell key={JSON.stringify(now.identity)} user={kind === "none" ? undefined : name} />;
  }
  return (
    <main class="alone">
      <Brand />
      {now.state === "loading" && <Loading />}
      {now.state === "signed out" && <SignInPage reason={now.reason} />}
      {now.state === "outage" && <OutagePage error={now.error} readiness={now.readiness} />}
    </main>
  );
}

function Shell({ user }: { user?: string }): JSX.Element {
  const pages = PAGES.filter(
    ({ verbs, prefix = "" }) => verbs?.some((verb) => mayWithin(verb, prefix)) ?? true,
  );
  const name = route.value.page || "overview";
  const page = pages.find((one) => one.name === name);
  const main = useRef<HTMLElement>(null);
  useEffect(() => {
    document.title = page ? `${page.title} · Ringfort` : "Ringfort";

    scrollTo(0, 0);
  }, [page]);
  return (
    <div class="shell">
      <header class="side">
        <button type="button" class="skip" onClick={() => main.current?.focus()}>
          Skip to the page
        </button>
        <Brand />
        <nav aria-label="Pages">
          {pages.map((one) => (
            <a key={one.name} href={link(one.name)} aria-current={one === page ? "page" : "false"}>
              <Icon name={one.name} />
              {one.title}
            </a>
          ))}
        </nav>
        <div class="account">
          <span class="who">
            {user === undefined ? "Authentication is off" : <bdi>{user}</bdi>}
          </span>
          {hasToken() && (
            <button type="button" class="quiet" onClick={signOut}>
              Sign out
            </button>
          )}
          <ThemeSwitch />
        </div>
      </header>
      <main ref={main} tabIndex={-1}>
        {page ? <Guarded key={name} page={page} /> : <Missing />}
        <DialogSlot />
      </main>
    </div>
  );
}

/** A page that cannot show an answer leaves the others usable. */
function Guarded({ page: { View } }: { page: Page }): JSX.Element {
  const [error, reset] = useErrorBoundary((caught) => console.error(caught));
  return error ? <Failure error={error} retry={reset} /> : <View />;
}

function Missing(): JSX.Element {
  return (
    <>
      <h1>No such page</h1>
      <Empty title="This page does not exist, or your roles do not allow it">
        <a href={link("overview")}>Go to the overview</a>
      </Empty>
    </>
  );
}
