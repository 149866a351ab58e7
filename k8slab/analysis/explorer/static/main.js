// The state of the view, its controls, and the start of the page.
"use strict";

const DEFAULT_LANE_PIXELS = 24;
// Compared runs share the page. This is the least height at which every node has its name.
const COMPARED_LANE_PIXELS = 10;
// The heights of the tracks. Those of compared runs are lower, so that two runs fit a small screen.
const TRACK_PIXELS = { overview: 28, counter: 30, events: 14 };
const COMPARED_TRACK_PIXELS = { overview: 20, counter: 20, events: 13 };
const MAX_DEFAULT_GROUPS = 6;
const MAX_LAYOUT_PIXELS = 1e7;
const PLAY_SECONDS = 15;
// The rows are sorted again when the range has not changed for this long, so that they keep still during a drag.
const SETTLE_MS = 250;
const PAN_SHARE = 0.2;
const SLIDER_SHARE = 0.01;
const SCROLL_SHARE = 0.25;
const KEY_ZOOM_FACTOR = 1.5;
// The part of the window that is shown around the first difference.
const DIFFERENCE_SHARE = 0.1;
// The parts of the page that can be out of date. Each also needs the parts that are numbered below it.
const Stale = { NOTHING: 0, CURSOR: 1, RANGE: 2, LAYOUT: 3 };

class View {
  constructor(data) {
    this.axis = AXES[data.axis];
    this.hasTime = data.axis === "time";
    this.window = data.window;
    this.resources = data.resources;
    // Where compared runs first differ, or null.
    this.difference = data.difference;
    this.causes = new Map(data.causes.map((cause) => [cause.name, cause]));
    this.unchecked = { name: data.unchecked, meaning: "", color: UNCHECKED_COLOR };
    this.variants = data.variants.map((variant) => new Variant(variant));
    this.isComparison = this.variants.length > 1;
    if (this.isComparison) {
      this.variants.forEach((variant, position) => (variant.color = PALETTE[position % PALETTE.length]));
    }
    this.trackPixels = this.isComparison ? COMPARED_TRACK_PIXELS : TRACK_PIXELS;
    this.kinds = Object.keys(KINDS).filter((kind) => this.variants.some(({ events }) => events.kind.includes(kind)));
    this.hasDelays = this.variants.some(({ delays }) => delays.pod.length > 0);
    this.sameNodes = new Set(this.variants.map(({ nodes }) => JSON.stringify(nodes))).size === 1;
    const { start, end } = this.window;
    const smallestSpan = Math.min(this.axis.smallestSpan, end - start);
    this.range = new Bokeh.Range1d({ start, end, bounds: [start, end], min_interval: smallestSpan });
    this.ticker = new Bokeh.FixedTicker({ ticks: [] });
    this.resource = 0;
    // The name of the workload whose tracks are shown, or null.
    this.workload = this.variants.flatMap(({ workloads }) => workloads).find(({ desired }) => desired)?.name ?? null;
    // The least height of an average lane, or 0 to fit all nodes.
    this.lanePixels = this.isComparison ? COMPARED_LANE_PIXELS : DEFAULT_LANE_PIXELS;
    this.cursor = this.hasTime ? this.busiestTime() : end;
    this.matches = [];
    this.nextMatch = 0;
    // The matches to scroll to after the next layout.
    this.revealed = [];
    this.stale = Stale.NOTHING;
    this.isPlaying = false;
    this.overview = new Overview(this);
    this.axisRow = new AxisRow(this);
    this.panels = this.variants.map((variant) => new Panel(this, variant));
  }

