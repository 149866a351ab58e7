// The column beside a panel: the selected pod, the cluster at the cursor, the totals in view, and the waits.
"use strict";

const MAX_LISTED_PODS = 50;

function sidebarSection(name, content) {
  return element("div", name, ...content);
}

/** Return the sections of the column. The totals and the longest waits do not depend on the cursor. */
function sidebar(view, panel) {
  const { variant } = panel;
  const hasEnded = view.cursor > variant.end;
  const ended = [note(`This run ended at ${view.axis.position(variant.end)}.`)];
  return [
    panel.selection.section,
    sidebarSection("now", hasEnded ? ended : clusterDetails(view, variant)),
    panel.totals,
    panel.longestWaits,
    sidebarSection("pending", hasEnded ? [] : pendingList(view, panel)),
  ];
}

function clusterDetails(view, variant) {
  const { cursor, axis } = view;
  const loads = view.resources.map((_, position) => variant.load(variant.nodes.name.keys(), position, cursor));
  const shares = view.resources.map(({ name, countsPods }, position) => {
    const { requested, capacity } = loads[position];
    if (countsPods) return ["Bound pods", formatNumber(Math.round(requested))];
    return [`${name} requested`, capacity > 0 ? formatPercent(requested / capacity) : ""];
  });
  const conditions = [...variant.nodes.name.keys()].map((node) => variant.conditionsAt(node, cursor));
  const affected = Object.entries(KINDS).map(([kind, { nodes }]) => {
    const count = conditions.filter((rows) => rows.some((row) => variant.conditions.kind[row] === kind)).length;
    return [nodes, count > 0 ? formatNumber(count) : ""];
  });
  const summary = facts([["Nodes", formatNumber(loads[0].nodes)], ...affected, ...shares]);
  return [heading(`${variant.aggregated ? "Means around" : "At"} ${axis.position(cursor)}`), summary];
}

/** Return the totals of the range in view. An aggregated run has neither its pods nor the exact number that waited. */
function totalsInView(view, variant) {
  if (!view.hasTime) return [];
  const { scale, resource } = view;
  const totals = rangeTotals(variant, resource, scale);
  const hours = (seconds) => formatRounded(seconds / HOUR_SECONDS);
  const exact = (text) => (variant.aggregated ? "" : text);
  const shares = totals.wait > 0 && variant.hasCauses ? causeShares(view, variant, scale) : [];
  shares.sort((first, second) => second.share - first.share);
  const share = totals.capacity > 0 ? formatPercent(totals.requested / totals.capacity) : "";
  const waitLabel = view.hasDelays ? "Total wait for nodes" : "Total wait of pods";
  return [
    heading(`In view: ${briefDuration(scale.end - scale.start)}`),
    facts([
      ["Node hours", hours(totals.nodeTime)],
      ["Cost", totals.cost === null ? "" : formatNumber(totals.cost)],
      [`${view.resources[resource].name} requested`, share],
      ["Pod hours", exact(hours(totals.podTime))],
      [waitLabel, exact(briefDuration(totals.wait)) || (shares.length > 0 ? "by cause:" : "")],
      ...shareFacts(variant, shares),
      ["Total start delay", variant.delays.pod.length > 0 ? briefDuration(totals.delay) : ""],
    ]),
  ];
}

/** Return a line with the name of a pod or job and a summary. */
function listItem(tag, name, summary) {
  const item = element(tag, "item", element("span", "", element("bdi", "", name)), element("span", "faint", summary));
  item.title = name;
  return item;
}

/** Return the longest waits of the whole run, by main cause. One without a pod in the page unfolds its evidence. */
function longestWaitList(view, panel) {
  const { longest, kind } = panel.variant.causes;
  const rows = [...longest.name.keys()];
  if (rows.length === 0) return [];
  const item = (row) => {
    const name = [longest.workflow[row], longest.name[row]].filter(Boolean).join(": ");
    const line = (tag) => listItem(tag, name, briefDuration(longest.wait[row]));
    if (longest.pod[row] < 0) return element("details", "", line("summary"), ...evidenceDetails(longest, row));
    const button = line("button");
    button.addEventListener("click", () => view.showWaits(panel, longest.pod[row]));
    return button;
  };
  const groups = [...new Set(longest.cause)].flatMap((cause) => [
    element("p", "", causeEntry(view.causes.get(cause))),
    ...rows.filter((row) => longest.cause[row] === cause).map(item),
  ]);
  return [heading(`Longest waits of ${kind}s${view.hasDelays ? " for a node" : ""}`), ...groups];
}

function pendingList(view, panel) {
  const { variant } = panel;
  const { pods, waits, pending, aggregated } = variant;
  const { cursor, axis, resource } = view;
  if (aggregated) return [heading(`${axis.pending}: up to ${formatNumber(valueAt(pending, cursor))}`)];
  const rows = variant.waitsAt(cursor);
  const items = rows.slice(0, MAX_LISTED_PODS).map((row) => {
    const pod = waits.pod[row];
    const request = pods.requests[resource][pod];
    const summary = request > 0 ? [formatAmount(request, view.resources[resource])] : [];
    if (view.hasTime) summary.push(briefDuration(cursor - waits.start[row], 1));
    const item = listItem("button", pods.name[pod], summary.join(", "));
    item.addEventListener("click", () => view.select(panel, pod));
    return item;
  });
  if (rows.length > items.length) items.push(note(`and ${formatNumber(rows.length - items.length)} more`));
  return [heading(`${axis.pending}: ${formatNumber(rows.length)}`), ...items];
}
