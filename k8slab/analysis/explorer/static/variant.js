// The data of one run or placement, as document.py writes it, and the queries of the view.
"use strict";

/** Return, for each of `count` keys, the rows that have it. */
function rowsByKey(keys, count) {
  const rows = Array.from({ length: count }, () => []);
  keys.forEach((key, row) => rows[key]?.push(row));
  return rows;
}

/** Return the number of sorted values that are at most `limit`. */
function countUpTo(values, limit) {
  let low = 0;
  let high = values.length;
  while (low < high) {
    const middle = (low + high) >> 1;
    if (values[middle] <= limit) low = middle + 1;
    else high = middle;
  }
  return low;
}

function valueAt(steps, at) {
  return steps.value[countUpTo(steps.at, at) - 1] ?? 0;
}

/** Return the largest value of a step function in [start, end). */
function peakBetween(steps, start, end) {
  let peak = valueAt(steps, start);
  for (let step = countUpTo(steps.at, start); steps.at[step] < end; step++) peak = Math.max(peak, steps.value[step]);
  return peak;
}

function intervalOf(table, row) {
  return { start: table.start[row], end: table.end[row] };
}

function covers(table, row, at) {
  return table.start[row] <= at && at < table.end[row];
}

function overlaps(table, row, range) {
  return table.start[row] <= range.end && table.end[row] >= range.start;
}

/** Return the time for which a pod was pending, plus its start delays. */
function totalWait(pods, pod) {
  return pods.wait[pod] + (pods.delay?.[pod] ?? 0);
}

class Variant {
  constructor(data) {
    Object.assign(this, data);
    const nodeCount = this.nodes.name.length;
    const byName = [...this.nodes.name.keys()].sort((a, b) => NAME_ORDER(this.nodes.name[a], this.nodes.name[b]));
    this.nameRank = new Map(byName.map((node, rank) => [node, rank]));
    this.staysOfNode = rowsByKey(this.stays.node, nodeCount);
    this.conditionsOfNode = rowsByKey(this.conditions.node, nodeCount);
    this.spans = this.nodeSpans();
    this.eventsOfNode = rowsByKey(this.events.node, nodeCount);
    this.staysOfPod = rowsByKey(this.stays.pod, this.pods.name.length);
    this.waitsOfPod = rowsByKey(this.waits.pod, this.pods.name.length);
    this.delaysOfPod = rowsByKey(this.delays.pod, this.pods.name.length);
    this.periodsOfWait = rowsByKey(this.causes.periods.wait, this.waits.pod.length);
    this.hasCauses = Object.keys(this.causes.pending).length > 0;
    this.stacks = this.capacity.map(() => new Map());
  }

  /** Return the `start` and `end` of all that is drawn for each node. A node that boots has a condition before it joins. */
  nodeSpans() {
    const { nodes, conditions } = this;
    const spans = { start: [...nodes.start], end: [...nodes.end] };
    this.conditionsOfNode.forEach((rows, node) => {
      for (const row of rows) {
        spans.start[node] = Math.min(spans.start[node], conditions.start[row]);
        spans.end[node] = Math.max(spans.end[node], conditions.end[row]);
      }
    });
    return spans;
  }

  /** Return the one of some nodes that exists at a time, or else the nearest in time. */
  nearestNode(nodes, at) {
    const distance = (node) => Math.max(this.spans.start[node] - at, at - this.spans.end[node]);
    return nodes.reduce((nearest, node) => (distance(node) < distance(nearest) ? node : nearest));
  }

  /** Return where the bars of a node lie within its lane. See `stackBars`. */
  stack(node, resource) {
    if (!this.stacks[resource].has(node)) this.stacks[resource].set(node, stackBars(this, node, resource));
    return this.stacks[resource].get(node);
  }

  /** Return the requested and allocatable amounts of those of the nodes that are in the cluster at a time. */
  load(nodes, resource, at) {
    const load = { requested: 0, capacity: 0, nodes: 0 };
    for (const node of nodes) {
      if (!covers(this.nodes, node, at)) continue;
      load.nodes += 1;
      load.capacity += this.capacity[resource][node];
      load.requested += this.unattributed[resource][node];
      for (const stay of this.staysOfNode[node]) {
        if (covers(this.stays, stay, at)) load.requested += this.requests[resource][stay];
      }
    }
    return load;
  }

  /** Return the `start`, `end` and `cause` of each part of a wait with one cause. An unchecked wait has none. */
  periodsOf(wait) {
    const { periods } = this.causes;
    return this.periodsOfWait[wait].map((row) => ({ ...intervalOf(periods, row), cause: periods.cause[row] }));
  }

  /** Return the row of the longest waits that is about a pod or its job, or -1. */
  longestRowOf(pod) {
    const { unit } = this.pods;
    return this.causes.longest.pod.findIndex((other) => other >= 0 && unit[other] === unit[pod]);
  }

  /** Return the `pod` with the longest total `wait`. One that arrived in the warm-up counts only if no other waited. */
  longestWait() {
    const { longest } = this.causes;
    // A listed job may have waited before its pod existed. The list leaves out start delays.
    const listed = longest.pod.flatMap((pod, row) =>
      pod < 0 ? [] : [{ pod, wait: longest.wait[row] + (this.pods.delay?.[pod] ?? 0) }],
    );
    const pods = new Set(listed.length > 0 ? this.delays.pod : this.waits.pod.concat(this.delays.pod));
    const totals = [...pods].map((pod) => ({ pod, wait: totalWait(this.pods, pod) }));
    const measured = listed.concat(totals.filter(({ pod }) => this.lifetime(pod).start >= this.warmup));
    const longer = (first, second) => (second.wait > first.wait ? second : first);
    return (measured.length > 0 ? measured : totals).reduce(longer, { pod: null, wait: -1 });
  }

  /** Return the rows of the start delays that begin during a stay, in order of time. */
  delaysOfStay(stay) {
    const { stays, delays } = this;
    return this.delaysOfPod[stays.pod[stay]].filter((row) => covers(stays, stay, delays.start[row]));
  }

  conditionsAt(node, at) {
    return this.conditionsOfNode[node].filter((row) => covers(this.conditions, row, at));
  }

  /** Return the rows of the waits that cover a time, oldest first. */
  waitsAt(at) {
    const rows = [...this.waits.pod.keys()].filter((row) => covers(this.waits, row, at));
    return rows.sort((first, second) => this.waits.start[first] - this.waits.start[second]);
  }

  /** Return the pods and nodes that have this name, owner or tenant, or else those that contain the text. */
  find(text) {
    const { name, job, workflow, workload, tenant } = this.pods;
    const columns = [name, job, workflow, workload, tenant];
    const search = (test) => ({
      pods: [...name.keys()].filter((pod) => columns.some((column) => test(column[pod]))),
      nodes: [...this.nodes.name.keys()].filter((node) => test(this.nodes.name[node])),
    });
    const exact = search((value) => value === text);
    if (exact.pods.length + exact.nodes.length > 0) return exact;
    const lowerCase = text.toLowerCase();
    return search((value) => value.toLowerCase().includes(lowerCase));
  }

  /** Return the interval from a pod's first wait or stay to the end of its last. */
  lifetime(pod) {
    const stays = this.staysOfPod[pod].flatMap((row) => [this.stays.start[row], this.stays.end[row]]);
    const waits = this.waitsOfPod[pod].flatMap((row) => [this.waits.start[row], this.waits.end[row]]);
    return { start: Math.min(...stays, ...waits), end: Math.max(...stays, ...waits) };
  }
}