  async start() {
    document.querySelector("main").append(...this.panels.map(({ root }) => root));
    this.connectControls();
    this.connectWorkloads();
    this.connectKeys();
    this.connectDifference();
    this.recolor();
    watchTheme((theme) => {
      this.theme = theme;
      this.invalidate(Stale.LAYOUT);
    });
    this.draw();
    const containers = new Map([this.overview, this.axisRow].map(({ plot, container }) => [plot, container]));
    for (const panel of this.panels) {
      containers.set(panel.strip.plot, panel.part(".strip"));
      containers.set(panel.lanes.plot, panel.part(".lanes"));
    }
    await showPlots(containers);
    this.range.change.connect(() => {
      this.invalidate(Stale.RANGE);
      clearTimeout(this.settleTimer);
      this.settleTimer = setTimeout(() => this.invalidate(Stale.LAYOUT), SETTLE_MS);
    });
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
    const columns = ["workflow", "workload", "tenant"];
    byId("color").value = columns.find((column) => distinct("pods", column) > 1) ?? "request";
    byId("color").querySelector("[value=workflow]").hidden = !this.variants[0].pods.workflow.some(Boolean);
    byId("group").value = this.isComparison ? "" : (["zone", "group"].find(hasFewGroups) ?? "");
    byId("color").querySelector("[value=wait]").disabled = !this.hasTime;
    const hasWaits = this.hasDelays || this.variants.some(({ waits }) => waits.pod.length > 0);
    byId("longest").hidden = !this.hasTime || !hasWaits;
    byId("color").disabled = this.variants.every(({ aggregated }) => aggregated);
    byId("fullscreen").hidden = !document.fullscreenEnabled;
    on("resource", "change", () => {
      this.resource = byId("resource").selectedIndex;
      this.recolor();
    });
    on("color", "change", () => this.recolor());
    on("group", "change", () => this.invalidate(Stale.LAYOUT));
    on("order", "change", () => this.invalidate(Stale.LAYOUT));
    on("zoom-in", "click", () => this.zoom(0.5));
    on("zoom-out", "click", () => this.zoom(2));
    on("zoom-all", "click", () => this.zoom(Infinity));
    on("rows-taller", "click", () => this.resizeLanes(this.drawnLanePixels * 1.6));
    on("rows-lower", "click", () => this.resizeLanes(this.drawnLanePixels / 1.6));
    on("rows-all", "click", () => this.resizeLanes(0));
    on("slider", "input", () => this.moveCursor(byId("slider").valueAsNumber));
    // Firefox would move the slider by one second, whatever the range.
    on("slider", "keydown", (event) => {
      const direction = { ArrowLeft: -1, ArrowDown: -1, ArrowRight: 1, ArrowUp: 1 }[event.key];
      if (direction === undefined) return;
      event.preventDefault();
      this.moveCursor(this.cursor + direction * SLIDER_SHARE * (this.range.end - this.range.start));
    });
    on("play", "click", () => this.setPlaying(!this.isPlaying));
    on("search", "input", () => this.search(byId("search").value.trim()));
    on("search", "keydown", ({ key }) => key === "Enter" && this.showNextMatch());
    on("longest", "click", () => this.showLongestWait());
    on("fullscreen", "click", () =>
      document.fullscreenElement ? document.exitFullscreen() : document.documentElement.requestFullscreen(),
    );
  }

  connectWorkloads() {
    const select = byId("workload");
    const names = [...new Set(this.variants.flatMap(({ workloads }) => workloads.map(({ name }) => name)))];
    select.parentElement.hidden = names.length === 0;
    select.append(...names.map((name) => element("option", "", name)));
    select.selectedIndex = names.indexOf(this.workload) + 1;
    const omitted = Math.max(...this.variants.map(({ workloads, workloadCount }) => workloadCount - workloads.length));
    if (omitted > 0) {
      select.append(element("option", "", `${counted(omitted, "less active workload")} not included`));
      select.lastChild.disabled = true;
    }
    select.addEventListener("change", () => {
      this.workload = names[select.selectedIndex - 1] ?? null;
      this.invalidate(Stale.LAYOUT);
    });
  }

  connectKeys() {
    const bindings = [
      { keys: ["+", "=", "w"], act: () => this.zoom(1 / KEY_ZOOM_FACTOR) },
      { keys: ["-", "s"], act: () => this.zoom(KEY_ZOOM_FACTOR) },
      { keys: ["0"], act: () => this.zoom(Infinity) },
      { keys: ["arrowleft", "a"], act: () => this.pan(-PAN_SHARE) },
      { keys: ["arrowright", "d"], act: () => this.pan(PAN_SHARE) },
      { keys: ["arrowup"], act: () => this.scrollRows(-SCROLL_SHARE) },
      { keys: ["arrowdown"], act: () => this.scrollRows(SCROLL_SHARE) },
      { keys: ["escape"], act: () => this.dismiss() },
    ];
    // A dropdown keeps the focus after a click. It gets ↑ and ↓ only from a user who has reached it by keyboard.
    let usesPointer = false;
    document.addEventListener("pointerdown", () => (usesPointer = true), true);
    const isForControl = (target, key) => {
      if (key === "escape") return false;
      if (target.matches("select")) return !usesPointer && ["arrowup", "arrowdown"].includes(key);
      return target.matches(key.startsWith("arrow") ? "input" : "#search");
    };
    document.addEventListener("keydown", (event) => {
      const key = event.key.toLowerCase();
      if (key === "tab") usesPointer = false;
      const binding = bindings.find(({ keys }) => keys.includes(key));
      if (!binding || isForControl(event.target, key) || event.ctrlKey || event.metaKey || event.altKey) return;
      event.preventDefault();
      binding.act();
    });
  }

