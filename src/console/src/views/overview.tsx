// Members, alarms, quotas, certificates, the last backup, and live charts.

import type { ComponentChildren } from "preact";
import { useCluster } from "../cluster.ts";
import { Chart } from "../components/chart.tsx";
import { Card, Heading, Meter, Notice } from "../components/parts.tsx";
import { type Cell, countCell, ranked, Table } from "../components/table.tsx";
import { count, duration, hexId, latency, num, plural, rate, size } from "../format.ts";
import type { MemberStatus } from "../messages.ts";
import { Compact, Disarm } from "./overview/maintenance.tsx";
import { Quotas } from "./overview/quotas.tsx";

const EXPIRY_WARNING_SECS = 21 * 86400;

function Tile({
  label,
  value,
  tone,
  children,
}: {
  label: string;
  value: string;
  tone?: string;
  children?: ComponentChildren;
}) {
  return (
    <section class="card tile" aria-label={label}>
      <span class="muted">{label}</span>
      <strong class={tone}>{value}</strong>
      <span class="muted">{children}</span>
    </section>
  );
}

function expiry(member: MemberStatus | undefined): { text: string; tone?: string } {
  if (!member?.certificate_expiry) return { text: "No TLS" };
  const left = num(member.certificate_expiry) - Date.now() / 1000;
  return left < 0
    ? { text: "Expired", tone: "bad" }
    : { text: duration(left), tone: left < EXPIRY_WARNING_SECS ? "warn" : undefined };
}

export function OverviewView() {
  const { overview, samples } = useCluster();
  const { members, leader, alarms = [], quotas = [] } = overview;
  const up = members.filter((member) => !member.error);
  const most = (field: "applied_index" | "db_bytes_in_use" | "backup_time_ms" | "keys" | "v2_bytes"): number =>
    Math.max(0, ...up.map((member) => num(member[field])));
  const nameOf = (id: unknown): string => members.find((member) => member.id === id)?.name ?? "an unknown member";
  // A sync of ten seconds fails the member's health checks. A cut link leaves it without a round trip to a member that is up.
  const isImpaired = (member: MemberStatus): boolean =>
    num(member.sync_us) >= 10e6 || (member.round_trips !== undefined && member.round_trips.length < up.length - 1);
  const health = !leader
    ? ["No leader", "bad"]
    : alarms.length
      ? ["Alarm", "bad"]
      : up.length < members.length || up.some(isImpaired)
        ? ["Degraded", "warn"]
        : ["Healthy", "good"];
  const quota = Math.min(...up.map((member) => num(member.quota_bytes) || Infinity));
  const certificate = expiry(
    up
      .filter((member) => member.certificate_expiry)
      .toSorted((a, b) => num(a.certificate_expiry) - num(b.certificate_expiry))[0],
  );
  const row = (member: MemberStatus): Cell[] => {
    const role = member.id === leader ? "Leader" : member.is_learner ? "Learner" : "Follower";
    const name = [
      <div key="name">
        <b>{member.name || "(not started)"}</b> <span class="muted key">{hexId(member.id)}</span>
        <div class="muted">{member.client_urls?.[0]}</div>
      </div>,
    ];
    if (member.error)
      return [
        ...name,
        <span key="role" class="badge bad">
          {member.error}
        </span>,
        "",
        "",
        "",
        "",
      ];
    return [
      ...name,
      <span key="role" class={role === "Leader" ? "badge accent" : "badge"}>
        {role}
      </span>,
      member.version,
      countCell(most("applied_index") - num(member.applied_index)),
      ranked(
        member.db_bytes_in_use,
        <Meter share={num(member.db_bytes_in_use) / (num(member.quota_bytes) || Infinity)} warns>
          {size(member.db_bytes_in_use)}
        </Meter>,
      ),
      ranked(member.certificate_expiry, <span class={expiry(member).tone}>{expiry(member).text}</span>),
    ];
  };
  return (
    <>
      <Heading
        title="Overview"
        note={`Cluster ${hexId(overview.header.cluster_id)} · revision ${count(overview.header.revision)} · term ${count(overview.header.raft_term)}`}
      >
        <Compact />
      </Heading>
      {alarms.map(({ memberID, alarm }) => (
        <Notice key={`${memberID}${alarm}`} kind="bad">
          Alarm {alarm} of {nameOf(memberID)}:{" "}
          {alarm === "NOSPACE"
            ? "the cluster accepts no more data. Compact or raise the quota, and then disarm the alarm."
            : "its data differ from those of the others."}
          {alarm === "NOSPACE" && <Disarm />}
        </Notice>
      ))}
      {members
        .filter((member) => member.audit_error)
        .map((member) => (
          <Notice key={member.id} kind="bad">
            The audit log of {member.name} is losing lines: {member.audit_error}
          </Notice>
        ))}
      {(overview.bottlenecks ?? []).map(({ text }) => (
        <Notice key={text} kind="warn">
          Bottleneck: {text}
        </Notice>
      ))}
      <div class="tiles">
        <Tile label="Cluster" value={health[0] ?? ""} tone={health[1]}>
          {up.length} of {plural(members.length, "member")} up
        </Tile>
        <Tile
          label="Data"
          value={size(most("db_bytes_in_use"))}
          tone={most("db_bytes_in_use") > 0.8 * quota ? "warn" : undefined}
        >
          {quota < Infinity ? `of a quota of ${size(quota)}` : "without a quota"}
        </Tile>
        {overview.is_root && (
          <Tile label="Keys" value={count(most("keys"))}>
            {plural(
              up.reduce((sum, member) => sum + num(member.watchers), 0),
              "watcher",
            )}
          </Tile>
        )}
        <Tile label="Certificates" value={certificate.text} tone={certificate.tone}>
          {certificate.text === "No TLS" ? "connections are plaintext" : "until the first expires"}
        </Tile>
        {overview.is_root && (
          <Tile
            label="Last backup"
            value={
              most("backup_time_ms")
                ? `${duration(Math.max(0, Date.now() - most("backup_time_ms")) / 1000)} ago`
                : "None"
            }
          >
            {most("backup_time_ms") ? "the last restorable moment" : "since the members started"}
          </Tile>
        )}
      </div>
      <Card title="Members">
        <Table
          wraps
          head={["Member", "Role", "Version", "#Entries behind", "#Data", "#Certificate"]}
          rows={members.map(row)}
        />
      </Card>
      {quotas.length > 0 && <Quotas quotas={quotas} />}
      <div class="charts">
        {overview.is_root && (
          <>
            <Chart
              title="Requests per second"
              samples={samples}
              series={[
                ["All", "requests"],
                ["Writes", "writes"],
              ]}
              format={rate}
              floor={4}
            />
            <Chart
              title="Latency"
              samples={samples}
              series={[["Mean", "latencyMicros"]]}
              format={latency}
              floor={1000}
            />
            <Chart
              title="Bytes per second"
              samples={samples}
              series={[
                ["Sent", "sent"],
                ["Received", "received"],
              ]}
              format={size}
              floor={1000}
            />
          </>
        )}
        <Chart title="Data size" samples={samples} series={[["In use", "bytes"]]} format={size} floor={1000} />
      </div>
    </>
  );
}
