// How full the quota of each prefix is.

import { fromBase64 } from "../../bytes.ts";
import { Card, KeyLink, Meter } from "../../components/parts.tsx";
import { type Cell, ranked, Table } from "../../components/table.tsx";
import { count, num, size } from "../../format.ts";
import type { Int, PrefixQuota } from "../../messages.ts";

/** It sorts by the share that is in use. */
function fullness(used: Int | undefined, max: Int | undefined, show: typeof size): Cell {
  if (num(max) === 0) return ranked(0, `${show(used)}, no limit`);
  const share = num(used) / num(max);
  return ranked(
    share,
    <Meter share={share} warns>
      <span class="fraction">
        {show(used)} of {show(max)}
      </span>
    </Meter>,
  );
}

export function Quotas({ quotas }: { quotas: PrefixQuota[] }) {
  const rows = quotas.map((quota) => [
    <KeyLink key="prefix" name={fromBase64(quota.prefix)} isFolder />,
    fullness(quota.bytes, quota.quota_bytes, size),
    fullness(quota.history_bytes, quota.history_quota_bytes, size),
    fullness(quota.memory_bytes, quota.memory_quota_bytes, size),
    fullness(quota.keys, quota.keys_max, count),
  ]);
  return (
    <Card title="Quotas of prefixes">
      <Table wraps head={["Prefix", "#In use", "#History", "#Memory", "#Keys"]} rows={rows} />
    </Card>
  );
}