  /** Clear the selection, and leave the search, so that the other keys work again. */
  dismiss() {
    this.select(this.panels[0], null);
    byId("search").blur();
  }

  connectDifference() {
    if (!this.isComparison) return;
    const { difference, window: { start, end } } = this;
    const describe = (position) => {
      if (difference === null) return "The runs do not differ in their bindings, start delays, nodes or events.";
      const other = difference.texts.findIndex(Boolean);
      const event = difference.texts[position] || `under ${this.variants[other].name}, but not here, ${difference.texts[other]}`;
      return `First difference at ${this.axis.position(difference.at)}: ${event}`;
    };
    this.panels.forEach((panel, position) => {
      const text = describe(position);
      panel.part("h2").append(Object.assign(element("span", "faint", text), { title: text }));
    });
    byId("difference").hidden = difference === null || difference.at < start || difference.at > end;
    byId("difference").addEventListener("click", () => {
      byId("search").value = difference.pod;
      this.search(difference.pod);
      this.cursor = difference.at;
      this.showSpan(difference.at, DIFFERENCE_SHARE * (end - start));
    });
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
    // The tracks come first, because their height determines that of the lanes.
    if (this.stale >= Stale.RANGE) this.panels.forEach((panel) => panel.strip.draw());
    if (this.stale >= Stale.LAYOUT) {
      this.overview.draw();
      this.arrangeLanes();
    }
    if (this.stale >= Stale.RANGE) {
      this.axisRow.draw();
      this.panels.forEach((panel) => panel.drawRange());
    }
    this.panels.forEach((panel) => panel.drawCursor());
    Object.assign(byId("slider"), { min: this.scale.start, max: this.scale.end, value: this.cursor });
    byId("now").value = this.axis.position(this.cursor);
    refreshTooltip?.();
    this.stale = Stale.NOTHING;
  }

  /** Lay out the lanes of all panels on one scale, which is at least large enough to fill the fullest panel. */
  arrangeLanes() {
    const grouping = byId("group").value;
    const choice = { resource: this.resource, grouping, order: byId("order").value, range: this.scale };
    const groups = this.panels.map(({ variant, found }) => groupNodes(variant, { ...choice, kept: found?.nodes }));
    const rows = groups.map((list) => list.flatMap((group) => group.rows));
    const totals = rows.map((list) => sum(list.map(({ capacity }) => capacity)));
    const fitting = this.panels.map(({ height }, at) => {
      const headings = grouping ? groups[at].length * GROUP_PIXELS : 0;
      return Math.max(height - headings, height / 4) / (totals[at] || 1);
    });
    const meanCapacity = Math.max(...totals.map((total, at) => total / (rows[at].length || 1))) || 1;
    const wanted = this.lanePixels / meanCapacity;
    const pixelsPerUnit = clamp(wanted, Math.min(...fitting), MAX_LAYOUT_PIXELS / Math.max(...totals));
    this.drawnLanePixels = pixelsPerUnit * meanCapacity;
    this.panels.forEach((panel, at) => panel.arrange(groups[at], pixelsPerUnit));
    for (const match of this.revealed.splice(0)) this.reveal(match);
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
    if (this.hasDelays) entries.push(element("span", "faint", "Pale: start delay"));
    const lacking = Math.max(...this.variants.map(({ capacity }) => capacity[this.resource].filter((a) => !a).length));
    if (lacking > 0) {
      const { name } = this.resources[this.resource];
      entries.push(element("span", "faint", `Not shown: ${counted(lacking, "node")} without ${name}`));
    }
    const causes = this.causeLegend();
    if (causes.length > 0 && entries.length > 0) causes.push(element("b", "", "Pods:"));
    byId("legend").replaceChildren(...causes, ...entries);
    this.invalidate(Stale.LAYOUT);
  }

