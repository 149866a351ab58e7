// The contents of tooltips, and of the column beside each panel.
"use strict";

const MAX_LISTED_EVENTS = 6;
const MAX_LISTED_PODS = 50;

function heading(text) {
  return element("h3", "", text);
}

function note(text) {
  return element("p", "faint", text);
}

/** Return a list of [name, value] pairs, without those whose value is empty. */
function facts(pairs) {
  const cells = pairs
    .filter(([, value]) => value)
    .flatMap(([name, value]) => [element("dt", "", name), element("dd", "", value)]);
  return element("dl", "", ...cells);
}

/** Show the elements that `describe` returns for the point under the pointer. */
function attachTooltip(container, describe) {
  const tooltip = byId("tooltip");
  const hide = () => (tooltip.hidden = true);
  container.addEventListener("pointerleave", hide);
  container.addEventListener("wheel", hide, { capture: true, passive: true });
  container.addEventListener("pointermove", (event) => {
    const content = event.buttons ? [] : describe(pointIn(container, event));
    tooltip.replaceChildren(...content);
    tooltip.hidden = content.length === 0;
    const beside = (pointer, size, limit) => (pointer + 14 + size < limit ? pointer + 14 : pointer - 14 - size);
    tooltip.style.left = `${Math.max(beside(event.clientX, tooltip.offsetWidth, innerWidth), 0)}px`;
    tooltip.style.top = `${Math.max(beside(event.clientY, tooltip.offsetHeight, innerHeight), 0)}px`;
  });
}

function intervalText(view, table, row) {
  return `${view.axis.position(table.start[row])} to ${view.axis.position(table.end[row])}`;
}

function podFacts(view, { pods }, pod) {
  const requests = view.resources.map((resource, position) => {
    const amount = pods.requests[position][pod];
    return [resource.name, amount > 0 && !resource.countsPods ? formatAmount(amount, resource) : ""];
  });
  return [
    ["Workload", pods.workload[pod]],
    ["Job", pods.job[pod]],
    ["Namespace", pods.namespace[pod]],
    ["Tenant", pods.tenant[pod] === pods.namespace[pod] ? "" : pods.tenant[pod]],
    ...requests,
    ["Total wait", view.hasTime ? formatDuration(pods.wait[pod]) : ""],
  ];
}

function stayDetails(view, variant, stay) {
  const { stays, pods, nodes } = variant;
  const pod = stays.pod[stay];
  const pairs = new Map(podFacts(view, variant, pod));
  // A resize gives a stay other requests than the pod's last ones.
  view.resources.forEach((resource, position) => {
    if (pairs.get(resource.name)) pairs.set(resource.name, formatAmount(variant.requests[position][stay], resource));
  });
  pairs.set("Node", nodes.name[stays.node[stay]]);
  pairs.set("Bound", intervalText(view, stays, stay));
  pairs.set("Duration", view.hasTime ? formatDuration(stays.end[stay] - stays.start[stay]) : "");
  pairs.set("Outcome", stays.ended_by[stay]);
  return [heading(pods.name[pod]), facts([...pairs])];
}

function waitText(view, { waits, end }, row) {
  if (!view.hasTime) return "unschedulable";
  const text = `pending for ${formatDuration(waits.end[row] - waits.start[row])}`;
  return waits.end[row] < end ? text : `${text}, until the run ended`;
}

/** Return a pod's waits and stays in time order, followed by its attributes. */
function podDetails(view, variant, pod) {
  const { stays, waits, pods, nodes } = variant;
  const history = [
    ...variant.waitsOfPod[pod].map((row) => ({ at: waits.start[row], text: waitText(view, variant, row) })),
    ...variant.staysOfPod[pod].flatMap((row) => [
      { at: stays.start[row], text: `bound to ${nodes.name[stays.node[row]]}` },
      { at: stays.end[row], text: stays.ended_by[row] },
    ]),
  ].filter(({ text }) => text !== "running");
  history.sort((first, second) => first.at - second.at);
  return [
    heading(pods.name[pod]),
    ...history.map(({ at, text }) => element("p", "", element("span", "faint", `${view.axis.position(at)}: `), text)),
    note(`For the reasons, call explain(${JSON.stringify(pods.name[pod])}).`),
    facts(podFacts(view, variant, pod)),
  ];
}

function conditionDetails(view, variant, node, at) {
  const { conditions } = variant;
  const rows = variant.conditionsAt(node, at);
  return rows.map((row) => element("p", "", `${conditions.text[row]}, ${intervalText(view, conditions, row)}`));
}

function nodeDetails(view, variant, node, at) {
  const { nodes } = variant;
  const loads = view.resources.map((resource, position) => {
    const { requested, capacity } = variant.load([node], position, at);
    const text = `${formatNumber(requested / resource.divisor)} of ${formatAmount(capacity, resource)}`;
    return [resource.name, capacity > 0 ? text : ""];
  });
  return [
    heading(`${nodes.name[node]} at ${view.axis.position(at)}`),
    facts([
      ["Zone", nodes.zone[node]],
      ["Node group", nodes.group[node]],
      ["In the cluster", view.hasTime ? intervalText(view, nodes, node) : ""],
      ...loads,
    ]),
    ...conditionDetails(view, variant, node, at),
  ];
}

function eventDetails(view, { events, nodes }, rows) {
  const lines = rows.slice(0, MAX_LISTED_EVENTS).map((row) => {
    const place = [view.axis.position(events.at[row]), nodes.name[events.node[row]]].filter(Boolean).join(", ");
    return element("p", "", element("span", "faint", `${place}: `), events.text[row]);
  });
  if (rows.length > lines.length) lines.push(note(`and ${formatNumber(rows.length - lines.length)} more`));
  return lines;
}

/** Return the column beside a panel: the selected pod, the load at the cursor, and the pods that wait. */
function cursorDetails(view, panel) {
  const { variant, selectedPod } = panel;
  const sections = selectedPod === null ? [] : [podDetails(view, variant, selectedPod)];
  if (view.cursor > variant.end) sections.push([note(`This run ended at ${view.axis.position(variant.end)}.`)]);
  else sections.push(clusterDetails(view, variant), pendingList(view, panel));
  return sections.map((content) => element("div", "", ...content));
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

function pendingList(view, panel) {
  const { pods, waits, pending, aggregated } = panel.variant;
  const { cursor, axis, resource } = view;
  if (aggregated) return [heading(`${axis.pending}: up to ${formatNumber(valueAt(pending, cursor))}`)];
  const rows = panel.variant.waitsAt(cursor);
  const items = rows.slice(0, MAX_LISTED_PODS).map((row) => {
    const pod = waits.pod[row];
    const request = pods.requests[resource][pod];
    const summary = request > 0 ? [formatAmount(request, view.resources[resource])] : [];
    if (view.hasTime) summary.push(formatDuration(cursor - waits.start[row], 1).split(" ", 2).join(" "));
    const name = element("span", "", element("bdi", "", pods.name[pod]));
    const item = element("button", "item", name, element("span", "faint", summary.join(", ")));
    item.title = pods.name[pod];
    item.addEventListener("click", () => view.select(panel, pod));
    return item;
  });
  if (rows.length > items.length) items.push(note(`and ${formatNumber(rows.length - items.length)} more`));
  return [heading(`${axis.pending}: ${formatNumber(rows.length)}`), ...items];
}
