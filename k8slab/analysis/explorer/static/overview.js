// The overview of the whole run, and the axis of the zoomed part.
"use strict";

class Overview {
  constructor(view) {
    this.view = view;
    this.container = document.querySelector("#overview .plot");
    const tracks = [
      { name: view.axis.pending, key: "pending", color: "pending" },
      { name: view.axis.nodes, key: "nodesOverTime", color: "accent" },
      { name: "Cost per hour", key: "costPerHour", color: "scaling" },
    ];
    this.trackHeight = view.trackPixels.overview;
    this.tracks = tracks.filter(({ key }) => view.variants.some((variant) => variant[key]));
    this.plot = barePlot(new Bokeh.Range1d(view.window), pixelRange(this.tracks.length * this.trackHeight));
    this.boxes = new BoxLayer(this.plot);
    this.selector = new Bokeh.RangeTool({ x_range: view.range, start_gesture: "pan" });
    this.plot.add_tools(this.selector);
    attachTooltip(this.container, (point) => this.describe(point));
  }

  get scale() {
    return new Scale(this.view.window, this.container.clientWidth);
  }

  draw() {
    const { variants, theme } = this.view;
    const warmup = { start: 0, end: Math.max(...variants.map((variant) => variant.warmup)) };
    const allRows = { top: 0, bottom: this.tracks.length * this.trackHeight };
    if (warmup.end > this.scale.start) this.boxes.box(this.scale.clip(warmup), allRows, theme.faint, 0.18);
    const labels = this.tracks.map((track, number) => {
      const peaks = variants.map((variant) =>
        variant[track.key] ? peaksByPixel(variant[track.key], this.scale, variant.end) : [],
      );
      const highest = highestValue(peaks.flat());
      const rows = { top: number * this.trackHeight + 4, bottom: (number + 1) * this.trackHeight };
      peaks.forEach((intervals, position) => {
        drawCounter(this.boxes, this.scale, intervals, rows, highest, variants[position].color ?? theme[track.color]);
      });
      return trackLabel(this.trackHeight, track.name, `max ${formatRounded(highest)}`);
    });
    document.querySelector("#overview .labels").replaceChildren(...labels);
    markDifference(this.view, this.container, this.scale);
    this.boxes.show();
    this.selector.overlay.setv({
      fill_color: theme.accent,
      fill_alpha: 0.07,
      line_color: theme.accent,
      line_alpha: 1,
      line_width: 1.5,
      line_dash: "solid",
    });
  }

  describe({ x }) {
    const { variants, axis } = this.view;
    const at = this.scale.position(x);
    const isWarmup = variants.some(({ warmup }) => at < warmup);
    const lines = [heading(`At ${axis.position(at)}${isWarmup ? ", in the warm-up" : ""}`)];
    for (const variant of variants.filter(({ end }) => at <= end)) {
      const peak = (key) => formatNumber(peakBetween(variant[key], at, at + this.scale.perPixel));
      if (variants.length > 1) lines.push(heading(variant.name));
      lines.push(facts(this.tracks.filter(({ key }) => variant[key]).map(({ name, key }) => [name, peak(key)])));
    }
    return lines;
  }
}

class AxisRow {
  constructor(view) {
    this.view = view;
    this.container = document.querySelector("#axis .plot");
    this.plot = barePlot(view.range, pixelRange(1));
    // Bokeh would keep every label that `major_label_overrides` has ever held.
    class Labels extends Bokeh.BasicTickFormatter {
      doFormat(ticks) {
        return ticks.map((at) => view.axis.tick(at));
      }
    }
    this.axis = new Bokeh.LinearAxis({
      ticker: view.ticker,
      formatter: new Labels(),
      axis_line_color: null,
      major_tick_in: 0,
      major_tick_out: 3,
      major_label_standoff: 2,
      major_label_text_font: FONT,
      major_label_text_font_size: "11px",
    });
    this.plot.add_layout(this.axis, "above");
  }

  draw() {
    const { scale, axis, ticker, theme } = this.view;
    ticker.ticks = scale.ticks(axis);
    this.axis.setv({ major_label_text_color: theme.faint, major_tick_line_color: theme.faint });
  }
}
