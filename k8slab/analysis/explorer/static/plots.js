// Bokeh plots without decoration, whose vertical coordinates are pixels from the top.
"use strict";

const FONT = "system-ui, Helvetica, Arial, sans-serif";
const PIXELS_PER_TICK = 84;
const CHARACTER_PIXELS = 6.2;
const LONG_PRESS_MS = 60000;

/** One glyph with its data. `add` collects rows, and `show` replaces the drawn ones by them. */
class Layer {
  constructor(plot, Glyph, fields, constants = {}) {
    this.fields = fields;
    this.rows = this.noRows();
    this.source = new Bokeh.ColumnDataSource({ data: this.noRows() });
    const properties = Object.fromEntries(fields.map((field) => [field, { field }]));
    plot.add_glyph(new Glyph({ ...properties, ...constants }), this.source);
  }

  noRows() {
    return Object.fromEntries(this.fields.map((field) => [field, []]));
  }

  add(row) {
    for (const field of this.fields) this.rows[field].push(row[field]);
  }

  show() {
    this.source.data = this.rows;
    this.rows = this.noRows();
  }
}

class BoxLayer extends Layer {
  constructor(plot, constants = {}) {
    super(plot, Bokeh.Quad, ["left", "right", "top", "bottom", "fill_color", "fill_alpha"], {
      line_color: null,
      ...constants,
    });
  }

  /** Add a rectangle that spans an interval, with `start` and `end`, and pixel rows, with `top` and `bottom`. */
  box({ start, end }, { top, bottom }, color, alpha = 1) {
    this.add({ left: start, right: end, top, bottom, fill_color: color, fill_alpha: alpha });
  }
}

class LabelLayer extends Layer {
  constructor(plot, color) {
    super(plot, Bokeh.Text, ["x", "y", "text"], {
      x_offset: 4,
      text_baseline: "middle",
      text_color: color,
      text_font: { value: FONT },
      text_font_size: "10px",
    });
  }

  /** Add as much of a name as fits into a bar that is `width` pixels wide. */
  label(name, start, rows, width) {
    const room = Math.floor((width - 6) / CHARACTER_PIXELS);
    if (room < Math.min(name.length, 6)) return;
    const text = name.length > room ? `${name.slice(0, room - 1)}…` : name;
    this.add({ x: start, y: (rows.top + rows.bottom) / 2 + 0.5, text });
  }
}

class EventLayer extends Layer {
  constructor(plot) {
    super(plot, Bokeh.Scatter, ["x", "y", "marker", "fill_color", "line_color"], { size: 7.5, line_width: 0.75 });
    this.occupied = new Set();
  }

  /** Add the symbol of an event, unless an equal one covers it. */
  mark(kind, at, y, scale, theme) {
    const cell = `${kind} ${Math.round(scale.pixel(at) / 3)} ${Math.round(y / 6)}`;
    if (this.occupied.has(cell)) return;
    this.occupied.add(cell);
    this.add({ x: at, y, marker: KINDS[kind].marker, fill_color: theme[kind], line_color: theme.paper });
  }

  show() {
    super.show();
    this.occupied.clear();
  }
}

/** The conversion between a range of the horizontal axis and the pixels of a plot. */
class Scale {
  constructor({ start, end }, width) {
    this.start = start;
    this.end = end;
    this.width = Math.max(width, 1);
    this.perPixel = (end - start) / this.width;
  }

  pixel(at) {
    return (at - this.start) / this.perPixel;
  }

  position(pixel) {
    return this.start + pixel * this.perPixel;
  }

  shows({ start, end }) {
    return start <= this.end && end >= this.start;
  }

  /** Return the visible part of an interval. A canvas draws huge rectangles imprecisely. */
  clip({ start, end }) {
    return { start: Math.max(start, this.start), end: Math.min(end, this.end) };
  }

