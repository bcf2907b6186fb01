// Polls the overview. Views reload when its revision changes, which also works while there is no leader to watch.

import { createContext } from "preact";
import { useCallback, useContext, useEffect, useRef, useState } from "preact/hooks";
import { call } from "./api.ts";
import { num } from "./format.ts";
import type { Overview, Traffic } from "./messages.ts";

const POLL_MS = 1000;
const SAMPLES_MAX = 300;

/** Rates per second, and the largest member's size. */
export interface Sample {
  time: number;
  requests: number;
  writes: number;
  received: number;
  sent: number;
  latencyMicros: number;
  bytes: number;
}

export interface Cluster {
  overview: Overview;
  samples: Sample[];
  /** Changes with every poll. */
  tick: number;
  /** Changes when v3 keys may have changed. */
  revision: string;
  /** Counts the changes that this user has made. */
  changes: number;
  canWrite: boolean;
  /** Polls at once, after a change. */
  refresh: () => void;
}

export const ClusterContext = createContext<Cluster | undefined>(undefined);

export function useCluster(): Cluster {
  const cluster = useContext(ClusterContext);
  if (!cluster) throw new Error("a view is outside of the application");
  return cluster;
}

function sample(before: Overview, now: Overview, secs: number): Sample {
  const grown = (counter: keyof Traffic): number => {
    let sum = 0;
    for (const member of now.members) {
      const old = before.members.find((other) => other.id === member.id)?.traffic;
      // A counter begins again when its member restarts.
      if (old && member.traffic) sum += Math.max(0, Number(member.traffic[counter] ?? 0) - Number(old[counter] ?? 0));
    }
    return sum / secs;
  };
  return {
    time: Date.now() / 1000,
    requests: grown("requests"),
    writes: grown("writes"),
    received: grown("received_bytes"),
    sent: grown("sent_bytes"),
    latencyMicros: grown("latency_us") / (grown("requests") || 1),
    bytes: Math.max(...now.members.map((member) => num(member.db_bytes_in_use))),
  };
}

interface Polled {
  overview?: Overview;
  error?: Error;
  samples: Sample[];
  tick: number;
}

export function usePolling(): Polled & { changes: number; refresh: () => void } {
  const [polled, setPolled] = useState<Polled>({ samples: [], tick: 0 });
  const [changes, setChanges] = useState(0);
  useEffect(() => {
    let isCurrent = true;
    void (async () => {
      let last: { overview: Overview; time: number } | undefined;
      for (let isFirst = true; ; isFirst = false) {
        const result =
          isFirst || !document.hidden ? await call("inspect/overview").catch((error: Error) => error) : undefined;
        if (!isCurrent) return;
        if (result instanceof Error) setPolled((old) => ({ ...old, error: result }));
        else if (result) {
          const time = performance.now();
          const added = last ? [sample(last.overview, result, (time - last.time) / 1000)] : [];
          last = { overview: result, time };
          setPolled((old) => ({
            overview: result,
            samples: [...old.samples, ...added].slice(-SAMPLES_MAX),
            tick: old.tick + 1,
          }));
        }
        await new Promise((resolve) => setTimeout(resolve, POLL_MS));
      }
    })();
    return () => void (isCurrent = false);
  }, [changes]);
  return { ...polled, changes, refresh: useCallback(() => setChanges((old) => old + 1), []) };
}

export interface Loaded<T> {
  data?: T;
  error?: Error;
}

/**
 * Loads what `id` names, and again when `version` changes. Meanwhile the old data stay, unless `id` has changed. A load
 * that has failed is retried with each poll. Only one runs at a time, so a slow member gets no further requests.
 */
export function useLoad<T>(id: string, version: unknown, load: () => Promise<T>): Loaded<T> {
  const [state, setState] = useState<Loaded<T> & { id?: string; version?: unknown; tick?: number }>({});
  const running = useRef<{ id: string }>(undefined);
  const { tick } = useCluster();
  const isDue = state.id !== id || state.version !== version || (state.error !== undefined && state.tick !== tick);
  useEffect(() => {
    if (!isDue || running.current?.id === id) return;
    const run = { id };
    running.current = run;
    const finish = (result: Loaded<T>): void => {
      if (running.current !== run) return;
      running.current = undefined;
      setState((old) => ({ data: old.id === id ? old.data : undefined, ...result, id, version, tick }));
    };
    load().then(
      (data) => finish({ data }),
      (error: Error) => finish({ error }),
    );
  });
  return state.id === id ? state : {};
}
