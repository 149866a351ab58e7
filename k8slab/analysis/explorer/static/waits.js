// The lane of the pods that wait: a bar for each of the longest waits in view, colored by its causes.
// A start delay counts as a wait here.
"use strict";

const WAIT_ROW_PIXELS = 13;
const MIN_WAIT_ROWS = 2;
const MAX_WAIT_ROWS = 4;
// Shorter waits than these many would rarely find room.
const MAX_TRIED_WAITS = 2000;
const MIN_WAIT_PIXELS = 2;

class WaitTrack {
  constructor(view, panel) {
    this.view = view;
    this.panel = panel;
    this.variant = panel.variant;
    const { pending, delays, pods } = this.variant;
    // The waits of pending pods, followed by the start delays.
    const joined = (column) => this.variant.waits[column].concat(delays[column]);
    const waits = { pod: joined("pod"), start: joined("start"), end: joined("end") };
    this.waits = waits;
    this.waitsOfPod = rowsByKey(waits.pod, pods.name.length);
    this.firstDelay = this.variant.waits.pod.length;
    const length = (row) => waits.end[row] - waits.start[row];
    this.longestFirst = [...waits.pod.keys()].sort((first, second) => length(second) - length(first));
    const most = view.isComparison ? MIN_WAIT_ROWS : MAX_WAIT_ROWS;
    const needed = peakBetween(pending, view.window.start, view.window.end) + delays.pod.length;
    this.rowCount = clamp(needed, MIN_WAIT_ROWS, most);
    this.height = this.rowCount * WAIT_ROW_PIXELS + COUNTER_MARGIN_PIXELS;
    this.bars = [];
  }

  /** Return the waits in view: those of the selected pod, then those of the found pods, then the longest. */
  candidates() {
    const { waits, waitsOfPod } = this;
    const { found, selectedPod } = this.panel;
    const inView = (row) => overlaps(waits, row, this.view.scale);
    const rows = this.longestFirst.filter(inView);
    const preferred = [
      ...(waitsOfPod[selectedPod] ?? []).filter(inView),
      ...(found ? rows.filter((row) => found.pods.has(waits.pod[row])) : []),
    ];
    return { rows: new Set([...preferred.slice(0, MAX_TRIED_WAITS), ...rows.slice(0, MAX_TRIED_WAITS)]), all: rows };
  }

  /** Put each wait into the first row with room. Equal waits of one job or workload share a bar. */
  arrange(rows) {
    const { scale } = this.view;
    const { waits } = this;
    const { pods } = this.variant;
    const occupied = Array.from({ length: this.rowCount }, () => []);
    const bars = new Map();
    for (const wait of rows) {
      const pod = waits.pod[wait];
      const owner = [pods.workflow[pod], pods.job[pod] || pods.workload[pod]];
      const key = JSON.stringify([...owner, waits.start[wait], waits.end[wait], wait >= this.firstDelay]);
      if (bars.has(key)) {
        bars.get(key).pods += 1;
        continue;
      }
      const { start, end } = scale.clip(intervalOf(waits, wait));
      const bar = { wait, pods: 1, start, end: Math.max(end, start + MIN_WAIT_PIXELS * scale.perPixel) };
      bar.row = occupied.findIndex((others) => others.every((other) => other.end <= start || other.start >= bar.end));
      if (bar.row < 0) continue;
      occupied[bar.row].push(bar);
      bars.set(key, bar);
    }
    return [...bars.values()];
  }

  draw(strip, top) {
    const { rows, all } = this.candidates();
    this.bars = this.arrange(rows);
    for (const bar of this.bars) this.drawBar(strip, bar, top + COUNTER_MARGIN_PIXELS + bar.row * WAIT_ROW_PIXELS);
    const shown = sum(this.bars.map(({ pods }) => pods));
    const count = shown < all.length ? `${formatNumber(shown)} of ${formatNumber(all.length)}` : formatNumber(shown);
    return trackLabel(this.height, this.view.axis.waits, count);
  }

  drawBar(strip, bar, top) {
    const { scale, theme } = this.view;
    const { pods } = this.variant;
    const { found, selectedPod } = this.panel;
    const pod = this.waits.pod[bar.wait];
    const rows = { top, bottom: top + WAIT_ROW_PIXELS - 1 };
    const width = (bar.end - bar.start) / scale.perPixel;
    // A thin gap separates neighbors of the same color.
    const end = bar.end - Math.min(width / 6, 1) * scale.perPixel;
    const isDimmed = found !== null && !found.pods.has(pod);
    const parts = this.coloredParts(bar.wait);
    parts.forEach((part, position) => {
      const interval = { start: position === 0 ? bar.start : part.start, end: parts[position + 1]?.start ?? end };
      strip.boxes.box(interval, rows, part.color, isDimmed ? DIMMED_ALPHA : 1);
    });
    if (pod === selectedPod) strip.outlines.box({ start: bar.start, end }, rows, theme.ink, 0);
    const name = bar.pods > 1 ? `${pods.name[pod]} and ${formatNumber(bar.pods - 1)} more` : pods.name[pod];
    if (!isDimmed) strip.labels.label(name, bar.start, rows, width);
  }

  /** Return the `start` and `color` of each visible part of a wait. The first one needs no start. */
  coloredParts(wait) {
    if (wait >= this.firstDelay) return [{ color: START_DELAY.color }];
    const { scale, causes, unchecked } = this.view;
    const periods = this.variant.periodsOf(wait).filter((period) => scale.shows(period));
    if (periods.length === 0) return [{ color: this.variant.hasCauses ? unchecked.color : WAIT_COLOR }];
    return periods.map(({ start, cause }) => ({ start, color: causes.get(cause).color }));
  }

  barAt(at, y) {
    const row = Math.floor((y - COUNTER_MARGIN_PIXELS) / WAIT_ROW_PIXELS);
    const reach = this.view.scale.perPixel;
    return this.bars.find((bar) => bar.row === row && bar.start - reach <= at && at <= bar.end + reach);
  }

  click(at, y) {
    const bar = this.barAt(at, y);
    this.view.select(this.panel, bar ? this.waits.pod[bar.wait] : null);
  }

  describe(at, y) {
    const bar = this.barAt(at, y);
    if (bar === undefined) return [];
    if (bar.wait >= this.firstDelay) return delayDetails(this.view, this.variant, bar.wait - this.firstDelay);
    return waitDetails(this.view, this.variant, bar.wait, at);
  }
}
