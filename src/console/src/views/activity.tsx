// Who loads the cluster: users, clients, prefixes, keys, slow requests and watchers.

import type { ComponentChildren } from "preact";
import { call } from "../api.ts";
import { fromBase64, shortKey, showRange } from "../bytes.ts";
import { useCluster, useLoad } from "../cluster.ts";
import { Card, Heading, KeyLink, Meter, Notice, Show } from "../components/parts.tsx";
import { countCell, ranked, sizeCell, Table } from "../components/table.tsx";
import { count, duration, latency, num, plural, rate } from "../format.ts";
import type { Activity, Traffic } from "../messages.ts";
import { link } from "../router.ts";

type SlowRequest = NonNullable<Activity["slowest"]>[number];

/** The likely cause, and the stages that took a hundredth of the time or more. */
function Why({ slow }: { slow: SlowRequest }) {
  const stages = (slow.stages ?? []).filter((stage) => 100 * num(stage.duration_us) >= num(slow.latency_us));
  return (
    <div class="why">
      {slow.cause && <div>{slow.cause}</div>}
      <div class="muted">{stages.map((stage) => `${stage.name} ${latency(num(stage.duration_us))}`).join(", ")}</div>
    </div>
  );
}

const plain = (name: string | undefined, none: string): ComponentChildren =>
  name ? <span class="key">{shortKey(fromBase64(name))}</span> : <span class="muted">{none}</span>;

const latencyCell = (micros: number) => ranked(micros, latency(micros));

function keyName({ name, is_v2 }: Traffic, isFolder: boolean): ComponentChildren {
  const key = fromBase64(name);
  if (is_v2) {
    return (
      <>
        <a class="key" href={link("v2", isFolder ? { prefix: key } : { key })}>
          {shortKey(key || "/")}
        </a>{" "}
        <span class="badge">v2</span>
      </>
    );
  }
  return key ? <KeyLink name={key} isFolder={isFolder || key.endsWith("/")} /> : <span class="muted">top level</span>;
}

function Tables({ activity, isRoot }: { activity: Activity; isRoot?: boolean }) {
  const secs = num(activity.window_ms) / 1000 || 1;
  const traffic = (title: string, column: string, rows: Traffic[] = [], name: (row: Traffic) => ComponentChildren) => (
    <Card title={title}>
      <Table
        head={[column, "#Requests/s", "#Writes/s", "#In/s", "#Out/s", "#Mean", "#Failed"]}
        empty="No requests."
        rows={rows.map((row) => [
          name(row),
          ranked(
            row.requests,
            <Meter share={num(row.requests) / Math.max(...rows.map((other) => num(other.requests)))}>
              {rate(num(row.requests) / secs)}
            </Meter>,
          ),
          ranked(row.writes, rate(num(row.writes) / secs)),
          sizeCell(num(row.received_bytes) / secs),
          sizeCell(num(row.sent_bytes) / secs),
          latencyCell(num(row.latency_us) / (num(row.requests) || 1)),
          countCell(row.errors),
        ])}
      />
    </Card>
  );
  return (
    <>
      {activity.missing_members && (
        <Notice kind="warn">The requests of {activity.missing_members.join(", ")} are missing.</Notice>
      )}
      <div class="pairs">
        {traffic("Users", "User or certificate", activity.users, (row) => plain(row.name, "anonymous"))}
        {isRoot && traffic("Clients", "Address", activity.clients, (row) => plain(row.name, "unix socket"))}
        {traffic("Prefixes", "Prefix", activity.prefixes, (row) => keyName(row, true))}
        {traffic("Hottest keys", "Key", activity.keys, (row) => keyName(row, false))}
      </div>
      <Card title="Slowest requests">
        <Table
          head={["Request", "Key", "User", "Client", "Member", "#Ago", "#Latency", "Why"]}
          rows={(activity.slowest ?? []).map((slow) => [
            slow.operation,
            <span key="keys" class="key">
              {slow.range_end
                ? showRange(fromBase64(slow.key), fromBase64(slow.range_end))
                : shortKey(fromBase64(slow.key))}
            </span>,
            plain(slow.user, "anonymous"),
            slow.address,
            slow.member,
            ranked(-num(slow.time_ms), duration(Math.max(0, Date.now() - num(slow.time_ms)) / 1000)),
            latencyCell(num(slow.latency_us)),
            <Why key="why" slow={slow} />,
          ])}
        />
      </Card>
      <Card title="Watchers" actions={<span class="muted">The most lagging first</span>}>
        <Table
          head={["Keys", "User", "Client", "Member", "#Revisions behind", "#Queued"]}
          rows={(activity.watchers ?? []).map((watcher) => [
            <span key="keys" class="key">
              {showRange(fromBase64(watcher.key), fromBase64(watcher.range_end))}
            </span>,
            plain(watcher.user, "anonymous"),
            watcher.address,
            watcher.member,
            ranked(
              watcher.lag_revisions,
              <span class={watcher.lag_revisions ? "warn" : undefined}>{count(watcher.lag_revisions)}</span>,
            ),
            sizeCell(watcher.queued_bytes),
          ])}
        />
      </Card>
    </>
  );
}

export function ActivityView() {
  const { tick, overview } = useCluster();
  const loaded = useLoad("", Math.floor(tick / 2), () => call("inspect/activity", { limit: 10 }));
  const note =
    loaded.data &&
    `${plural(loaded.data.total?.requests, "request")} in the last ${duration(num(loaded.data.window_ms) / 1000)}, on all members`;
  return (
    <>
      <Heading title="Activity" note={note} />
      <Show of={loaded}>{(activity) => <Tables activity={activity} isRoot={overview.is_root} />}</Show>
    </>
  );
}
