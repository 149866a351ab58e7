// The panel of one run: its tracks, the names of the nodes, their lanes, and the details at the cursor.
"use strict";

const NAME_PIXELS = 13;
const MIN_NAMED_LANE_PIXELS = 5;
const MAX_GAUGE_PIXELS = 8;
const CLICK_REACH_PIXELS = 4;

function positioned(child, top, height) {
  child.style.top = `${top}px`;
  child.style.height = `${height}px`;
  return child;
}

class Panel {
  constructor(view, variant) {
    this.view = view;
    this.variant = variant;
    this.root = byId("panel").content.firstElementChild.cloneNode(true);
    this.names = this.part(".names");
    // The pods and nodes that the search found, as two sets, and the pod whose details are shown.
    this.found = null;
    this.selectedPod = null;
    // The section about the selected pod. It is kept, so that its unfolded text stays open when the cursor moves.
    this.selection = { pod: null, section: sidebarSection("selected", []) };
    this.rows = pixelRange(1);
    this.lanes = new Lanes(view, this);
    this.strip = new Strip(view, this);
    this.longestWaits = sidebarSection("longest", longestWaitList(view, this));
    if (variant.color) this.part("h2").append(legendEntry({ label: variant.name, color: variant.color }));
    else this.part("h2").hidden = true;
    this.listen();
  }

  part(selector) {
    return this.root.querySelector(selector);
  }

  listen() {
    this.names.addEventListener("scroll", () => {
      if (Math.abs(this.names.scrollTop - this.rows.end) >= 1) this.scrollTo(this.names.scrollTop);
    });
    this.rows.change.connect(() => this.view.followScroll(this));
    attachTooltip(this.part(".strip"), (point) => this.strip.describe(point));
    attachTooltip(this.part(".lanes"), (point) => this.describeLanes(point));
    attachTooltip(this.names, ({ y }) => {
      const row = this.rowAt(y);
      return row ? nodeDetails(this.view, this.variant, this.namedNode(row), this.view.cursor) : [];
    });
    this.part(".lanes").addEventListener("pointerleave", () => this.outline(null));
    this.onClick(this.part(".strip"), (point) => this.strip.click(point));
    this.onClick(this.part(".lanes"), (point) => this.view.select(this, this.podAt(point)));
  }

  /** Move the cursor and call `listener` on a click that is not the end of a drag. */
  onClick(container, listener) {
    let pressed = null;
    container.addEventListener("pointerdown", (event) => (pressed = pointIn(container, event)), true);
    container.addEventListener("click", (event) => {
      const point = pointIn(container, event);
      if (pressed === null || Math.hypot(point.x - pressed.x, point.y - pressed.y) > CLICK_REACH_PIXELS) return;
      listener(point);
      this.view.moveCursor(this.view.scale.position(point.x));
    });
  }

  // Vertical position

  get height() {
    return Math.max(this.names.clientHeight, 1);
  }

  /** Lay the lanes out again, and keep the same part of them at the top. */
  arrange(groups, pixelsPerUnit) {
    const share = this.layout?.height ? this.rows.end / this.layout.height : 0;
    this.layout = arrangeLanes(groups, this.variant.capacity[this.view.resource], pixelsPerUnit);
    this.names.firstElementChild.style.height = `${Math.floor(this.layout.height)}px`;
    this.rows.bounds = [0, Math.max(this.layout.height, this.height)];
    this.scrollTo(share * this.layout.height);
  }

  scrollTo(top) {
    const end = clamp(top, 0, this.layout.height - this.height);
    this.rows.setv({ start: end + this.height, end });
  }

  reveal({ top, bottom }) {
    if (top < this.rows.end || bottom > this.rows.start) this.scrollTo((top + bottom - this.height) / 2);
  }

  visible(items) {
    return items.filter(({ top, bottom }) => bottom >= this.rows.end && top <= this.rows.start);
  }

  rowAt(y) {
    return this.layout.rows.find(({ top, bottom }) => top - 1 <= y + this.rows.end && y + this.rows.end <= bottom + 1);
  }

  laneAt({ x, y }) {
    const row = this.rowAt(y);
    return row && this.layout.laneOfNode.get(this.variant.nearestNode(row.nodes, this.view.scale.position(x)));
  }

  /** Return the node whose name and gauge a row shows: a found one, one of the selected pod, or that at the cursor. */
  namedNode({ nodes }) {
    const { stays, staysOfPod } = this.variant;
    const hosts = (staysOfPod[this.selectedPod] ?? []).map((stay) => stays.node[stay]);
    const wanted = nodes.filter((node) => this.found?.nodes.has(node) || hosts.includes(node));
    return this.variant.nearestNode(wanted.length > 0 ? wanted : nodes, this.view.cursor);
  }

  podAt({ x, y }) {
    const lane = this.laneAt({ x, y });
    const bar = lane && this.lanes.barAt(lane, this.view.scale.position(x), y + this.rows.end);
    return bar ? this.variant.stays.pod[bar.stay] : null;
  }