  /** Return round positions whose labels fit between the edges. */
  ticks(axis) {
    const step = axis.steps.find((size) => size >= PIXELS_PER_TICK * this.perPixel) ?? this.end - this.start;
    const ticks = [];
    for (let count = Math.ceil(this.start / step); count * step <= this.end; count++) ticks.push(count * step);
    const margin = (at) => 3.5 * axis.tick(at).length;
    return ticks.filter((at) => this.pixel(at) > margin(at) && this.pixel(at) < this.width - margin(at));
  }
}

function barePlot(xRange, yRange) {
  return new Bokeh.Plot({
    x_range: xRange,
    y_range: yRange,
    sizing_mode: "stretch_both",
    min_border: 0,
    toolbar_location: null,
    background_fill_color: null,
    border_fill_color: null,
    outline_line_color: null,
    lod_threshold: null,
  });
}

function pixelRange(height) {
  return new Bokeh.Range1d({ start: height, end: 0 });
}

/** Let the wheel zoom the horizontal axis, and dragging pan in these dimensions. */
function addNavigation(plot, dimensions) {
  const zoom = new Bokeh.WheelZoomTool({ dimensions: "width", maintain_focus: false, speed: 1 / 400 });
  const pan = new Bokeh.PanTool({ dimensions });
  plot.add_tools(zoom, pan);
  plot.toolbar.active_scroll = zoom;
  plot.toolbar.active_drag = pan;
}

/** Show each plot of a map in its container. Plots that share a range must belong to one document. */
async function showPlots(containers) {
  // Bokeh ignores a drag that starts more than 300 ms after the button went down, because it takes that for a press.
  Bokeh.require("core/ui_gestures").UIGestures.press_threshold = LONG_PRESS_MS;
  const plots = new Bokeh.Document();
  const targets = [];
  for (const [plot, container] of containers) {
    plots.add_root(plot);
    targets.push(element("div", "canvas"));
    container.prepend(targets.at(-1));
  }
  await Bokeh.embed.add_document_standalone(plots, document.body, targets);
}

/** Move the dashed line of a plot to where compared runs first differ. */
function markDifference({ difference }, container, scale) {
  const line = container.querySelector(".difference");
  line.hidden = difference === null || !scale.shows({ start: difference.at, end: difference.at });
  if (!line.hidden) line.style.left = `${Math.min(scale.pixel(difference.at), scale.width - 2)}px`;
}

/** Return the position of a pointer event within an element. */
function pointIn(container, event) {
  const bounds = container.getBoundingClientRect();
  return { x: event.clientX - bounds.left, y: event.clientY - bounds.top };
}

/** Return the peak of a step function in each pixel column. Columns of equal value are one interval. */
function peaksByPixel(steps, scale, end) {
  const intervals = [];
  for (let pixel = 0; pixel < scale.width && scale.position(pixel) < end; pixel++) {
    const column = { start: scale.position(pixel), end: Math.min(scale.position(pixel + 1), end) };
    const value = peakBetween(steps, column.start, column.end);
    if (intervals.at(-1)?.value === value) intervals.at(-1).end = column.end;
    else intervals.push({ ...column, value });
  }
  return intervals;
}

/** Draw `peaksByPixel` as an area with a line on top. A value of `highest` reaches the top of the rows. */
function drawCounter(layer, scale, intervals, rows, highest, color, areaAlpha = 0.25) {
  let previousTop = null;
  for (const interval of intervals) {
    const height = interval.value > 0 ? Math.max((interval.value / highest) * (rows.bottom - rows.top), 1.5) : 0;
    const top = rows.bottom - height;
    const step = { top: Math.min(top, previousTop ?? top), bottom: Math.max(top, previousTop ?? top) };
    layer.box({ start: interval.start, end: interval.start + scale.perPixel }, step, color);
    layer.box(interval, { top, bottom: rows.bottom }, color, areaAlpha);
    layer.box(interval, { top, bottom: Math.min(top + 1.25, rows.bottom) }, color);
    previousTop = top;
  }
}

/** Return a row of the column left of a plot, with a name and a value. */
function trackLabel(height, name, value) {
  const label = element("div", "", element("span", "", name), element("span", "", value));
  label.style.height = `${height}px`;
  return label;
}
