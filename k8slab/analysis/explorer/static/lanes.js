// The plot of the nodes: bars for pods, or mean requests where there are too many to draw.
"use strict";

const MAX_DRAWN_BARS = 30000;
const MAX_DRAWN_WAITS = 200;
const BIN_PIXELS = 4;
const MIN_LEVELS = 20;
const MIN_LABEL_PIXELS = 11;
const DIMMED_ALPHA = 0.33;
const DELAY_ALPHA = 0.4;

class Lanes {
  constructor(view, panel) {
    this.view = view;
    this.panel = panel;
    this.variant = panel.variant;
    this.plot = barePlot(view.range, panel.rows);
    addNavigation(this.plot, "both");
    this.grid = new Bokeh.Grid({ dimension: 0, ticker: view.ticker, level: "overlay", grid_line_alpha: 0.08 });
    this.plot.add_layout(this.grid);
    this.background = new BoxLayer(this.plot);
    this.bars = new BoxLayer(this.plot);
    this.conditions = new BoxLayer(this.plot);
    this.labels = new LabelLayer(this.plot, LABEL_COLOR);
    this.events = new EventLayer(this.plot);
    this.showsPods = true;
  }

  /** Draw the visible part, and return a notice if it shows means instead of pods. */
  draw() {
    const { layout } = this.panel;
    const lanes = this.panel.visible(layout.lanes);
    const bands = this.panel.visible(layout.bands);
    const obstacle = this.obstacleToBars(lanes, bands);
    const isThin = bands.length * MIN_LABEL_PIXELS > this.panel.height;
    this.showsPods = obstacle === null;
    this.grid.grid_line_color = this.view.theme.ink;
    // The grid has a canvas of its own, which Bokeh does not paint again when only the ticks change.
    this.grid.change.emit();
    for (const rows of this.panel.visible(layout.headings)) {
      this.background.box(this.view.scale, { top: rows.top, bottom: rows.top + 1 }, this.view.theme.rule);
    }
    for (const lane of lanes) this.drawNode(lane);
    if (this.showsPods) {
      for (const lane of lanes) this.drawBars(lane);
    } else {
      for (const band of bands) this.drawMeans(band, isThin);
    }
    this.drawFound();
    for (const layer of [this.background, this.bars, this.conditions, this.labels, this.events]) layer.show();
    return this.showsPods ? "" : `${isThin ? "Shades" : "Heights"} show the mean requested share. ${obstacle}`;
  }

  obstacleToBars(lanes, bands) {
    const { stays, staysOfNode, aggregated } = this.variant;
    if (aggregated) return "";
    if (this.panel.visible(this.panel.layout.rows).length > 1.5 * bands.length) return "Make the rows taller to see pods.";
    const { scale, resource } = this.view;
    let count = 0;
    for (const { node } of lanes) {
      for (const stay of staysOfNode[node]) count += overlaps(stays, stay, scale) ? 1 : 0;
    }
    // Each stay is at least one bar, so the bars are laid out only if they may be few enough.
    if (count <= MAX_DRAWN_BARS) {
      const stacks = lanes.map(({ node }) => this.variant.stack(node, resource));
      count = stacks.flatMap(({ bars }) => bars.filter((bar) => scale.shows(bar))).length;
    }
    return count <= MAX_DRAWN_BARS ? null : `Zoom in to at most ${counted(MAX_DRAWN_BARS, "bar")} to see pods.`;
  }

  /** Draw a node's lifetime, conditions and events. */
  drawNode(lane) {
    const { scale, theme } = this.view;
    const { nodes, conditions, conditionsOfNode, events, eventsOfNode } = this.variant;
    if (overlaps(nodes, lane.node, scale)) this.background.box(scale.clip(intervalOf(nodes, lane.node)), lane, theme.lane);
    for (const row of conditionsOfNode[lane.node]) {
      if (!overlaps(conditions, row, scale)) continue;
      const interval = scale.clip(intervalOf(conditions, row));
      const color = theme[conditions.kind[row]];
      this.conditions.box(interval, lane, color, 0.28);
      this.conditions.box(interval, { top: lane.top, bottom: Math.min(lane.top + 2, lane.bottom) }, color);
    }
    if (lane.bottom - lane.top < MIN_LABEL_PIXELS) return;
    for (const row of eventsOfNode[lane.node]) {
      const at = events.at[row];
      if (at >= scale.start && at <= scale.end) this.events.mark(events.kind[row], at, lane.top + 4, scale, theme);
    }
  }

