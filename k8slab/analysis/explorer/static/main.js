// The state of the view, its controls, and the start of the page.
"use strict";

const DEFAULT_LANE_PIXELS = 24;
const MAX_DEFAULT_GROUPS = 6;
const MAX_LAYOUT_PIXELS = 1e7;
const PLAY_SECONDS = 15;
// The parts of the page that can be out of date. Each also needs the parts that are numbered below it.
const Stale = { NOTHING: 0, CURSOR: 1, RANGE: 2, LAYOUT: 3 };

class View {
  constructor(data) {
    this.axis = AXES[data.axis];
    this.hasTime = data.axis === "time";
    this.window = data.window;
    this.resources = data.resources;
    this.variants = data.variants.map((variant) => new Variant(variant));
    if (this.variants.length > 1) {
      this.variants.forEach((variant, position) => (variant.color = PALETTE[position % PALETTE.length]));
    }
    this.kinds = Object.keys(KINDS).filter((kind) => this.variants.some(({ events }) => events.kind.includes(kind)));
    this.sameNodes = new Set(this.variants.map(({ nodes }) => JSON.stringify(nodes.name))).size === 1;
    const { start, end } = this.window;
    const smallestSpan = Math.min(this.axis.smallestSpan, end - start);
    this.range = new Bokeh.Range1d({ start, end, bounds: [start, end], min_interval: smallestSpan });
    this.ticker = new Bokeh.FixedTicker({ ticks: [] });
    this.resource = 0;
    // The height of an average lane: null for the default, and 0 to fit all nodes.
    this.lanePixels = null;
    this.cursor = this.hasTime ? this.busiestTime() : end;
    this.matches = [];
    this.nextMatch = 0;
    this.stale = Stale.NOTHING;
    this.isPlaying = false;
    this.overview = new Overview(this);
    this.axisRow = new AxisRow(this);
    this.panels = this.variants.map((variant) => new Panel(this, variant));
  }

  async start() {
    document.querySelector("main").append(...this.panels.map(({ root }) => root));
    this.connectControls();
    this.recolor();
    watchTheme((theme) => {
      this.theme = theme;
      this.invalidate(Stale.LAYOUT);
    });
    this.draw();
    const containers = new Map([this.overview, this.axisRow].map(({ plot, container }) => [plot, container]));
    for (const panel of this.panels) {
      containers.set(panel.strip, panel.part(".strip"));
      containers.set(panel.lanes.plot, panel.part(".lanes"));
    }
    await showPlots(containers);
    this.range.change.connect(() => this.invalidate(Stale.RANGE));
    new ResizeObserver(() => this.invalidate(Stale.LAYOUT)).observe(this.panels[0].part(".lanes"));
  }

  /** Return a time at which the most pods are pending, or the middle of the window if none ever is. */
  busiestTime() {
    const { start, end } = this.window;
    const { pending } = this.variants[0];
    const peak = peakBetween(pending, start, end);
    if (peak === 0) return (start + end) / 2;
    const step = pending.value.findIndex((value, row) => value === peak && (pending.at[row + 1] ?? end) > start);
    return (Math.max(pending.at[step], start) + Math.min(pending.at[step + 1] ?? end, end)) / 2;
  }

  connectControls() {
    const on = (id, type, listener) => byId(id).addEventListener(type, listener);
    const distinct = (table, column) => Math.max(...this.variants.map((one) => new Set(one[table][column]).size));
    const hasFewGroups = (column) => distinct("nodes", column) > 1 && distinct("nodes", column) <= MAX_DEFAULT_GROUPS;
    byId("resource").append(...this.resources.map(({ name }) => element("option", "", name)));
    byId("color").value = ["workload", "tenant"].find((column) => distinct("pods", column) > 1) ?? "request";
    byId("group").value = ["zone", "group"].find(hasFewGroups) ?? "";
    byId("color").querySelector("[value=wait]").disabled = !this.hasTime;
    byId("longest").hidden = !this.hasTime || this.variants.every(({ waits }) => waits.pod.length === 0);
    byId("color").disabled = this.variants.every(({ aggregated }) => aggregated);
    byId("fullscreen").hidden = !document.fullscreenEnabled;
    on("resource", "change", () => {
      this.resource = byId("resource").selectedIndex;
      this.recolor();
    });
    on("color", "change", () => this.recolor());
    on("group", "change", () => this.invalidate(Stale.LAYOUT));
    on("zoom-in", "click", () => this.zoom(0.5));
    on("zoom-out", "click", () => this.zoom(2));
    on("zoom-all", "click", () => this.range.setv(this.window));
    on("rows-taller", "click", () => this.resizeLanes(this.drawnLanePixels * 1.6));
    on("rows-lower", "click", () => this.resizeLanes(this.drawnLanePixels / 1.6));
    on("rows-all", "click", () => this.resizeLanes(0));
    on("slider", "input", () => this.moveCursor(byId("slider").valueAsNumber));
    on("play", "click", () => this.setPlaying(!this.isPlaying));
    on("search", "input", () => this.search(byId("search").value.trim()));
    on("search", "keydown", ({ key }) => key === "Enter" && this.showNextMatch());
    on("longest", "click", () => this.showLongestWait());
    on("fullscreen", "click", () =>
      document.fullscreenElement ? document.exitFullscreen() : document.documentElement.requestFullscreen(),
    );
  }

