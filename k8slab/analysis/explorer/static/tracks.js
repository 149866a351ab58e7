// The tracks above the nodes. Each has a `height`, draws itself into pixel rows, and describes a point in them.
"use strict";

const COUNTER_MARGIN_PIXELS = 4;
const EVENT_REACH_PIXELS = 5;
// A pixel column may have no sampled moment, so its colors come from this many columns on each side too.
const POOLED_PIXELS = 4;

function counterRows(top, height) {
  return { top: top + COUNTER_MARGIN_PIXELS, bottom: top + height };
}

function highestValue(intervals) {
  return intervals.reduce((highest, { value }) => Math.max(highest, value), 0);
}

function eventsNear({ scale }, { events }, rows, at) {
  return rows.filter((row) => Math.abs(events.at[row] - at) <= EVENT_REACH_PIXELS * scale.perPixel);
}

/** The number of pending pods, colored by the causes of their waits. */
class PendingTrack {
  constructor(view, variant) {
    this.height = view.trackPixels.counter;
    this.view = view;
    this.variant = variant;
  }

  draw(strip, top) {
    const { scale, theme, axis, variants } = this.view;
    const peaks = peaksByPixel(this.variant.pending, scale, this.variant.end);
    // All variants have one scale.
    const highest = Math.max(...variants.map(({ pending }) => peakBetween(pending, scale.start, scale.end)));
    if (this.variant.hasCauses) this.drawCauses(strip.boxes, peaks, counterRows(top, this.height), highest);
    else drawCounter(strip.boxes, scale, peaks, counterRows(top, this.height), highest, theme.pending);
    return trackLabel(this.height, axis.pending, `max ${formatNumber(highestValue(peaks))}`);
  }

  drawCauses(layer, peaks, rows, highest) {
    const { scale } = this.view;
    for (const peak of peaks.filter(({ value }) => value > 0)) {
      const height = Math.max((peak.value / highest) * (rows.bottom - rows.top), 2);
      for (let pixel = Math.round(scale.pixel(peak.start)); pixel < Math.round(scale.pixel(peak.end)); pixel++) {
        const column = { start: scale.position(pixel), end: scale.position(pixel + 1) };
        // Columns overlap, because a canvas leaves pale seams between rectangles that only touch.
        const wider = { start: column.start, end: column.end + scale.perPixel };
        let bottom = rows.bottom;
        for (const { cause, share } of this.sharesIn(column)) {
          layer.box(wider, { top: bottom - share * height, bottom }, cause.color);
          bottom -= share * height;
        }
      }
    }
  }

  sharesIn({ start, end }) {
    const reach = this.variant.causes.samples > 0 ? POOLED_PIXELS * this.view.scale.perPixel : 0;
    return causeShares(this.view, this.variant, { start: start - reach, end: end + reach });
  }

  describe(at) {
    const { scale, axis } = this.view;
    const column = { start: at, end: at + scale.perPixel };
    const count = peakBetween(this.variant.pending, column.start, column.end);
    const shares = count > 0 && this.variant.hasCauses ? shareFacts(this.variant, this.sharesIn(column)) : [];
    return [heading(`At ${axis.position(at)}`), facts([[axis.pending, formatNumber(count)], ...shares])];
  }
}

/** The events of one kind. */
class EventTrack {
  constructor(view, variant, kind) {
    this.height = view.trackPixels.events;
    this.view = view;
    this.variant = variant;
    this.kind = kind;
    this.rows = [...variant.events.at.keys()].filter((row) => variant.events.kind[row] === kind);
  }

  draw(strip, top) {
    const { scale, theme } = this.view;
    const { at, counts } = this.variant.events;
    const rows = this.rows.filter((row) => scale.shows({ start: at[row], end: at[row] }));
    for (const row of rows) strip.events.mark(this.kind, at[row], top + this.height / 2, scale, theme);
    const count = rows.filter((row) => counts[row]).length;
    const symbol = element("span", "", `${KINDS[this.kind].symbol} `);
    symbol.style.color = theme[this.kind];
    return trackLabel(this.height, element("small", "", symbol, KINDS[this.kind].label), formatNumber(count));
  }

  describe(at) {
    return eventDetails(this.view, this.variant, eventsNear(this.view, this.variant, this.rows, at));
  }
}

/** The ready replicas of a workload as an area, and the desired ones as a line. */
class ReplicaTrack {
  constructor(view, variant, workload) {
    this.height = view.trackPixels.counter;
    this.view = view;
    this.variant = variant;
    this.workload = workload;
  }

  draw(strip, top) {
    const { scale, theme } = this.view;
    const ready = peaksByPixel(this.workload.ready, scale, this.variant.end);
    const desired = this.workload.desired ? peaksByPixel(this.workload.desired, scale, this.variant.end) : [];
    const highest = highestValue([...ready, ...desired]);
    drawCounter(strip.boxes, scale, ready, counterRows(top, this.height), highest, theme.accent);
    drawCounter(strip.boxes, scale, desired, counterRows(top, this.height), highest, theme.ink, 0);
    return trackLabel(this.height, "Replicas", `max ${formatNumber(highest)}`);
  }

  describe(at) {
    const { name, ready, desired } = this.workload;
    return [
      heading(`${name} at ${this.view.axis.position(at)}`),
      facts([
        ["Ready replicas", formatNumber(valueAt(ready, at))],
        ["Desired replicas", desired ? formatNumber(valueAt(desired, at)) : ""],
      ]),
    ];
  }
}

/** The load that an autoscaler observed as an area, and its target as a line. */
class MetricTrack {
  constructor(view, variant, metric) {
    this.height = view.trackPixels.counter;
    this.view = view;
    this.variant = variant;
    this.metric = metric;
  }

  draw(strip, top) {
    const { scale, theme } = this.view;
    const { name, unit, target, observed } = this.metric;
    const peaks = peaksByPixel(observed, scale, this.variant.end);
    const peak = highestValue(peaks);
    const highest = Math.max(peak, target);
    const line = { start: scale.start, end: Math.min(scale.end, this.variant.end), value: target };
    drawCounter(strip.boxes, scale, peaks, counterRows(top, this.height), highest, theme.scaling);
    drawCounter(strip.boxes, scale, [line], counterRows(top, this.height), highest, theme.ink, 0);
    const percent = unit.startsWith("%") ? " %" : "";
    return trackLabel(this.height, `Load: ${name}`, `max ${formatRounded(peak)}${percent}`);
  }

  describe(at) {
    const { name, unit, target, observed } = this.metric;
    const value = observed.value[countUpTo(observed.at, at) - 1] ?? null;
    const text = (number) => `${formatNumber(number)} ${unit}`.trim();
    return [
      heading(`${name} at ${this.view.axis.position(at)}`),
      facts([["Observed", value === null ? "unavailable" : text(value)], ["Target", text(target)]]),
    ];
  }
}