  drawBars(lane) {
    const { scale, coloring, resource } = this.view;
    const { nodes, stays, pods, unattributed, delays, delaysOfPod } = this.variant;
    const { found } = this.panel;
    const stack = this.variant.stack(lane.node, resource);
    if (unattributed[resource][lane.node] > 0 && overlaps(nodes, lane.node, scale)) {
      const rows = barRows(lane, stack, { low: 0, high: unattributed[resource][lane.node] });
      this.bars.box(scale.clip(intervalOf(nodes, lane.node)), rows, NO_POD_COLOR, 0.6);
    }
    for (const bar of stack.bars) {
      if (!scale.shows(bar)) continue;
      const pod = stays.pod[bar.stay];
      const isDimmed = found !== null && !found.pods.has(pod) && !found.nodes.has(lane.node);
      const interval = scale.clip(bar);
      const rows = barRows(lane, stack, bar);
      const width = (interval.end - interval.start) / scale.perPixel;
      const height = rows.bottom - rows.top;
      // A thin gap separates neighbors of the same color.
      if (bar.end === stays.end[bar.stay]) interval.end -= Math.min(width / 6, 1) * scale.perPixel;
      rows.top += Math.min(height / 6, 1);
      const color = coloring.color(pods, pod);
      const alpha = isDimmed ? DIMMED_ALPHA : 1;
      // The parts of a bar with a start delay are pale.
      let start = interval.start;
      for (const row of delaysOfPod[pod]) {
        const pale = { start: Math.max(delays.start[row], start), end: Math.min(delays.end[row], interval.end) };
        if (pale.start >= pale.end) continue;
        if (pale.start > start) this.bars.box({ start, end: pale.start }, rows, color, alpha);
        this.bars.box(pale, rows, color, DELAY_ALPHA * alpha);
        start = pale.end;
      }
      if (start < interval.end || start === interval.start) this.bars.box({ start, end: interval.end }, rows, color, alpha);
      if (height >= MIN_LABEL_PIXELS && !isDimmed) this.labels.label(pods.name[pod], interval.start, rows, width);
    }
  }

  /** Draw the mean requested share of a band's nodes: as a height, or if the bands are thin as a shade. */
  drawMeans(band, isThin) {
    const { scale, theme } = this.view;
    const height = band.bottom - band.top;
    const levels = Math.max(Math.round(height), MIN_LEVELS);
    const shares = this.meanShares(band).map((share) => Math.ceil(Math.min(share, 1) * levels - 1e-6) / levels);
    let first = 0;
    shares.forEach((share, bin) => {
      if (shares[bin + 1] === share) return;
      const interval = { start: scale.position(first * BIN_PIXELS), end: scale.position((bin + 1) * BIN_PIXELS) };
      first = bin + 1;
      if (share <= 0) return;
      if (isThin) this.bars.box(interval, band, theme.ink, 0.85 * share);
      else this.bars.box(interval, { top: band.bottom - share * height, bottom: band.bottom }, theme.faint, 0.6);
    });
  }

  meanShares(band) {
    const { scale, resource } = this.view;
    const { nodes, stays, staysOfNode, requests, unattributed } = this.variant;
    const bins = Math.ceil(scale.width / BIN_PIXELS);
    // The change of the mean from each bin to the next. A step within a bin is shared with the next one.
    const changes = new Float64Array(bins + 2);
    const addStep = (at, amount) => {
      const position = clamp(scale.pixel(at) / BIN_PIXELS, 0, bins);
      const bin = Math.floor(position);
      changes[bin] += amount * (bin + 1 - position);
      changes[bin + 1] += amount * (position - bin);
    };
    for (const node of band.rows.flatMap((row) => row.nodes)) {
      addStep(nodes.start[node], unattributed[resource][node]);
      addStep(nodes.end[node], -unattributed[resource][node]);
      for (const stay of staysOfNode[node]) {
        addStep(stays.start[stay], requests[resource][stay]);
        addStep(stays.end[stay], -requests[resource][stay]);
      }
    }
    let mean = 0;
    return changes.subarray(0, bins).map((change) => (mean += change) / band.capacity);
  }

  /** If few pods were found, draw each one's wait as a line that leads to its bar, and keep the bar visible. */
  drawFound() {
    const { scale, theme } = this.view;
    const { stays, staysOfPod, waits, waitsOfPod } = this.variant;
    const { found } = this.panel;
    if (found === null || found.pods.size > MAX_DRAWN_WAITS) return;
    for (const stay of [...found.pods].flatMap((pod) => staysOfPod[pod])) {
      const rows = this.panel.rowsOfStay(stay);
      if (rows === null) continue;
      const middle = (rows.top + rows.bottom) / 2;
      const wait = waitsOfPod[stays.pod[stay]].find((row) => waits.end[row] === stays.start[stay]);
      if (wait !== undefined && overlaps(waits, wait, scale)) {
        this.conditions.box(scale.clip(intervalOf(waits, wait)), { top: middle - 1, bottom: middle + 1 }, theme.pending);
      }
      if (!overlaps(stays, stay, scale)) continue;
      const { start, end } = scale.clip(intervalOf(stays, stay));
      const interval = { start, end: Math.max(end, start + 3 * scale.perPixel) };
      if (!this.showsPods || interval.end > end || rows.bottom - rows.top < 3) {
        this.conditions.box(interval, { top: middle - 1.5, bottom: middle + 1.5 }, theme.ink);
      }
    }
  }

  /** Return the bar at a position and a pixel row, with its `stay` and rows, or null. */
  barAt(lane, at, y) {
    if (!this.showsPods) return null;
    const { scale, resource } = this.view;
    const stack = this.variant.stack(lane.node, resource);
    let nearest = null;
    let nearestPixels = 1.5;
    for (const bar of stack.bars) {
      const rows = barRows(lane, stack, bar);
      const across = Math.max(bar.start - at, at - bar.end, 0) / scale.perPixel;
      const pixels = Math.max(across, rows.top - y, y - rows.bottom);
      if (pixels < nearestPixels) {
        nearest = { ...bar, ...rows };
        nearestPixels = pixels;
      }
    }
    return nearest;
  }
}
