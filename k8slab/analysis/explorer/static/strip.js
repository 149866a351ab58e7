// The plot above the nodes of a panel, which holds its tracks one above the other.
"use strict";

class Strip {
  constructor(view, panel) {
    this.view = view;
    this.panel = panel;
    this.rows = pixelRange(1);
    this.plot = barePlot(view.range, this.rows);
    addNavigation(this.plot, "width");
    this.boxes = new BoxLayer(this.plot);
    this.outlines = new BoxLayer(this.plot, { line_color: { field: "fill_color" }, line_width: 2 });
    this.labels = new LabelLayer(this.plot, WAIT_LABEL_COLOR);
    this.events = new EventLayer(this.plot);
    const { variant } = panel;
    this.permanentTracks = [
      new PendingTrack(view, variant),
      ...(variant.waits.pod.length + variant.delays.pod.length > 0 ? [new WaitTrack(view, panel)] : []),
      ...view.kinds.map((kind) => new EventTrack(view, variant, kind)),
    ];
    this.tracks = [];
  }

  workloadTracks() {
    const { view } = this;
    const { variant } = this.panel;
    const workload = variant.workloads.find(({ name }) => name === view.workload);
    if (workload === undefined) return [];
    const metrics = workload.metrics.map((metric) => new MetricTrack(view, variant, metric));
    return [new ReplicaTrack(view, variant, workload), ...metrics];
  }

  draw() {
    this.tracks = [...this.permanentTracks, ...this.workloadTracks()];
    const labels = [];
    let top = 0;
    for (const track of this.tracks) {
      labels.push(track.draw(this, top));
      top += track.height;
    }
    this.rows.setv({ start: top, end: 0 });
    for (const layer of [this.boxes, this.outlines, this.labels, this.events]) layer.show();
    this.panel.part(".labels").replaceChildren(...labels);
  }

  /** Return the track under a point, the point's position on the axis, and its pixel row within the track. */
  locate({ x, y }) {
    let top = 0;
    for (const track of this.tracks) {
      if (y < top + track.height) return { track, at: this.view.scale.position(x), y: y - top };
      top += track.height;
    }
    return {};
  }

  describe(point) {
    const { track, at, y } = this.locate(point);
    return track?.describe(at, y) ?? [];
  }

  click(point) {
    const { track, at, y } = this.locate(point);
    track?.click?.(at, y);
  }
}
