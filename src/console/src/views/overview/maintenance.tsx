// What root does about a full store: compact its history, and disarm the alarm.

import { change } from "../../api.ts";
import { useCluster } from "../../cluster.ts";
import { Action, type Values } from "../../components/dialog.tsx";
import { Field } from "../../components/parts.tsx";

/** It returns when the space is free, so that the alarm can be disarmed next. */
const compact = ({ text }: Values) => change("kv/compaction", { revision: Number(text("revision")), physical: true });

export function Compact() {
  const { overview } = useCluster();
  if (!overview.is_root) return null;
  const newest = String(overview.header.revision);
  return (
    <Action label="Compact" title="Compact the history" submit="Compact" isDangerous action={compact}>
      <Field label="Oldest revision to keep">
        <input name="revision" type="number" min="1" max={newest} required defaultValue={newest} />
      </Field>
      <p>
        This removes the older versions of all keys for good. Current values stay. Watchers that are further behind must
        read their keys again.
      </p>
    </Action>
  );
}

export function Disarm() {
  const { overview } = useCluster();
  if (!overview.is_root) return null;
  // The alarm of any one member stops the writes of all.
  const alarms = (overview.alarms ?? []).filter(({ alarm }) => alarm === "NOSPACE");
  const disarm = () =>
    Promise.all(alarms.map((alarm) => change("maintenance/alarm", { action: "DEACTIVATE", ...alarm })));
  return (
    <Action label="Disarm" title="Disarm NOSPACE" submit="Disarm" action={disarm}>
      <p>
        The cluster accepts writes again. If its data are still above the quota, the next write raises the alarm again.
      </p>
    </Action>
  );
}