  causeLegend() {
    const explained = this.variants.filter(({ hasCauses }) => hasCauses);
    if (explained.length === 0 && !this.hasDelays) return [];
    const samples = Math.max(...explained.map(({ causes }) => causes.samples));
    const hasUnchecked = samples > 0 || explained.some(({ causes }) => this.unchecked.name in causes.pending);
    const title = samples > 0 ? `Waits, estimated from ${formatNumber(samples)} moments:` : "Waits:";
    const causes = [...this.causes.values(), ...(hasUnchecked ? [this.unchecked] : [])];
    if (this.hasDelays) causes.push(START_DELAY);
    return [element("b", "", title), ...causes.map(causeEntry)];
  }

  // Navigation

  /** Show an interval of this length around a position, or as close to that as the window allows. */
  showSpan(middle, length) {
    const span = clamp(length, this.range.min_interval, this.window.end - this.window.start);
    const start = clamp(middle - span / 2, this.window.start, this.window.end - span);
    this.range.setv({ start, end: start + span });
    this.invalidate(Stale.LAYOUT);
  }

  zoom(factor) {
    this.showSpan(this.cursor, (this.range.end - this.range.start) * factor);
  }

  /** Move the range and the cursor by a share of the range's length. */
  pan(share) {
    const { start, end } = this.range;
    this.showSpan((start + end) / 2 + share * (end - start), end - start);
    this.cursor += this.range.start - start;
  }

  scrollRows(share) {
    // Panels can follow each other, so all positions are computed before any of them moves.
    const tops = this.panels.map((panel) => panel.rows.end + share * panel.height);
    this.panels.forEach((panel, position) => panel.scrollTo(tops[position]));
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
      if (matches.length > 0) this.revealed.push(matches[0]);
      if (this.matches.length === 0) this.matches = matches;
    }
    const parts = Object.entries(counts).flatMap(([noun, count]) => (count ? [counted(count, noun)] : []));
    const nothing = this.variants.some(({ aggregated }) => aggregated) ? "No node; pods are aggregated" : "No match";
    byId("matches").textContent = text ? parts.join(", ") || nothing : "";
    this.invalidate(Stale.LAYOUT);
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
    this.revealed.push(match);
    const { variant } = match.panel;
    if (match.pod !== undefined) this.showInterval(variant.lifetime(match.pod));
    // Several matches can share a row, which has the name of the one at the cursor.
    else if (!covers(variant.nodes, match.node, this.cursor)) this.showInterval(intervalOf(variant.spans, match.node));
    this.invalidate(Stale.LAYOUT);
  }

  showInterval({ start, end }) {
    this.cursor = (start + end) / 2;
    this.showSpan(this.cursor, 2 * (end - start));
  }

  /** Highlight a pod and the rest of its workflow or else its job in all panels, or nothing if `pod` is null. */
  select(panel, pod) {
    const { name, job, workflow } = panel.variant.pods;
    byId("search").value = pod === null ? "" : name[pod];
    this.search(byId("search").value);
    if (pod === null) return;
    panel.selectedPod = pod;
    panel.part("aside").scrollTop = 0;
    this.revealed.push({ panel, pod });
    const [column, owner] = workflow[pod] ? ["workflow", workflow[pod]] : ["job", job[pod]];
    for (const { variant, found } of owner ? this.panels : []) {
      variant.pods[column].forEach((other, row) => other === owner && found.pods.add(row));
    }
  }

  /** Show the pod or job with the longest total wait in any panel. */
  showLongestWait() {
    const candidates = this.panels.map((panel) => ({ panel, ...panel.variant.longestWait() }));
    const { panel, pod } = candidates.reduce((first, second) => (second.wait > first.wait ? second : first));
    this.showWaits(panel, pod);
  }

  /** Select a pod and show all its waits and start delays, with the cursor in the longest. */
  showWaits(panel, pod) {
    const { waits, waitsOfPod, delays, delaysOfPod } = panel.variant;
    const intervals = [
      ...waitsOfPod[pod].map((row) => intervalOf(waits, row)),
      ...delaysOfPod[pod].map((row) => intervalOf(delays, row)),
    ];
    this.select(panel, pod);
    // A job may have waited before its pod existed, or outside the window.
    if (intervals.length === 0) return this.showInterval(panel.variant.lifetime(pod));
    this.showInterval({
      start: Math.min(...intervals.map(({ start }) => start)),
      end: Math.max(...intervals.map(({ end }) => end)),
    });
    const [longest] = intervals.sort((first, second) => second.end - second.start - (first.end - first.start));
    this.cursor = (longest.start + longest.end) / 2;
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