  // Drawing

  invalidate(part) {
    if (this.stale === Stale.NOTHING) requestAnimationFrame(() => this.draw());
    this.stale = Math.max(this.stale, part);
  }

  draw() {
    this.scale = new Scale(this.range, this.axisRow.container.clientWidth);
    // Intervals exclude their end, so the cursor stops just before it.
    this.cursor = clamp(this.cursor, this.scale.start, this.scale.end - this.scale.perPixel / 1000);
    if (this.stale >= Stale.LAYOUT) {
      this.overview.draw();
      this.arrangeLanes();
    }
    if (this.stale >= Stale.RANGE) {
      const pending = this.variants.map((variant) => peaksByPixel(variant.pending, this.scale, variant.end));
      const highest = Math.max(0, ...pending.flat().map(({ value }) => value));
      this.axisRow.draw();
      this.panels.forEach((panel, position) => panel.drawStrip(pending[position], highest));
      this.panels.forEach((panel) => panel.drawLanes());
    }
    this.panels.forEach((panel) => panel.drawCursor());
    Object.assign(byId("slider"), { min: this.scale.start, max: this.scale.end, value: this.cursor });
    byId("now").value = this.axis.position(this.cursor);
    this.stale = Stale.NOTHING;
  }

  /** Lay out the lanes of all panels on one scale, which is at least large enough to fill the fullest panel. */
  arrangeLanes() {
    const grouping = byId("group").value;
    const groups = this.variants.map((variant) => groupNodes(variant, this.resource, grouping, this.window));
    const nodes = groups.map((list) => list.flatMap((group) => group.nodes));
    const sum = (values) => values.reduce((total, value) => total + value, 0);
    const totals = this.variants.map(({ capacity }, at) => sum(nodes[at].map((node) => capacity[this.resource][node])));
    const fitting = this.panels.map(({ height }, at) => {
      const headings = grouping ? groups[at].length * GROUP_PIXELS : 0;
      return Math.max(height - headings, height / 4) / (totals[at] || 1);
    });
    const meanCapacity = Math.max(...totals.map((total, at) => total / (nodes[at].length || 1))) || 1;
    const wanted = (this.lanePixels ?? DEFAULT_LANE_PIXELS) / meanCapacity;
    const pixelsPerUnit = clamp(wanted, Math.min(...fitting), MAX_LAYOUT_PIXELS / Math.max(...totals));
    this.drawnLanePixels = pixelsPerUnit * meanCapacity;
    this.panels.forEach((panel, at) => panel.arrange(groups[at], pixelsPerUnit));
  }

  recolor() {
    const column = byId("color").value;
    const categoryOf = (pods, pod) =>
      column === "request"
        ? formatAmount(pods.requests[this.resource][pod], this.resources[this.resource])
        : pods[column][pod];
    this.coloring = column === "wait" ? waitColoring() : categoryColoring(this.variants, this.resource, categoryOf);
    const entries = this.coloring.legend.map(legendEntry);
    if (this.variants.some(({ unattributed }) => unattributed[this.resource].some(Boolean))) {
      entries.push(legendEntry({ label: "unattributed", color: NO_POD_COLOR }));
    }
    const lacking = Math.max(...this.variants.map(({ capacity }) => capacity[this.resource].filter((a) => !a).length));
    if (lacking > 0) {
      const { name } = this.resources[this.resource];
      entries.push(element("span", "faint", `Not shown: ${counted(lacking, "node")} without ${name}`));
    }
    byId("legend").replaceChildren(...entries);
    this.invalidate(Stale.LAYOUT);
  }

  // Navigation

  /** Show an interval of this length around a position, or as close to that as the window allows. */
  showSpan(middle, length) {
    const span = clamp(length, this.range.min_interval, this.window.end - this.window.start);
    const start = clamp(middle - span / 2, this.window.start, this.window.end - span);
    this.range.setv({ start, end: start + span });
  }

  zoom(factor) {
    this.showSpan(this.cursor, (this.range.end - this.range.start) * factor);
  }

  resizeLanes(pixels) {
    this.lanePixels = pixels;
    this.invalidate(Stale.LAYOUT);
  }

