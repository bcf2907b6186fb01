// A live line chart.

import { useEffect, useRef } from "preact/hooks";
import uPlot from "uplot";
import type { Sample } from "../cluster.ts";

interface Props {
  title: string;
  samples: Sample[];
  /** Labels and their fields; at most two. */
  series: [string, keyof Sample][];
  format: (value: number) => string;
  /** The axis reaches at least this value. */
  floor: number;
}

/** A canvas knows no CSS variables, so the browser resolves each through a property of an element. */
function color(element: HTMLElement, variable: string): string {
  element.style.outlineColor = `var(${variable})`;
  return getComputedStyle(element).outlineColor;
}

export function Chart({ title, samples, series, format, floor }: Props) {
  const host = useRef<HTMLDivElement>(null);
  const plot = useRef<uPlot>(undefined);
  useEffect(() => {
    const element = host.current;
    if (!element) return;
    const axis = { stroke: () => color(element, "--muted"), ticks: { show: false }, font: "11px system-ui" };
    const times = (_: uPlot, ticks: number[]): string[] =>
      ticks.map((secs) => new Date(secs * 1000).toLocaleTimeString("en-GB"));
    const options: uPlot.Options = {
      width: element.clientWidth,
      height: 150,
      legend: { show: false },
      cursor: { show: false },
      scales: {
        x: { range: (_, from, to) => [Math.min(from, to - 30), to] },
        y: { range: (_, __, max) => [0, Math.max(max || 0, floor) * 1.15] },
      },
      axes: [
        { ...axis, size: 24, space: 90, grid: { show: false }, values: times },
        {
          ...axis,
          size: 62,
          grid: { stroke: () => color(element, "--line"), width: 1 },
          values: (_, ticks) => ticks.map(format),
        },
      ],
      series: [
        {},
        ...series.map((_, at) => ({
          stroke: () => color(element, `--series-${at}`),
          width: 2,
          points: { show: false },
        })),
      ],
    };
    const chart = (plot.current = new uPlot(options, undefined, element));
    const observer = new ResizeObserver(() => chart.setSize({ width: element.clientWidth, height: options.height }));
    observer.observe(element);
    return () => {
      observer.disconnect();
      chart.destroy();
    };
  }, [title]);
  useEffect(() => {
    const column = (field: keyof Sample): number[] => samples.map((sample) => sample[field]);
    plot.current?.setData([column("time"), ...series.map(([, field]) => column(field))]);
  }, [samples]);
  return (
    <section class="card chart" aria-label={title}>
      <header>
        <h2>{title}</h2>
        {series.map(([label, field], at) => (
          <span key={label} class={`legend series-${at}`}>
            {label} <b>{format(samples.at(-1)?.[field] ?? 0)}</b>
          </span>
        ))}
      </header>
      <div ref={host} class="plot" />
    </section>
  );
}
