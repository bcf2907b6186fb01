// The lease of a v3 key: when it ends, and how to give the key another.

import { useState } from "preact/hooks";
import { call, change } from "../../api.ts";
import { fromBase64 } from "../../bytes.ts";
import { useCluster, useLoad } from "../../cluster.ts";
import { Action, type Values } from "../../components/dialog.tsx";
import { unlessChanged } from "../../components/key-actions.tsx";
import { Field } from "../../components/parts.tsx";
import { duration, hexId, num, parseLeaseId } from "../../format.ts";
import type { Int, KeyValue } from "../../messages.ts";
import { link } from "../../router.ts";
import { writeIfUnchanged } from "./write.ts";

export function LeaseOfKey({ id }: { id: Int }) {
  const { tick } = useCluster();
  const { data, error } = useLoad(String(id), Math.floor(tick / 2), () => call("lease/timetolive", { ID: id }));
  return (
    <>
      {" · "}
      <a href={link("leases", { id: hexId(id) })}>lease {hexId(id)}</a>
      {data && !error && ` · expires in ${duration(Math.max(0, num(data.TTL)))}`}
    </>
  );
}

/** The upper half of the ID of each lease that the console grants: "cons". It never ends another client's lease. */
const OWN_MARK = 0x636f6e73n;

const isOwn = (lease: Int | undefined): boolean => BigInt(lease ?? 0) >> 32n === OWN_MARK;

/** Whether the console has granted the lease, and it has this many keys. */
const isOwnWith = async (ID: Int | undefined, keys: number): Promise<boolean> =>
  isOwn(ID) &&
  call("lease/timetolive", { ID, keys: true }).then(
    (lease) => (lease.keys?.length ?? 0) === keys,
    () => false,
  );

/** Takes a key from its lease. An empty lease would count against the limit of a user who can't see it. */
export async function leaveLease(pair: KeyValue, how: { lease: Int } | { deletes: true }): Promise<boolean> {
  const isWritten = await writeIfUnchanged({ key: fromBase64(pair.key), revision: pair.mod_revision ?? 0, ...how });
  // The user's change is done even if this fails, and the lease then ends by itself.
  if (isWritten && (await isOwnWith(pair.lease, 0))) await change("lease/revoke", { ID: pair.lease }).catch(() => {});
  return isWritten;
}

async function setLease(pair: KeyValue, { text }: Values): Promise<boolean> {
  const attach = (lease: Int): Promise<boolean> => leaveLease(pair, { lease });
  if (text("expiry") === "never") return attach(0);
  if (text("expiry") === "lease") {
    const id = parseLeaseId(text("lease"));
    if (!id) throw new Error("The ID of a lease has up to 16 hexadecimal digits, and is not 0.");
    return attach(id);
  }
  const ID = String((OWN_MARK << 32n) + BigInt(Math.floor(Math.random() * 2 ** 32)));
  await call("lease/grant", { ID, TTL: Number(text("ttl")) }).catch(async (cause: Error) => {
    if (!cause.message.includes("limit of leases") || !(await isOwnWith(pair.lease, 1))) throw cause;
    throw new Error('You have reached your limit of leases. Set "Never" first, which frees this key\'s lease.', {
      cause,
    });
  });
  // After an error the lease stays: the write may have been applied, and then a revocation would delete the key.
  const isAttached = await attach(ID);
  if (!isAttached) await change("lease/revoke", { ID });
  return isAttached;
}

function ExpiryFields() {
  const [expiry, choose] = useState("ttl");
  return (
    <>
      <Field label="The key expires">
        <select name="expiry" value={expiry} onChange={(event) => choose(event.currentTarget.value)}>
          <option value="ttl">After a time, with a new lease</option>
          <option value="lease">With a lease that exists</option>
          <option value="never">Never</option>
        </select>
      </Field>
      {expiry === "ttl" && (
        <Field label="TTL in seconds">
          <input name="ttl" type="number" min="1" required autofocus />
        </Field>
      )}
      {expiry === "lease" && (
        <Field label="Lease ID">
          <input name="lease" class="key" required autocomplete="off" />
        </Field>
      )}
    </>
  );
}

export function SetLease({ pair }: { pair: KeyValue }) {
  return (
    <Action
      label="Set TTL"
      title="Set TTL or lease"
      submit="Set"
      action={(values) => unlessChanged(setLease(pair, values))}
    >
      <ExpiryFields />
      {pair.lease && !isOwn(pair.lease) && (
        <p class="muted">
          The key leaves the lease <span class="key">{hexId(pair.lease)}</span>, so it no longer ends with that lease's
          client. The lease and its other keys stay.
        </p>
      )}
    </Action>
  );
}