  /** Scroll the other panels with this one, if they have the same nodes and no search put them elsewhere. */
  followScroll(source) {
    if (this.sameNodes && source.found === null) {
      for (const panel of this.panels.filter((other) => other !== source && other.layout)) {
        if (Math.abs(panel.rows.end - source.rows.end) >= 1) panel.scrollTo(source.rows.end);
      }
    }
    this.invalidate(Stale.RANGE);
  }

  moveCursor(at) {
    this.cursor = at;
    this.invalidate(Stale.CURSOR);
  }

  setPlaying(isPlaying) {
    this.isPlaying = isPlaying;
    byId("play").textContent = isPlaying ? "Pause" : "Play";
    cancelAnimationFrame(this.playFrame);
    if (!isPlaying) return;
    if (this.scale.pixel(this.cursor) > this.scale.width - 1) this.cursor = this.scale.start;
    let previous = performance.now();
    const advance = (now) => {
      const { start, end } = this.range;
      this.moveCursor(this.cursor + ((end - start) * Math.max(now - previous, 0)) / (1000 * PLAY_SECONDS));
      previous = now;
      if (this.cursor >= end) this.setPlaying(false);
      else this.playFrame = requestAnimationFrame(advance);
    };
    this.playFrame = requestAnimationFrame(advance);
  }

  // Search and selection

  search(text) {
    this.matches = [];
    this.nextMatch = 0;
    const counts = { pod: 0, node: 0 };
    for (const panel of this.panels) {
      const { pods, nodes } = text ? panel.variant.find(text) : { pods: [], nodes: [] };
      panel.found = text ? { pods: new Set(pods), nodes: new Set(nodes) } : null;
      panel.selectedPod = pods.length === 1 ? pods[0] : null;
      counts.pod = Math.max(counts.pod, pods.length);
      counts.node = Math.max(counts.node, nodes.length);
      const matches = [...nodes.map((node) => ({ panel, node })), ...pods.map((pod) => ({ panel, pod }))];
      if (matches.length > 0) this.reveal(matches[0]);
      if (this.matches.length === 0) this.matches = matches;
    }
    const parts = Object.entries(counts).flatMap(([noun, count]) => (count ? [counted(count, noun)] : []));
    const nothing = this.variants.some(({ aggregated }) => aggregated) ? "No node; pods are aggregated" : "No match";
    byId("matches").textContent = text ? parts.join(", ") || nothing : "";
    this.invalidate(Stale.RANGE);
  }

  reveal({ panel, node, pod }) {
    if (pod !== undefined) panel.revealPod(pod);
    else if (panel.layout.laneOfNode.has(node)) panel.reveal(panel.layout.laneOfNode.get(node));
  }

  showNextMatch() {
    if (this.matches.length === 0) return;
    const match = this.matches[this.nextMatch];
    byId("matches").textContent = `${formatNumber(this.nextMatch + 1)} of ${formatNumber(this.matches.length)}`;
    this.nextMatch = (this.nextMatch + 1) % this.matches.length;
    match.panel.selectedPod = match.pod ?? null;
    this.reveal(match);
    if (match.pod !== undefined) this.showInterval(match.panel.variant.lifetime(match.pod));
    this.invalidate(Stale.RANGE);
  }

  showInterval({ start, end }) {
    this.cursor = (start + end) / 2;
    this.showSpan(this.cursor, 2 * (end - start));
  }

  /** Highlight a pod and the rest of its job in all panels, or nothing if `pod` is null. */
  select(panel, pod) {
    const { name, job } = panel.variant.pods;
    byId("search").value = pod === null ? "" : name[pod];
    this.search(byId("search").value);
    if (pod === null) return;
    panel.selectedPod = pod;
    for (const { variant, found } of job[pod] ? this.panels : []) {
      variant.pods.job.forEach((other, row) => other === job[pod] && found.pods.add(row));
    }
  }

  showLongestWait() {
    let longest = { length: -1 };
    for (const panel of this.panels) {
      const { waits } = panel.variant;
      waits.pod.forEach((pod, row) => {
        const length = waits.end[row] - waits.start[row];
        if (length > longest.length) longest = { length, panel, pod, start: waits.start[row], end: waits.end[row] };
      });
    }
    this.select(longest.panel, longest.pod);
    this.showInterval(longest);
  }
}

/** Return the text that view.py compressed into an element. */
function unpack(id) {
  const bytes = atob(byId(id).textContent);
  const buffer = new Uint8Array(bytes.length).map((_, position) => bytes.charCodeAt(position));
  return new Response(new Blob([buffer]).stream().pipeThrough(new DecompressionStream("gzip"))).text();
}

async function main() {
  try {
    const [bokeh, data] = await Promise.all([unpack("bokeh"), unpack("data")]);
    document.head.append(element("script", "", bokeh));
    window.view = new View(JSON.parse(data));
    await window.view.start();
    byId("status").textContent = "";
  } catch (error) {
    byId("status").textContent = `The explorer could not start: ${error}`;
    throw error;
  }
}

main();