  /** Return the pixel rows of a stay's first bar, or else of its lane. Return null if the node is not shown. */
  rowsOfStay(stay) {
    const lane = this.layout.laneOfNode.get(this.variant.stays.node[stay]);
    if (lane === undefined) return null;
    const stack = this.variant.stack(lane.node, this.view.resource);
    const bar = stack.bars.find((candidate) => candidate.stay === stay);
    return bar ? barRows(lane, stack, bar) : lane;
  }

  revealPod(pod) {
    const [rows] = this.variant.staysOfPod[pod].map((stay) => this.rowsOfStay(stay)).filter(Boolean);
    if (rows) this.reveal(rows);
  }

  // Drawing

  /** Draw what depends on the range in view, except for the tracks. */
  drawRange() {
    this.totals = sidebarSection("totals", totalsInView(this.view, this.variant));
    const notice = this.lanes.draw() || (this.layout.lanes.length ? "" : "No node in view has this resource.");
    this.part(".hint").textContent = notice;
    this.part(".hint").hidden = !notice;
    for (const plot of [".strip", ".lanes"]) markDifference(this.view, this.part(plot), this.view.scale);
    this.names.scrollTop = this.rows.end;
    this.outline(null);
  }

  /** Draw what depends on the cursor: its line, the gauges of the nodes and the details. */
  drawCursor() {
    const { scale, cursor, resource } = this.view;
    this.part(".cursor").style.left = `${Math.min(scale.pixel(cursor), scale.width - 1)}px`;
    const gauges = [];
    for (const band of this.visible(this.layout.bands)) {
      const nodes = band.rows.map((row) => this.namedNode(row));
      const load = this.variant.load(nodes, resource, cursor);
      if (load.nodes === 0) continue;
      const height = Math.min(band.bottom - band.top, MAX_GAUGE_PIXELS);
      const gauge = positioned(element("div", "gauge"), this.visibleMiddle(band) - height / 2, height);
      gauge.style.setProperty("--full", `${(100 * load.requested) / load.capacity}%`);
      const [condition] = this.variant.conditionsAt(nodes[0], cursor);
      if (condition !== undefined) gauge.style.outline = `1px solid var(--${this.variant.conditions.kind[condition]})`;
      gauges.push(gauge);
    }
    this.names.firstElementChild.replaceChildren(...this.nameElements(), ...gauges);
    if (this.selection.pod !== this.selectedPod) {
      const details = this.selectedPod === null ? [] : podDetails(this.view, this.variant, this.selectedPod);
      this.selection = { pod: this.selectedPod, section: sidebarSection("selected", details) };
    }
    // A click is lost if its element leaves the page between the press and the release.
    if (!this.part("aside").matches(":active")) this.part("aside").replaceChildren(...sidebar(this.view, this));
  }

  visibleMiddle({ top, bottom }) {
    if (bottom - top < this.height / 2) return (top + bottom) / 2;
    return (Math.max(top, this.rows.end) + Math.min(bottom, this.rows.start)) / 2;
  }

  /** Return the group headings, and the names of the nodes as far as they fit. */
  nameElements() {
    const { nodes } = this.variant;
    const elements = this.visible(this.layout.headings).map(({ group, top }) => {
      const size = element("span", "faint", ` (${formatNumber(group.nodes.length)})`);
      return positioned(element("div", "group", group.name, size), top, GROUP_PIXELS);
    });
    let previous = -Infinity;
    for (const row of this.visible(this.layout.rows)) {
      const middle = this.visibleMiddle(row);
      if (row.bottom - row.top < MIN_NAMED_LANE_PIXELS || middle - previous < NAME_PIXELS - 3) continue;
      previous = middle;
      const node = this.namedNode(row);
      // The nodes of an autoscaler differ only in their zone and number, so that end of a long name stays visible.
      const [, start, end] = nodes.name[node].match(/^(.*?)(\w{0,2}-\d+)?$/s);
      const name = element("div", "name", element("span", "", start), end ?? "");
      name.classList.toggle("found", this.found?.nodes.has(node) ?? false);
      if (row.nodes.length > 1) name.dataset.others = `+${formatNumber(row.nodes.length - 1)}`;
      name.classList.toggle("absent", !covers(nodes, node, this.view.cursor));
      elements.push(positioned(name, middle - NAME_PIXELS / 2, NAME_PIXELS));
    }
    return elements;
  }

  outline(bar) {
    const outline = this.part(".outline");
    outline.hidden = bar === null;
    if (bar === null) return;
    const { scale } = this.view;
    const { start, end } = scale.clip(bar);
    positioned(outline, bar.top - this.rows.end, bar.bottom - bar.top);
    outline.style.left = `${scale.pixel(start)}px`;
    outline.style.width = `${(end - start) / scale.perPixel}px`;
  }

  // Tooltips

  describeLanes({ x, y }) {
    const { view, variant } = this;
    const at = view.scale.position(x);
    const lane = this.laneAt({ x, y });
    const bar = lane ? this.lanes.barAt(lane, at, y + this.rows.end) : null;
    this.outline(bar);
    if (!lane) return [];
    const events = eventDetails(view, variant, eventsNear(view, variant, variant.eventsOfNode[lane.node], at));
    if (bar === null) return [...nodeDetails(view, variant, lane.node, at), ...events];
    return [...stayDetails(view, variant, bar.stay), ...conditionDetails(view, variant, lane.node, at), ...events];
  }
}
